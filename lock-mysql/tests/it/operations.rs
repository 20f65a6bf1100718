//! Backups, many locks, old rows and wrong set-ups.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::future::join_all;
use lock_core::{
    AcquireRequest, ForceRelease as _, LockBackend as _, LockError, LockKey, Locks, Owner,
    Ownership, Renew, RenewRequest,
};
use lock_mysql::MysqlBackend;
use lock_testkit::eventually;
use lock_testkit::server::MysqlServer;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::support::*;

#[tokio::test]
async fn a_backup_costs_no_lock_and_leaves_no_entry() {
    let server = start();
    let backend = MysqlBackend::connect(server.url()).await.unwrap();
    let locks = Locks::new(backend.clone());
    let guard = locks.lock("held").acquire().await.unwrap();
    let backup = Handle::current().spawn_blocking(move || {
        server.sql("DO SLEEP(4); FLUSH TABLES WITH READ LOCK; DO SLEEP(10)");
        server
    });
    let other = locks.lock("other").with_ttl(600 * SECOND);
    let mut errors = Vec::new();
    while !backup.is_finished() {
        errors.extend(other.try_acquire().await.err());
        sleep(SECOND / 5).await;
    }
    eventually("it is renewed", async || guard.remaining() > 25 * SECOND).await;
    eventually("one lock is left", async || {
        backend.list("", 9).await.unwrap().len() == 1
    })
    .await;
    assert!(guard.is_held());
    let names_cure = |error: &LockError| error.to_string().contains("--single-transaction");
    assert!(errors.iter().any(names_cure), "{errors:?}");
}

#[tokio::test]
async fn renewals_that_are_due_together_share_statements() {
    let server = start();
    let backend = MysqlBackend::connect(server.url()).await.unwrap();
    let (owner, ttl) = (Owner::fresh(None).unwrap(), 600 * SECOND);
    let keys = Vec::from_iter((0..200_u32).map(|it| LockKey::new(("k", it)).unwrap()));
    let mut renewals = Vec::new();
    for key in &keys {
        let attempt = AcquireRequest::new(key, &owner, ttl);
        backend.try_acquire(attempt).await.unwrap();
        renewals.push(RenewRequest::new(key, &owner, ttl, Renew::AtLeast));
    }
    for answer in backend.renew(&renewals).await {
        assert_eq!(answer.unwrap(), Ownership::Held);
    }
    let updates = status(&server, "Com_update");
    assert!((7..=50).contains(&updates), "{updates}");
}

#[tokio::test]
async fn new_rows_remove_those_that_ended_a_day_ago() {
    let url = format!(
        "{}?table=old&socket={}",
        SHARED.url(),
        SHARED.socket().display()
    );
    let backend = MysqlBackend::connect(url).await.unwrap();
    backend.create_table().await.unwrap();
    let (locks, mut number) = (Locks::new(backend), 0_u32);
    locks
        .lock("free")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    locks
        .lock("kept")
        .acquire()
        .await
        .unwrap()
        .keep_for(999_999 * SECOND)
        .await
        .unwrap();
    SHARED.sql("UPDATE shop.old SET written = written - 9e10, ends = ends - 9e10");
    eventually("the free one is deleted", async || {
        for _ in 0..20 {
            number += 1;
            drop(locks.lock(("new", number)).acquire().await.unwrap());
        }
        SHARED.sql("SELECT name FROM shop.old WHERE name < 'new'") == "kept"
    })
    .await;
}

#[tokio::test]
async fn a_wrong_set_up_gets_advice() {
    let server = MysqlServer::start_with(&[]);
    for (change, expected) in [
        ("DO 1", "fencelock init"),
        (MysqlBackend::TABLE, ""),
        ("CREATE TABLE orders (id INT)", "--single-transaction"),
        ("DROP TABLE orders", ""),
        ("SET GLOBAL sql_safe_updates = 1", ""),
        ("SET GLOBAL sql_select_limit = 1", ""),
        (
            "SET GLOBAL innodb_flush_log_at_trx_commit = 2",
            "set it to 1",
        ),
        (
            "REVOKE DELETE ON shop.* FROM app",
            "old locks are not deleted",
        ),
        ("ALTER TABLE fencelock MODIFY name VARCHAR(200)", "varchar"),
        ("ALTER TABLE fencelock ENGINE = MyISAM", "MyISAM"),
        ("REVOKE SELECT ON shop.* FROM app", "GRANT SELECT"),
        ("SET GLOBAL read_only = 1", "name the primary"),
        ("ALTER USER app ACCOUNT LOCK", "ALTER USER"),
        (
            "ALTER USER app IDENTIFIED BY 'other' ACCOUNT UNLOCK",
            "the password",
        ),
    ] {
        server.sql(&format!("USE shop; {change}"));
        let backend = MysqlBackend::builder(server.url()).connect_lazy().unwrap();
        let mut findings = backend.diagnose(&LockKey::new("k").unwrap()).await;
        findings.retain(|finding| finding.advice.is_some());
        let said = format!("{findings:?} {backend:?}");
        assert_eq!(findings.is_empty(), expected.is_empty(), "{said}");
        assert!(
            said.contains(expected) && !said.contains("secret"),
            "{said}"
        );
    }
}

