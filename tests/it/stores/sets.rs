//! Large sets of locks.
use lock_testkit::tcp_proxy::TcpProxy;

use super::{STORES, Servers};
use crate::support::*;

/// The count includes the connection, the scripts and the release.
#[tokio::test]
async fn a_thousand_free_locks_take_at_most_fifty_round_trips() {
    let server = RedisServer::start();
    let proxy = TcpProxy::start(server.port());
    proxy.set_delay(Duration::from_millis(50));
    let backend = connected(format!("redis://{}", proxy.address())).await;
    let locks = Locks::new(backend).with_options(lasting());
    let set = locks.all((0..1000).map(|n| ("k", n)));
    let guard = set.acquire().await.unwrap();
    assert_eq!(entries(&server).len(), 1000);
    guard.release().await.unwrap();
    assert_eq!(entries(&server).len(), 0);
    println!("{} round trips", proxy.round_trips());
    assert!(proxy.round_trips() <= 50, "{}", proxy.round_trips());
}

#[tokio::test]
async fn sets_of_a_thousand_locks_that_overlap_take_turns_on_each_store() {
    let servers = Servers::start();
    for store in STORES {
        let [first, second] = [0, 500].map(|from| {
            let locks = servers.locks(store).with_wait(600 * SECOND);
            locks.all((from..from + 1000).map(|n| format!("{n:04}")))
        });
        let guard = first.acquire().await.unwrap();
        assert_eq!(guard.guards().len(), 1000);
        assert!(second.try_acquire().await.unwrap_err().is_busy());
        let (next, released) = tokio::join!(second.acquire(), guard.release());
        assert!(released.is_ok(), "{store:?}: {released:?}");
        // This call takes its first 500 locks, and waits for the others.
        let (again, released) = tokio::join!(first.acquire(), next.unwrap().release());
        assert!(released.is_ok(), "{store:?}: {released:?}");
        again.unwrap().release().await.unwrap();
    }
}
