//! A process near the server does not starve one with high latency, with the queue and without it.

use lock_core::{Locks, Moment};
use lock_testkit::server::PostgresServer;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::support::*;

#[tokio::test]
async fn a_distant_waiter_is_served_by_the_queue() {
    a_distant_waiter_is_served(server_and_client().await.0).await;
}

#[tokio::test]
async fn a_distant_waiter_is_served_without_the_migration() {
    a_distant_waiter_is_served(unmigrated_server()).await;
}

/// The near process takes the lock again and again.
async fn a_distant_waiter_is_served(server: PostgresServer) {
    let near = client_of(&server.url()).await;
    let proxy = TcpProxy::start(server.port());
    let ports = [server.port(), proxy.port()].map(|port| format!(":{port}"));
    let far = client_of(&server.url().replace(&ports[0], &ports[1])).await;
    let [near, far] = [near, far].map(|backend| Locks::new(backend).lock("k").with_ttl(TTL));
    let (near, far) = (near.with_wait(TTL), far.with_wait(60 * SECOND));
    let greedy = Handle::current().spawn(async move {
        loop {
            let guard = near.acquire().await.unwrap();
            sleep(200 * MS).await;
            // A busy machine may make the response late. The release is then sent again.
            drop(guard.release().await);
        }
    });
    for each_way in [2 * MS, 50 * MS] {
        proxy.set_delay(each_way);
        while far.status().await.ok().flatten().is_none() {
            assert!(!greedy.is_finished());
        }
        drop(
            far.acquire()
                .await
                .expect("the waiter is served")
                .release()
                .await,
        );
    }
    greedy.abort();
}

/// The process never gets a busy response, so only its grants tell it that there is no queue.
#[tokio::test]
async fn a_process_that_always_wins_gives_way_to_a_claim_without_the_migration() {
    let server = unmigrated_server();
    server.sql("INSERT INTO fencelock VALUES ('{k}:fencelock:next', 'x', '3000-01-01', 1)");
    let lock = lock(&client_of(&server.url()).await).with_wait(3 * SECOND);
    let start = Moment::now();
    while start.elapsed() < 30 * SECOND {
        let asked = Moment::now();
        let guard = lock.acquire().await.unwrap();
        if asked.elapsed() > 2 * SECOND {
            return;
        }
        sleep(200 * MS).await;
        guard.release().await.unwrap();
    }
    panic!("the process has never waited for the claim");
}