#[tokio::test]
async fn clients_that_create_the_table_at_the_same_time_all_succeed() {
    for round in 0..5 {
        let url = format!("{}?table=race{round}", SHARED.url());
        let backends = join_all((0..4).map(|_| MysqlBackend::connect(&url))).await;
        join_all(backends.into_iter().enumerate().map(async |(n, backend)| {
            let backend = backend.unwrap();
            backend.create_table().await.unwrap();
            let guard = Locks::new(backend).lock(n.to_string()).acquire().await;
            guard.unwrap().release().await.unwrap();
        }))
        .await;
    }
}

#[tokio::test]
async fn a_table_with_another_layout_is_refused() {
    for (table, change) in [
        ("signed", "MODIFY version BIGINT"),
        ("keyless", "DROP PRIMARY KEY"),
        ("pair", "DROP PRIMARY KEY, ADD PRIMARY KEY (name, version)"),
        ("short", "DROP PRIMARY KEY, ADD PRIMARY KEY (name(3))"),
        ("twice", "ADD UNIQUE (version)"),
        // MariaDB skips the comments: it has no keys on expressions.
        (
            "computed",
            "ADD UNIQUE (/*!80013 (1 + */ ends /*!80013 ) */)",
        ),
        ("orm", "DROP PRIMARY KEY, ADD id SERIAL PRIMARY KEY"),
    ] {
        let url = format!("{}?table={table}", SHARED.url());
        let backend = MysqlBackend::connect(&url).await.unwrap();
        backend.create_table().await.unwrap();
        SHARED.sql(&format!("ALTER TABLE shop.{table} {change}"));
        let error = backend.create_table().await.unwrap_err();
        assert!(error.to_string().contains("MysqlBackend::TABLE"), "{error}");
        let locks = Locks::new(MysqlBackend::connect(url).await.unwrap());
        let error = locks.lock("k").try_acquire().await.unwrap_err();
        assert!(!error.is_retryable(), "{error}");
    }
}

#[tokio::test]
async fn new_names_share_their_statements() {
    let server = start();
    let locks = Locks::new(MysqlBackend::connect(url(server.port())).await.unwrap());
    let take = async |number: u32| {
        let lock = locks.lock(("order", number)).with_op_timeout(20 * SECOND);
        lock.acquire().await.unwrap()
    };
    let guards = join_all((0..600).map(take)).await;
    assert!(guards.iter().all(|guard| guard.is_held()));
    // One statement for each name would keep renewals waiting at high latency.
    let inserts = status(&server, "Com_insert");
    assert!(inserts <= 100, "{inserts}");
}

#[tokio::test]
async fn each_new_name_goes_to_one_of_the_clients_that_race_for_it() {
    let take = async |first: u32| {
        let backend = MysqlBackend::connect(url(SHARED.port())).await.unwrap();
        let locks = Locks::new(backend);
        let attempts = (first..first + 200).map(async |number| {
            let lock = locks.lock(("race", number % 250));
            match lock.with_op_timeout(20 * SECOND).try_acquire().await {
                Err(LockError::Busy { .. }) => None,
                guard => Some(guard.unwrap()),
            }
        });
        join_all(attempts).await
    };
    let guards = join_all([0, 100, 200].map(take)).await;
    let keys = guards
        .iter()
        .flatten()
        .flatten()
        .map(|it| it.key().as_str());
    let keys: Vec<_> = keys.collect();
    assert_eq!(
        (keys.len(), HashSet::<_>::from_iter(keys).len()),
        (250, 250)
    );
}

#[tokio::test]
async fn timeouts_below_the_latency_replace_no_pool() {
    let server = start();
    let proxy = TcpProxy::start(server.port());
    proxy.set_delay(SECOND / 10);
    let logins = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&logins);
    let backend = MysqlBackend::builder(url(proxy.port())).with_credentials(move || {
        counted.fetch_add(1, Ordering::Relaxed);
        async { Ok::<_, std::io::Error>((String::new(), "secret".to_owned())) }
    });
    let (backend, key) = (backend.connect().await.unwrap(), LockKey::new("k").unwrap());
    for _ in 0..200 {
        let asked = tokio::time::timeout(SECOND / 20, backend.inspect(&key));
        asked.await.expect_err("the reply needs 200 ms");
    }
    // The first connection, and seven further ones that last 30 s each.
    let logins = logins.load(Ordering::Relaxed);
    assert!(logins <= 15, "{logins}");
}
