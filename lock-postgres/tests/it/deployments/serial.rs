//! Behind a pooler, a connection has one request in flight.

use std::assert_matches;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::Moment;
use lock_core::{Attempt, ForceRelease as _, LockBackend as _, LockKey, Ownership};
use lock_postgres::PostgresBackend;
use lock_postgres::tokio_postgres::Config;
use lock_testkit::eventually;
use lock_testkit::server::{PgBouncer, PostgresServer};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::time::timeout;

use super::eager_pooler::EagerPooler;
use super::unpaused_client_of;
use crate::support::*;

/// Tries a held lock and a free one in turn, for `time`.
async fn try_locks(backend: &PostgresBackend, held: &LockKey, time: Duration) {
    let start = Moment::now();
    while start.elapsed() < time {
        let me = owner();
        let other = attempt(backend, held, &me).await.unwrap();
        assert_matches!(other, Attempt::Busy(_), "a second holder");
        let free = key(me.expose());
        take(backend, &free, &me).await;
        let renewed = renew(backend, &[&free], &me).await.remove(0);
        assert_eq!(renewed.unwrap(), Ownership::Held);
        assert_eq!(backend.release(&free, &me).await.unwrap(), Ownership::Held);
    }
}

async fn exclusion_holds_behind_an_eager_pooler(client: impl FnOnce(&str) -> PostgresBackend) {
    let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
    let time = if is_long { 15 * SECOND } else { 3 * SECOND };
    let (server, direct) = server_and_client().await;
    let held = key("held");
    take(&direct, &held, &owner()).await;
    let pooler = EagerPooler::start(&server).await;
    let backend = client(&pooler.url());
    let application = connect(&pooler.url()).await;
    let queries = async {
        for number in 0_i32.. {
            let text = format!("SELECT {number}");
            let rows = application.query_typed(&text, &[]).await.unwrap();
            assert_eq!(rows[0].get::<_, i32>(0), number);
        }
    };
    let tasks = join_all((0..32).map(|_| try_locks(&backend, &held, time)));
    tokio::select! {
        ended = timeout(time + 60 * SECOND, tasks) => ended.expect("a reply is missing"),
        () = queries => unreachable!(),
    };
    assert_eq!(pooler.pipelined(), 0);
}

#[tokio::test]
async fn locks_work_behind_a_pooler_that_drops_pipelined_replies() {
    exclusion_holds_behind_an_eager_pooler(|url| PostgresBackend::connect_lazy(url).unwrap()).await;
}

#[cfg(feature = "sqlx-0_9")]
#[tokio::test]
async fn locks_on_sqlx_work_behind_a_pooler_that_drops_pipelined_replies() {
    exclusion_holds_behind_an_eager_pooler(|url| {
        PostgresBackend::from_sqlx(&sqlx_0_9::PgPool::connect_lazy(url).unwrap()).unwrap()
    })
    .await;
}

/// Makes each write wait until the returned client is dropped. The client has written nothing.
async fn block_writes(server: &PostgresServer) -> lock_postgres::tokio_postgres::Client {
    server.sql(
        "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
             AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
         CREATE TRIGGER waiting BEFORE INSERT ON fencelock EXECUTE FUNCTION wait()",
    );
    let blocker = connect(&server.url()).await;
    let block = blocker.batch_execute("SELECT pg_advisory_lock(1)");
    block.await.unwrap();
    blocker
}

#[tokio::test]
async fn a_request_lasts_until_its_reply_although_its_caller_has_given_up() {
    let (server, _) = server_and_client().await;
    let pooler = EagerPooler::start(&server).await;
    let backend = client_of(&pooler.url()).await;
    let blocker = block_writes(&server).await;
    let blocked = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'";
    let k = key("k");
    let me = owner();
    tokio::select! {
        result = attempt(&backend, &k, &me) => panic!("{result:?}"),
        () = until(&server, blocked, "1") => {}
    }
    let mut next = pin!(backend.inspect(&k));
    let early = timeout(SECOND / 5, &mut next).await;
    drop(blocker);
    // The next request may get a new connection, and then it need not wait.
    match early {
        Ok(result) => result.unwrap(),
        Err(_) => next.await.unwrap(),
    };
    assert_eq!(pooler.pipelined(), 0);
}

