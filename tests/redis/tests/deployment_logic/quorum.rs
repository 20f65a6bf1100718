//! Quorums of servers that are not as independent, or not as durable, as a quorum needs them.

use std::sync::Arc;

use lock_core::Quorum;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::fixture::KEEP_DATA;
use crate::support::*;

/// The locks of another process. They have the prefix of the users with few permissions.
fn locks_over(urls: [String; 3]) -> Locks {
    let members = urls.map(|url| {
        let backend = unpaused(Backend::builder(url)).connect_lazy().unwrap();
        Arc::new(backend) as Arc<dyn LockBackend>
    });
    let locks = Locks::new(Quorum::new(members).unwrap());
    locks.with_prefix("lock:").with_options(lasting())
}

/// A server with two URLs is no majority by itself, and is one together with a second server.
async fn assert_has_one_vote(first: String, second: String) {
    let over = |third| locks_over([first.clone(), second.clone(), third]);
    let lock = over(format!("redis://{}", closed())).lock("alone");
    eventually("the error names the cause", async || {
        let error = lock.try_acquire().await.unwrap_err();
        error.to_string().contains("is the same server as")
    })
    .await;
    let other = RedisServer::start();
    works(&over(other.url()).lock("together")).await;
}

#[tokio::test]
async fn a_server_with_two_addresses_has_one_vote() {
    let server = RedisServer::start();
    let proxy = TcpProxy::start(server.port());
    assert_has_one_vote(server.url(), format!("redis://{}/2", proxy.address())).await;
}

#[tokio::test]
async fn a_server_with_two_names_has_one_vote_for_a_user_with_the_least_rights() {
    let server = with_least_rights(RedisOptions::new(), LEAST_RIGHTS);
    let server = server.with_args(["-info"]).start();
    let url = server.url_for("locks", "pw");
    assert_has_one_vote(url.replace("127.0.0.1", "localhost"), url).await;
}

/// The attempt reaches the replica after its entry has come from the primary.
#[tokio::test]
async fn a_member_that_becomes_a_replica_does_not_repeat_the_vote_of_its_primary() {
    let options = RedisOptions::new().with_args(["--repl-diskless-sync-delay", "0"]);
    let servers = [(); 3].map(|()| options.clone().start());
    let [primary, independent, replica] = &servers;
    let proxy = TcpProxy::start(replica.port());
    let behind_proxy = format!("redis://{}", proxy.address());
    let locks = locks_over([primary.url(), independent.url(), behind_proxy]);
    eventually("the client has used all servers", async || {
        works(&locks.lock("warm")).await;
        calls(replica, "set") > 3
    })
    .await;
    independent.cli(&["SET", "lock:k", "the-holder"]);
    replica.cli(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    primary.cli(&["SET", "copied", "x"]);
    eventually("the replica is linked", async || {
        matches!(replica.cli(&["GET", "copied"]), Reply::Bulk(_))
    })
    .await;
    proxy.set_delay(100 * MS);
    let answer = locks.lock("k").try_acquire().await;
    assert!(answer.is_err(), "one server has granted the lock alone");
}

/// Keeps a lock for a period, and restarts two servers one after the other. Returns whether the
/// lock is free after each restart.
async fn is_free_after_restarts(options: RedisOptions, restart: fn(&mut RedisServer)) -> [bool; 2] {
    let mut servers = [(); 3].map(|()| options.clone().start());
    let urls = servers.each_ref().map(RedisServer::url);
    let locks = locks_over(urls.clone());
    let guard = locks.lock("job").acquire().await.unwrap();
    guard.keep_for(10 * LASTING).await.unwrap();
    let is_everywhere = async || servers.iter().all(|server| exists(server, "lock:job"));
    eventually("all servers have the entry", is_everywhere).await;
    let mut is_free = [false; 2];
    for (server, is_free) in servers.iter_mut().zip(&mut is_free) {
        restart(server);
        let locks = locks_over(urls.clone());
        // After a timeout of a slow server, the outcome is not known.
        eventually("a decision", async || {
            let answer = locks.lock("job").try_acquire().await;
            *is_free = answer.is_ok();
            answer.err().is_none_or(|error| error.is_busy())
        })
        .await;
        locks.shutdown().await;
    }
    is_free
}

#[tokio::test]
async fn a_kept_lock_is_free_after_two_servers_have_restarted_empty() {
    let is_free = is_free_after_restarts(RedisOptions::new(), RedisServer::restart_empty);
    assert_eq!(is_free.await, [false, true]);
}

#[tokio::test]
async fn a_kept_lock_stays_if_the_servers_keep_their_data() {
    let options = RedisOptions::new().with_args(KEEP_DATA);
    let is_free = is_free_after_restarts(options, RedisServer::restart);
    assert_eq!(is_free.await, [false, false]);
}
