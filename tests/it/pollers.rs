//! Waiters without wake-ups, beside a queue that never empties.

use fencelock::{Connector, PostgresBackend};
use lock_testkit::server::PostgresServer;
use lock_testkit::stall;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::ALONE;
use crate::support::*;

async fn a_poller_is_served(url: String) {
    let lock = |connector: Connector| {
        let locks = connector.connect_lazy().unwrap().locks();
        locks.with_options(lasting()).lock("k")
    };
    let (mut queued, turns) = (JoinSet::new(), watch::Sender::new(0));
    for _ in 0..14 {
        let (lock, turns) = (lock(Connector::new(&url)).with_wait(LASTING), turns.clone());
        queued.spawn(async move {
            loop {
                lock.run(async |_| tokio::time::sleep(15 * MS).await)
                    .await
                    .unwrap();
                turns.send_modify(|turns| *turns += 1);
            }
        });
    }
    let poller = lock(Connector::new(&url).without_wakeups()).with_wait(10 * SECOND);
    let tries = if std::env::var_os("FENCELOCK_LONG").is_some() {
        10
    } else {
        2
    };
    for _ in 0..tries {
        turns.send_replace(0);
        let mut turns = turns.subscribe();
        drop(soon("the queue is saturated", turns.wait_for(|it| *it > 42)).await);
        let start = Moment::now();
        if let (Err(error), stall) = stall::measure(poller.run(async |_| ())).await {
            assert!(error.is_busy(), "{error}");
            stall::fail_unless_stalled(stall, 100 * MS, error);
        }
        println!("the poller has waited for {:?}", start.elapsed());
    }
    assert!(queued.try_join_next().is_none());
}

#[tokio::test]
async fn a_poller_is_served_beside_the_queue_of_redis() {
    let _alone = ALONE.lock().await;
    let server = RedisServer::start();
    a_poller_is_served(server.url()).await;
}

#[tokio::test]
async fn a_poller_is_served_beside_the_queue_of_postgres() {
    let _alone = ALONE.lock().await;
    let server = PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    server.sql(PostgresBackend::MIGRATION);
    a_poller_is_served(server.url()).await;
}
