//! Bursts of calls with the default timeouts, through a pooler at a high latency.

use futures_util::future::join_all;
use lock_core::Locks;
use lock_postgres::PostgresBackend;
use lock_postgres::tokio_postgres::Config;
use lock_testkit::server::PgBouncer;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::ALONE;
use crate::support::*;

/// The payload of a TCP segment on Ethernet.
const SEGMENT: usize = 1448;

/// Returns the port of a relay that delivers requests to `port` in segments. Before version 1.21,
/// PgBouncer takes a session back although the client's next request has arrived in part.
async fn start_segmenting(port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own_port = listener.local_addr().unwrap().port();
    Handle::current().spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            Handle::current().spawn(relay_in_segments(client, port));
        }
    });
    own_port
}

async fn relay_in_segments(mut client: TcpStream, port: u16) -> Option<()> {
    let mut pooler = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    client.set_nodelay(true).ok()?;
    pooler.set_nodelay(true).ok()?;
    let (mut requests, mut to_client) = client.split();
    let (mut replies, mut to_pooler) = pooler.split();
    let forward_requests = async {
        let mut segment = [0; SEGMENT];
        loop {
            let length = requests.read(&mut segment).await.ok().filter(|n| *n > 0)?;
            to_pooler.write_all(&segment[..length]).await.ok()?;
            sleep(MS).await;
        }
    };
    tokio::select! {
        ended = forward_requests => ended,
        _ = tokio::io::copy(&mut replies, &mut to_client) => None,
    }
}

/// Calls on different semaphores cannot share a statement.
async fn all_calls_succeed_at_100_ms(client: impl AsyncFn(&str) -> PostgresBackend) {
    let _alone = ALONE.lock().await;
    for is_segmented in [false, true] {
        let (server, _) = server_and_client().await;
        let pooler = PgBouncer::start(&server);
        let mut port = pooler.url().parse::<Config>().unwrap().get_ports()[0];
        if is_segmented {
            port = start_segmenting(port).await;
        }
        let proxy = TcpProxy::start(port);
        proxy.set_delay(50 * MS);
        let locks = Locks::new(client(&url("postgres", &[proxy.port()])).await);
        let mut errors = Vec::new();
        for _ in 0..3 {
            let calls = (0..120).map(async |number| {
                let semaphore = locks.lock(("semaphore", number)).permits(3);
                semaphore.try_acquire().await?.release().await
            });
            errors.extend(join_all(calls).await.into_iter().filter_map(Result::err));
        }
        let failed = errors.len();
        assert_eq!(failed, 0, "segmented: {is_segmented}: {}", errors[0]);
    }
}

#[tokio::test]
async fn bursts_of_semaphore_calls_succeed() {
    all_calls_succeed_at_100_ms(async |url| PostgresBackend::connect(url).await.unwrap()).await;
}

#[cfg(feature = "sqlx-0_9")]
#[tokio::test]
async fn bursts_of_semaphore_calls_succeed_on_sqlx() {
    use sqlx_0_9::postgres::{PgConnectOptions, PgPool};

    all_calls_succeed_at_100_ms(async |url| {
        let options: PgConnectOptions = url.parse().unwrap();
        let pool = PgPool::connect_lazy_with(options.extra_float_digits(None));
        PostgresBackend::from_sqlx(&pool).unwrap()
    })
    .await;
}
