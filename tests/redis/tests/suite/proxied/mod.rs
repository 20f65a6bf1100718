//! Faults between `Locks` and a real server: requests and replies that are lost, late or garbled,
//! and connections that are cut, refused or unresponsive.

mod matrix;
mod network;
mod replies;
mod soak;

use crate::support::*;

/// A server that knows the scripts, so that each call is one request; and locks on it through a
/// proxy.
async fn set_up() -> (RedisServer, Proxy, Locks) {
    let server = RedisServer::start();
    teach(&server).await;
    let proxy = Proxy::start(server.port()).await;
    let locks = through(&proxy).await;
    (server, proxy, locks)
}

/// Runs each script once, so that the server knows it.
async fn teach(server: &RedisServer) {
    let lock = locks(server).await.lock("warm");
    let guard = lock.try_acquire().await.unwrap();
    guard.extend(SECOND).await.unwrap();
    lock.status().await.unwrap();
    guard.release().await.unwrap();
}

/// Locks on a client of their own that goes through `proxy`. Their options alone limit how long
/// they wait for a response.
async fn through(proxy: &Proxy) -> Locks {
    Locks::new(backend(&proxy.url()).await).with_options(lasting())
}

async fn backend(url: &str) -> Backend {
    let builder = unpaused(Backend::builder(url)).with_response_timeout(LASTING);
    builder.connect().await.unwrap()
}

/// Like [`lasting`], for calls that get no response.
fn unanswered() -> LockOptions {
    lasting().with_op_timeout(SECOND)
}

/// Releases the lock. An impatient client may not get the response.
async fn release_and_wait(server: &RedisServer, guard: LockGuard) {
    let key = guard.key().as_str().to_owned();
    if let Err(error) = guard.release().await {
        assert!(is_unknown(&error), "{key}: {error}");
    }
    wait_until_released(server, &key).await;
}

/// The release of the lock's holder, and not one that is sent again for an earlier owner.
fn release_of_holder(server: &RedisServer, key: &str) -> Match {
    let holder = server.cli(&["GET", key]).text().into_bytes();
    Match::release()
        .key(key)
        .and(move |request| request.contains(&holder))
}

#[tokio::test]
async fn the_proxy_knows_our_scripts() {
    let (_server, proxy, locks) = set_up().await;
    let kinds = [Match::acquire(), Match::renew(), Match::release()];
    let counts = kinds.map(|kind| proxy.on(kind.key("k")).count());
    let inspections = proxy.on(Match::inspect().key("k")).count();
    let lock = locks.lock("k");
    let guard = lock.try_acquire().await.unwrap();
    guard.extend(SECOND).await.unwrap();
    guard.renew_for(2 * SECOND).await.unwrap();
    lock.status().await.unwrap();
    guard.release().await.unwrap();
    assert_eq!(counts.map(|count| count.count()), [1, 2, 1]);
    assert_eq!(inspections.count(), 1);
}
