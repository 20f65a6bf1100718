//! A primary that is cut off from its cluster, and that its clients can still reach.

use crate::setups::steps::proxied;
use crate::support::*;

/// Three primaries have the same share of the slots.
const SLOTS_OF_FIRST_NODE: u16 = 16384 / 3;

/// Makes the first node forget the others, so that it ignores their messages. It keeps its slots
/// and its replica. This does not work on Valkey, whose other nodes introduce themselves again.
async fn isolate_first_node(cluster: &RedisCluster) {
    let node = &cluster.nodes[0];
    assert_eq!(node.cli(&["CLUSTER", "RESET", "SOFT"]).text(), "OK");
    let slots: Vec<_> = (0..SLOTS_OF_FIRST_NODE).map(|n| n.to_string()).collect();
    let mut command = vec!["CLUSTER", "ADDSLOTS"];
    command.extend(slots.iter().map(String::as_str));
    assert_eq!(node.cli(&command).text(), "OK");
    wait_for_state(node, "ok").await;
}

async fn wait_for_state(node: &RedisServer, state: &str) {
    eventually(&format!("the cluster state is {state}"), async || {
        let info = node.cli(&["CLUSTER", "INFO"]).text();
        info.contains(&format!("cluster_state:{state}"))
    })
    .await;
}

/// The former primary rejects only writes. The client's next renewal goes to the new primary.
#[tokio::test]
async fn a_former_primary_that_still_serves_reads_is_left() {
    let options = RedisOptions::new().with_args(["--cluster-allow-reads-when-down", "yes"]);
    let cluster = RedisCluster::with(&options, 3, 1);
    let name = names_on(&cluster, 0).next().unwrap();
    let [primary, replica] = [0, 3].map(|n| &cluster.nodes[n]);
    let builder = unpaused(Backend::cluster(cluster.urls()));
    let backend = builder.connect().await.unwrap();
    isolate_first_node(&cluster).await;
    let key = key(&name);
    let mine = owner();
    take(&backend, &key, &mine).await;
    eventually("the replica has the lock", async || {
        replica.cli(&["DBSIZE"]).integer() > 0
    })
    .await;

    replica.cli(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    cluster.wait_for_failover(cluster.slot_of(&name), 0);
    primary.cli(&["CONFIG", "SET", "cluster-require-full-coverage", "yes"]);
    // The node updates its state after a change of its slots.
    let last = (SLOTS_OF_FIRST_NODE - 1).to_string();
    primary.cli(&["CLUSTER", "DELSLOTS", &last]);
    wait_for_state(primary, "fail").await;

    let renewal = async || renew(&backend, &key, &mine, LASTING, Renew::AtLeast).await;
    let error = renewal().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "cluster is down");
    // The client reads the slot map at most every 100 ms.
    for _ in 0..10 {
        sleep(150 * MS).await;
        if let Ok(ownership) = renewal().await {
            assert_eq!(ownership, Ownership::Held);
            assert!(pttl(replica, &name) > i64::try_from(TTL.as_millis()).unwrap());
            return;
        }
    }
    panic!("the client stays on the former primary");
}

#[tokio::test]
async fn a_native_command_that_finds_the_cluster_down_makes_the_client_read_the_slot_map() {
    let cluster = RedisCluster::start();
    let proxies = proxied(&cluster).await;
    let proxy = &proxies[cluster.master_of(cluster.slot_of("k"))];
    let builder = unpaused(Backend::cluster([proxy.url()])).with_native_commands();
    let backend = builder.connect().await.unwrap();
    let down =
        Action::inject("-CLUSTERDOWN The cluster is down and only accepts read commands\r\n");
    let _ = proxy.on(Match::command(["SET"])).always().action(down);
    let count_reads = |proxy: &Proxy| proxy.on(Match::command(["CLUSTER"])).count();
    let reads: Vec<_> = proxies.iter().map(count_reads).collect();
    for _ in 0..10 {
        sleep(150 * MS).await;
        let renewed = renew(&backend, &key("k"), &owner(), TTL, Renew::AtLeast).await;
        let error = renewed.unwrap_err();
        assert_error(&error, BackendErrorKind::Transient, "CLUSTERDOWN");
        if reads.iter().any(|reads| reads.count() > 0) {
            return;
        }
    }
    panic!("the client has not read the slot map");
}
