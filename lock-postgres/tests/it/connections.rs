//! How many connections a backend needs.

use futures_util::future::join_all;
use lock_core::{ForceRelease as _, LockBackend as _, Locks, Ownership};
use lock_postgres::PostgresBackend;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use crate::support::*;

const OPEN: &str = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'fencelock'";

#[tokio::test]
async fn one_connection_is_enough() {
    let server = lock_testkit::server::PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    server.sql(PostgresBackend::MIGRATION);
    server.sql("CREATE USER app CONNECTION LIMIT 1; GRANT ALL ON fencelock TO app");
    let backend = client_of(&server.url_for("app", "postgres")).await;
    let tasks = (0..40).map(async |n| {
        // Two tasks of different `Locks` want each lock.
        let lock = Locks::new(backend.clone())
            .lock(format!("k{}", n / 2))
            .with_ttl(TTL);
        let guard = lock
            .with_op_timeout(30 * SECOND)
            .with_wait(TTL)
            .acquire()
            .await
            .unwrap();
        guard.extend(SECOND).await.unwrap();
        guard.release().await.unwrap();
    });
    join_all(tasks).await;
    assert_eq!(backend.list("k", 9).await.unwrap(), []);
}

#[tokio::test]
async fn further_connections_open_under_load_and_close_when_idle() {
    let (server, backend) = server_and_client().await;
    for _ in 0..20 {
        round_trip(&backend).await;
    }
    until(&server, OPEN, "1").await;
    let k = key("k");
    let waiter = backend
        .wakeups()
        .unwrap()
        .subscribe(&k, None)
        .await
        .unwrap();
    while server.sql(OPEN) != "6" {
        // Unlike reads, these calls share no statement.
        join_all((0..20).map(|_| backend.end_blocker(&k))).await;
    }
    drop(waiter);
    until(&server, OPEN, "1").await;
    drop(backend);
    until(&server, OPEN, "0").await;
}

/// The server may be overloaded, and locks work without a further connection, the spare one and
/// the listener.
#[tokio::test]
async fn slow_logins_of_optional_connections_are_not_hedged() {
    let (server, _) = server_and_client().await;
    let proxy = TcpProxy::start(server.port());
    let url = format!("postgres://postgres@{}/postgres", proxy.address());
    // The table is known after the first request.
    let (backend, k, me) = (client_of(&url).await, key("k"), owner());
    take(&backend, &k, &me).await;
    proxy.set_handshake_time(TTL);
    let (before, keys) = (proxy.connections(), [&k]);
    let burst = join_all((0..20).map(|_| backend.end_blocker(&k)));
    let (_, renewals) = tokio::join!(biased; burst, renew(&backend, &keys, &me));
    assert!(renewals[0].is_ok());
    let wakeups = backend.wakeups().unwrap();
    let subscription = timeout(7 * SECOND, wakeups.subscribe(&k, None));
    let _ = tokio::join!(subscription, sleep(7 * SECOND));
    let logins = proxy.connections() - before;
    assert!((1..=3).contains(&logins), "{logins} logins");
}

#[tokio::test]
async fn locks_work_behind_a_pooler_that_closes_the_connection_at_prepare() {
    let (server, _) = server_and_client().await;
    let (listener, port) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        server.port(),
    );
    let url = format!(
        "postgres://postgres@{}/postgres",
        listener.local_addr().unwrap()
    );
    Handle::current().spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            Handle::current().spawn(pool(client, port));
        }
    });
    let backend = PostgresBackend::connect(url + "?sslmode=disable")
        .await
        .unwrap();
    for _ in 0..2 {
        round_trip(&backend).await;
    }
}

/// Announces another process id, as poolers do, and ends at `PREPARE` and at `EXECUTE`.
async fn pool(mut client: TcpStream, port: u16) -> Option<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    let (mut request, mut reply) = ([0; 16384], [0; 16384]);
    let find = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).position(|it| it == part);
    loop {
        tokio::select! {
            count = client.read(&mut request) => {
                let bytes = &request[..count.ok().filter(|count| *count > 0)?];
                if find(bytes, b"PREPARE").or(find(bytes, b"EXECUTE")).is_some() {
                    return None;
                }
                server.write_all(bytes).await.ok()?;
            }
            count = server.read(&mut reply) => {
                let bytes = &mut reply[..count.ok().filter(|count| *count > 0)?];
                if let Some(start) = find(bytes, b"K\0\0\0\x0c") {
                    bytes[start + 5] = 0x7f;
                }
                client.write_all(bytes).await.ok()?;
            }
        }
    }
}

/// A login takes longer than the release waits for it, and less than the release itself.
#[tokio::test]
async fn a_release_outlasts_the_replacement_of_its_slow_connection() {
    let (server, _) = server_and_client().await;
    let proxy = TcpProxy::start(server.port());
    let url = format!("postgres://postgres@{}/postgres", proxy.address());
    let (backend, k, me) = (client_of(&url).await, key("k"), owner());
    take(&backend, &k, &me).await;
    server.sql(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_sleep(1.5); RETURN NULL; END';
         CREATE TRIGGER slow AFTER UPDATE OR DELETE ON fencelock EXECUTE FUNCTION slow()",
    );
    proxy.set_handshake_time(SECOND);
    let _ = timeout(SECOND / 3, backend.release(&key("other"), &me)).await;
    assert_eq!(backend.release(&k, &me).await.unwrap(), Ownership::Held);
}
