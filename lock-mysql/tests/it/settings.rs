//! Settings of the server and of the network that locks must cope with.

use futures_util::future::join_all;
use lock_core::{ForceRelease as _, LockKey, Locks};
use lock_mysql::MysqlBackend;
use lock_testkit::server::MysqlServer;

use crate::support::*;

#[tokio::test]
async fn a_lock_is_committed_although_each_session_begins_with_a_transaction() {
    let server = start();
    server.sql("SET GLOBAL init_connect = 'START TRANSACTION'");
    let locks = Locks::new(MysqlBackend::connect(server.url()).await.unwrap());
    let _guard = locks.lock("k").acquire().await.unwrap();
    assert_eq!(server.sql(LOCK_NAMES), "k");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_long_records_fits_into_a_packet_of_one_megabyte() {
    let server = start();
    server.sql("SET GLOBAL max_allowed_packet = 1048576");
    let backend = MysqlBackend::connect(url(server.port())).await.unwrap();
    let locks = Locks::new(backend).with_label("x".repeat(128));
    let locks = locks.with_ttl(3600 * SECOND).with_op_timeout(300 * SECOND);
    let mut readers = Vec::new();
    for _ in 0..40 {
        let read = async |key: u32| locks.lock(("k", key)).shared().try_acquire().await.unwrap();
        readers.extend(join_all((0..128).map(read)).await);
    }
    assert_eq!(
        server.sql("SELECT MIN(LENGTH(record)) > 8192 FROM shop.fencelock WHERE name LIKE 'k:%'"),
        "1"
    );
}

#[tokio::test]
async fn a_binary_log_that_is_not_flushed_gets_a_warning() {
    for (setting, warns) in [("--sync-binlog=0", true), ("--sync-binlog=1", false)] {
        let server = MysqlServer::start_with(&["--log-bin=log", "--server-id=1", setting]);
        let backend = MysqlBackend::connect(server.url()).await.unwrap();
        backend.create_table().await.unwrap();
        let findings = backend.diagnose(&LockKey::new("k").unwrap()).await;
        let is_named = findings.iter().any(|it| it.text.contains("sync_binlog=0"));
        assert_eq!(is_named, warns, "{findings:?}");
    }
}

#[tokio::test]
async fn a_refused_login_names_its_cause() {
    let server = start();
    server.sql("SET GLOBAL init_connect = 'SELECT * FROM missing'");
    let error = MysqlBackend::connect(server.url()).await.unwrap_err();
    assert!(error.to_string().contains("init_connect"), "{error}");
}

#[tokio::test]
async fn a_user_with_sha256_password_logs_in_over_a_socket() {
    if is_mariadb(&SHARED) {
        return lock_testkit::not_applicable("only MySQL has the plugin sha256_password");
    }
    SHARED
        .sql("CREATE USER sha IDENTIFIED WITH sha256_password BY 'pw'; GRANT ALL ON shop.* TO sha");
    let url = format!(
        "mysql://sha:pw@localhost/shop?socket={}",
        SHARED.socket().display()
    );
    MysqlBackend::connect(url).await.unwrap();
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn an_idle_connection_has_tcp_keepalive() {
    let server = start();
    let _backend = MysqlBackend::connect(url(server.port())).await.unwrap();
    let remote = format!("0100007F:{:04X}", server.port());
    lock_testkit::eventually("the socket has a keepalive timer", async || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let mut rows = sockets
            .lines()
            .map(|row| Vec::from_iter(row.split_whitespace()));
        rows.any(|row| row[2] == remote && row[5].starts_with("02:"))
    })
    .await;
}

/// After 100 broken handshakes, the server would block the whole host.
#[tokio::test]
#[cfg(feature = "tls-ring")]
async fn a_tls_setting_that_cannot_work_fails_at_once_and_is_rarely_tried_again() {
    let server = start();
    let url = format!("{}?ssl-mode=required", server.url());
    let error = MysqlBackend::connect(&url).await.unwrap_err();
    assert_eq!(
        error.kind(),
        lock_core::BackendErrorKind::Permanent,
        "{error}"
    );

    let locks = Locks::new(MysqlBackend::builder(url).connect_lazy().unwrap());
    let (start, before) = (
        lock_core::Moment::now(),
        status(&server, "Aborted_connects"),
    );
    for _ in 0..100 {
        let error = locks.lock("k").acquire().await.unwrap_err();
        assert!(!error.is_retryable(), "{error}");
        tokio::time::sleep(SECOND / 25).await;
    }
    let allowed = 2 + start.elapsed().as_secs().ilog2();
    let logins = status(&server, "Aborted_connects") - before;
    assert!((1..=allowed).contains(&logins), "{logins} logins");
}
