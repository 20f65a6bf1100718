//! Sentinels that disagree, and a switch of the primary while the old one still accepts writes.

use std::assert_matches;

use lock_testkit::tcp_proxy::TcpProxy;

use crate::setups::sentinel::{monitor, start};
use crate::support::stalls::{Late, unless_stalled};
use crate::support::*;

/// Makes a sentinel call `server` the primary `other`.
fn name(sentinel: &RedisServer, server: &RedisServer) {
    monitor(sentinel, "other", server.port());
}

async fn client(sentinels: impl IntoIterator<Item = String>, primary: &str) -> Backend {
    let connecting = unpaused(Backend::sentinel(sentinels, primary)).connect();
    soon("a connection", connecting).await.unwrap()
}

/// The sentinel at a distance, and its URL there.
fn far(sentinel: &RedisServer) -> (TcpProxy, String) {
    let proxy = TcpProxy::start(sentinel.port());
    proxy.set_delay(100 * MS);
    let url = format!("redis://{}", proxy.address());
    (proxy, url)
}

/// Waits until the client's requests reach `server`.
async fn wait_until_at(client: &Backend, server: &RedisServer) {
    server.cli(&["SET", "only-here", "x"]);
    eventually("the client uses the new primary", async || {
        matches!(client.inspect(&key("only-here")).await, Ok(Some(_)))
    })
    .await;
}

