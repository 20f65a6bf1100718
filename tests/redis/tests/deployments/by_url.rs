//! Clusters and sentinels that one URL names.

use lock_testkit::server::{RedisCluster, RedisSentinel};

use crate::support::*;

/// `host:port` of some servers, separated by commas.
fn hosts<'a>(servers: impl IntoIterator<Item = &'a RedisServer>) -> String {
    let host = |server: &RedisServer| format!("127.0.0.1:{}", server.port());
    let hosts: Vec<_> = servers.into_iter().map(host).collect();
    hosts.join(",")
}

#[tokio::test]
async fn a_url_can_name_a_cluster() {
    let cluster = RedisCluster::start();
    for node in &cluster.nodes {
        node.add_user("app", "pw", "~* &* +@all");
    }
    let backend = connected(format!("redis-cluster://app:pw@{}", hosts(&cluster.nodes))).await;
    // On all nodes.
    for name in ["a", "b", "c", "d", "e", "f"] {
        let (key, mine) = (key(name), owner());
        let mut wakeup = subscribe(&backend, &key).await;
        take(&backend, &key, &mine).await;
        assert!(exists(cluster.server_of(name), name));
        still_held(backend.release(&key, &mine).await);
        soon("a wake-up", wakeup.notified()).await;
    }

    // The credentials may take longer than connecting.
    let builder = Backend::builder(format!("redis-cluster://app@{}", hosts(&cluster.nodes)));
    let builder = builder.with_credentials(|| async {
        sleep(1500 * MS).await;
        Ok::<_, std::io::Error>((String::new(), "pw".to_owned()))
    });
    impatient(builder, SECOND).await;
}

#[tokio::test]
async fn a_url_can_name_the_primary_of_sentinels() {
    let sentinel = RedisSentinel::start_with_password("sentinel-secret");
    for server in &sentinel.servers {
        server.add_user("app", "pw", "~* &* +@all");
    }
    let (sentinels, name) = (hosts(&sentinel.sentinels), RedisSentinel::NAME);
    let url = format!("redis-sentinel://app:pw@{sentinels}/3?sentinelServiceName={name}");
    let backend = connected(format!("{url}&sentinelPassword=sentinel-secret")).await;
    take(&backend, &key("k"), &owner()).await;
    let clients = sentinel.primary().cli(&["CLIENT", "LIST"]).text();
    let ours = clients.lines().find(|client| client.contains("user=app"));
    assert!(ours.unwrap().contains("db=3"), "{clients}");
}

#[tokio::test]
async fn a_sentinel_is_refused_with_the_url_that_works() {
    let sentinel = RedisSentinel::start();
    let one = &sentinel.sentinels[0];
    let backend = connected(one.url()).await;
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    let with_database = unpaused(Backend::builder(format!("{}/1", one.url()))).connect();
    let refusal = with_database.await.unwrap_err().to_string();
    assert!(refusal.contains("redis-sentinel://"), "{refusal}");
    let (port, name) = (one.port(), RedisSentinel::NAME);
    let url = format!("redis-sentinel://127.0.0.1:{port}?sentinelServiceName={name}");
    assert_error(&error, BackendErrorKind::Permanent, &url);
    let backend = connected(url).await;
    take(&backend, &key("k"), &owner()).await;
}
