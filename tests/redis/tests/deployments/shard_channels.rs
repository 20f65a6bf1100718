//! The end of subscriptions in a cluster. Client libraries, and their versions, differ in what they
//! do with the server's confirmation.

use crate::support::*;

/// The wake-up channel of the lock `k`.
const CHANNEL: &str = "{k}:fencelock:wake";

/// The ids of the connections that have subscriptions.
fn subscribed_connections(node: &RedisServer) -> Vec<String> {
    let clients = node.cli(&["CLIENT", "LIST", "TYPE", "pubsub"]).text();
    let ids = clients.lines().filter_map(|line| line.split(' ').next());
    ids.map(str::to_owned).collect()
}

fn shard_channels(node: &RedisServer) -> usize {
    node.cli(&["PUBSUB", "SHARDCHANNELS"]).array().len()
}

#[tokio::test]
async fn waiting_for_changing_names_keeps_the_connection_for_wakeups() {
    let cluster = RedisCluster::start();
    let backend = unpaused(Backend::cluster(cluster.urls())).connect();
    let (backend, node) = (backend.await.unwrap(), cluster.server_of("k"));
    let mut wakeup = subscribe(&backend, &key("k")).await;
    let first = subscribed_connections(node);
    // Enough for the client to end unused subscriptions twice.
    for n in 0..2500 {
        drop(subscribe(&backend, &key(&format!("{{k}}:{n}"))).await);
    }
    assert!(shard_channels(node) < 1250, "subscriptions did not end");
    node.cli(&["SPUBLISH", CHANNEL, ""]);
    soon("a message", wakeup.notified()).await;
    assert_eq!(subscribed_connections(node), first);
}

#[tokio::test]
async fn wakeups_go_on_if_the_end_of_a_subscription_is_refused() {
    let cluster = RedisCluster::start();
    let backend = impatient(Backend::cluster(cluster.urls()), 2 * SECOND).await;
    let (wakeups, node) = (backend.wakeups().unwrap(), cluster.server_of("k"));
    let subscribe = async |name| {
        let mut wakeup = None;
        eventually("a subscription", async || {
            wakeup = wakeups.subscribe(&key(name), None).await.ok();
            wakeup.is_some()
        })
        .await;
        wakeup.unwrap()
    };
    let _kept = subscribe("{k}:kept").await;
    node.cli(&["ACL", "SETUSER", "default", "-sunsubscribe"]);
    drop(subscribe("{k}:unused").await);
    eventually("only one subscription is left", async || {
        shard_channels(node) == 1
    })
    .await;
    let mut wakeup = subscribe("k").await;
    eventually("a message", async || {
        node.cli(&["SPUBLISH", CHANNEL, ""]).integer() == 1
    })
    .await;
    soon("a wake-up", wakeup.notified()).await;
}