/// Orders a failover, and returns the old primary. The sentinels make it a replica after about
/// 10 s. Here they may not, so that the test has no time limit.
async fn fail_over(sentinel: &RedisSentinel) -> &RedisServer {
    let (index, old) = (sentinel.primary_index(), sentinel.primary());
    let denied = old.cli(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"]);
    assert_eq!(denied.text(), "OK");
    eventually("the failover begins", async || {
        let ordered = sentinel.sentinels[0].cli(&["SENTINEL", "FAILOVER", RedisSentinel::NAME]);
        !matches!(ordered, Reply::Error(_))
    })
    .await;
    sentinel.wait_for_failover(index);
    old
}

#[tokio::test]
async fn old_and_new_clients_exclude_each_other_after_an_ordered_failover() {
    let sentinel = keep_watching(start());
    let urls = sentinel.sentinels.iter().map(|one| {
        one.add_user("asks", "pw", "-@all +sentinel|get-master-addr-by-name");
        one.url_for("asks", "pw")
    });
    let urls: Vec<_> = urls.collect();
    let (key, mine) = (key("k"), owner());
    let before = client(urls.clone(), RedisSentinel::NAME).await;
    let _wakeup = subscribe(&before, &key).await;
    let old = fail_over(&sentinel).await;
    let new = sentinel.primary();
    wait_until_at(&before, new).await;
    let after = client(urls, RedisSentinel::NAME).await;
    take(&after, &key, &mine).await;
    busy(attempt(&before, &key, &owner()).await);
    let has_moved = async || subscribers(new, "k") == 1;
    eventually("the subscription has moved", has_moved).await;
    assert_eq!(old.cli(&["ROLE"]).array()[0].text(), "master");
}

#[tokio::test]
async fn a_slow_reply_of_a_former_primary_does_not_count() {
    let (sentinel, old, new) = (start(), RedisServer::start(), RedisServer::start());
    let one = &sentinel.sentinels[0];
    name(one, &old);
    let (client, key, mine) = (client([one.url()], "other").await, key("k"), owner());
    take(&client, &key, &mine).await;
    let renewal = || renew(&client, &key, &mine, TTL, Renew::AtLeast);
    still_held(renewal().await);
    old.cli(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    let (renewed, ()) = tokio::join!(biased; renewal(), async {
        name(one, &new);
        new.cli(&["SET", "k", "x"]);
        eventually("the client uses the new primary", async || {
            matches!(timeout(100 * MS, client.inspect(&key)).await, Ok(Ok(Some(_))))
        })
        .await;
        // The client may have reconnected before its regular question to the sentinels.
        sleep(3 * SECOND).await;
        old.cli(&["CLIENT", "UNPAUSE"]);
    });
    assert!(renewed.unwrap_err().may_have_been_applied());
}

/// The guide recommends this setting for the time until a client learns of the switch.
#[tokio::test]
async fn an_old_primary_that_needs_a_replica_grants_nothing_after_an_ordered_failover() {
    let sentinel = keep_watching(start());
    let setting = ["CONFIG", "SET", "min-replicas-to-write", "1"];
    assert_eq!(sentinel.primary().cli(&setting).text(), "OK");
    let old = connected(fail_over(&sentinel).await.url()).await;
    let error = attempt(&old, &key("k"), &owner()).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "NOREPLICAS");
}

/// A near sentinel names the old primary, and two sentinels behind proxies name the new one.
struct Disagreement {
    _sentinel: RedisSentinel,
    old: RedisServer,
    new: RedisServer,
    majority: [TcpProxy; 2],
    /// A client with the default timeouts.
    builder: BackendBuilder,
}

impl Disagreement {
    fn start() -> Self {
        let (sentinel, old, new) = (start(), RedisServer::start(), RedisServer::start());
        let [stale, second, third] = [0, 1, 2].map(|index| &sentinel.sentinels[index]);
        for (one, server) in [(stale, &old), (second, &new), (third, &new)] {
            name(one, server);
        }
        let ((second, second_url), (third, third_url)) = (far(second), far(third));
        Self {
            builder: Backend::sentinel([stale.url(), second_url, third_url], "other"),
            majority: [second, third],
            _sentinel: sentinel,
            old,
            new,
        }
    }

    fn set_round_trip(&self, time: Duration) {
        for proxy in &self.majority {
            proxy.set_delay(time / 2);
        }
    }

    async fn assert_uses_new_primary(&self, client: &Backend) -> Result<(), Late> {
        let (key, mine) = (key("k"), owner());
        let answer = attempt(client, &key, &mine).await;
        assert!(!exists(&self.old, "k"), "the client follows the minority");
        assert_matches!(answer?, Attempt::Granted(_));
        assert!(exists(&self.new, "k"));
        assert_eq!(client.release(&key, &mine).await?, Ownership::Held);
        Ok(())
    }
}

#[tokio::test]
async fn a_new_client_follows_a_distant_majority_from_its_first_request() {
    let sentinels = Disagreement::start();
    sentinels.set_round_trip(400 * MS);
    unless_stalled(async || {
        let client = sentinels.builder.clone().connect().await?;
        sentinels.assert_uses_new_primary(&client).await
    })
    .await;
}

#[tokio::test]
async fn a_client_stays_with_a_majority_that_slows_down_and_loses_its_connections() {
    let sentinels = Disagreement::start();
    unless_stalled(async || {
        sentinels.set_round_trip(Duration::ZERO);
        let client = sentinels.builder.clone().connect().await?;
        sentinels.set_round_trip(800 * MS);
        for step in 0..60 {
            if step == 30 {
                sentinels.majority.iter().for_each(TcpProxy::cut);
            }
            sentinels.assert_uses_new_primary(&client).await?;
            sleep(100 * MS).await;
        }
        Ok(())
    })
    .await;
}

/// Opening a connection waits 500 ms for the sentinels, and their responses take over 800 ms.
#[tokio::test]
async fn a_majority_that_is_too_far_for_a_short_connect_timeout_is_followed_later() {
    let sentinels = Disagreement::start();
    sentinels.set_round_trip(400 * MS);
    let builder = unpaused(sentinels.builder.clone()).with_connect_timeout(SECOND);
    wait_until_at(&builder.connect_lazy().unwrap(), &sentinels.new).await;
}

#[tokio::test]
async fn the_default_timeouts_suffice_if_only_one_sentinel_answers() {
    let mut sentinel = start();
    sentinel.sentinels[0].stop();
    sentinel.sentinels[1].pause();
    unless_stalled(async || {
        let connecting = Backend::sentinel(sentinel.urls(), RedisSentinel::NAME).connect();
        works(&Locks::new(connecting.await?).lock("k")).await;
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_tie_between_two_primaries_lasts_until_one_of_them_is_gone() {
    let sentinel = start();
    let [first, second] = [0, 1].map(|index| &sentinel.sentinels[index]);
    let (mut old, new) = (RedisServer::start(), RedisServer::start());
    name(first, &old);
    name(second, &new);
    let (_proxy, distant) = far(second);
    let urls = [first.url(), distant];
    let error = Backend::sentinel(urls.clone(), "other")
        .connect()
        .await
        .unwrap_err();
    assert_eq!(
        error.kind(),
        lock_core::BackendErrorKind::Transient,
        "{error}"
    );
    assert!(error.to_string().contains("disagree"), "{error}");
    old.stop();
    wait_until_at(&client(urls, "other").await, &new).await;
}

#[tokio::test]
async fn a_client_keeps_its_primary_while_no_sentinel_answers() {
    let mut sentinel = start();
    let client = client(sentinel.urls(), RedisSentinel::NAME).await;
    sentinel.sentinels.iter_mut().for_each(RedisServer::stop);
    sleep(2 * SECOND).await;
    round_trip(&client).await;
}

#[tokio::test]
async fn the_sentinels_are_not_asked_after_the_backend_is_dropped() {
    let sentinel = start();
    let one = &sentinel.sentinels[0];
    one.add_user("asks", "pw", "-@all +sentinel|get-master-addr-by-name");
    let client = client([one.url_for("asks", "pw")], RedisSentinel::NAME).await;
    let is_asked = || one.cli(&["CLIENT", "LIST"]).text().contains("user=asks");
    eventually("a connection stays open", async || is_asked()).await;
    drop(client);
    eventually("the connection is closed", async || !is_asked()).await;
}