#[tokio::test]
async fn a_request_lasts_beyond_an_error_and_the_connection_stays() {
    let (server, direct) = server_and_client().await;
    let pooler = EagerPooler::start(&server).await;
    let backend = unpaused_client_of(&pooler.url()).await;
    let k = key("k");
    let me = owner();
    take(&direct, &k, &me).await;
    let blocker = connect(&server.url()).await;
    let block = blocker.batch_execute("BEGIN; SELECT FROM fencelock FOR UPDATE");
    block.await.unwrap();
    // The sessions lack the statements at first, and each wait for the row ends with an error.
    for _ in 0..6 {
        let error = renew(&backend, &[&k], &me).await.remove(0).unwrap_err();
        assert_says(&error, "another transaction");
    }
    assert_eq!((pooler.pipelined(), pooler.logins()), (0, 1));
}

#[tokio::test]
async fn a_statement_that_cannot_be_parsed_fails_no_other_request() {
    let (server, _) = server_and_client().await;
    let pooler = EagerPooler::start(&server).await;
    let backend = client_of(&pooler.url()).await;
    server.sql("ALTER FUNCTION pg_notify RENAME TO renamed");
    let k = key("k");
    let me = owner();
    let reads = join_all((0..8).map(|_| backend.inspect(&k)));
    let (released, reads) = tokio::join!(biased; backend.release(&k, &me), reads);
    assert_says(&released.unwrap_err(), "pg_notify");
    assert!(reads.iter().all(Result::is_ok), "{reads:?}");
    assert_eq!(pooler.pipelined(), 0);
}

pub(super) async fn client_behind_proxy(pooler: &PgBouncer) -> (PostgresBackend, TcpProxy) {
    let pooler: Config = pooler.url().parse().unwrap();
    let proxy = TcpProxy::start(pooler.get_ports()[0]);
    (client_of(&url("postgres", &[proxy.port()])).await, proxy)
}

#[tokio::test]
async fn a_renewal_overtakes_the_calls_that_wait_for_the_connection() {
    let (server, _) = server_and_client().await;
    let pooler = PgBouncer::start(&server);
    let (backend, proxy) = client_behind_proxy(&pooler).await;
    let k = key("k");
    let me = owner();
    take(&backend, &k, &me).await;
    // No other connection opens.
    proxy.set_handshake_time(TTL);
    proxy.set_delay(50 * MS);
    let finished = std::cell::Cell::new(0);
    // Unlike reads, these calls share no statement.
    let calls = join_all((0..600).map(async |_| {
        backend.end_blocker(&k).await.unwrap();
        finished.set(finished.get() + 1);
    }));
    let renewal = async {
        renew(&backend, &[&k], &me).await.remove(0).unwrap();
        finished.get()
    };
    let (_, before_renewal) = tokio::join!(biased; calls, renewal);
    assert!(before_renewal < 400, "{before_renewal} requests came first");
}

#[tokio::test]
async fn a_silent_connection_is_replaced_although_its_request_is_still_awaited() {
    let (server, _) = server_and_client().await;
    let pooler = PgBouncer::start(&server);
    let (backend, proxy) = client_behind_proxy(&pooler).await;
    let k = key("k");
    let me = owner();
    take(&backend, &k, &me).await;
    let _stalled = proxy.stall_next("fencelock_inspect");
    let is_renewed = async || {
        let renewed = timeout(SECOND, renew(&backend, &[&k], &me)).await;
        renewed.is_ok_and(|results| results[0].is_ok())
    };
    tokio::select! {
        biased;
        result = backend.inspect(&k) => panic!("{result:?}"),
        () = eventually("a new connection renews the lock", is_renewed) => {}
    }
}
