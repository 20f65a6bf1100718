//! Clusters and Sentinel over TLS, also as the user with the least permissions.

use lock_testkit::server::{Authority, RedisCluster, RedisSentinel};

use crate::setups::steps::*;
use crate::setups::tls::AUTHORITY;
use crate::setups::tls_nodes::{Cluster, options};
use crate::support::fixture::shared;
use crate::support::*;

async fn connect(cluster: &RedisCluster) -> Backend {
    let builder = Backend::cluster([cluster.nodes[0].url()]);
    let builder = builder.with_certificates(trusting(&AUTHORITY.certificate()));
    unpaused(builder).connect().await.unwrap()
}

#[tokio::test]
async fn locks_and_waiters_move_with_their_slot() {
    let cluster = RedisCluster::with(&options(), 3, 0);
    let (backend, other) = (connect(&cluster).await, connect(&cluster).await);
    locks_move_with_their_slot(&cluster, [&backend, &other]).await;
}

#[tokio::test]
async fn a_killed_master_is_replaced_by_its_successor() {
    let cluster = RedisCluster::with(&options(), 3, 1);
    let backend = connect(&cluster).await;
    locks_outlive_their_server(cluster, backend, RedisServer::stop).await;
}

#[tokio::test]
async fn a_killed_primary_behind_sentinel_is_replaced_by_its_successor() {
    let sentinel = keep_watching(RedisSentinel::with(&options()));
    let urls = sentinel.urls();
    assert!(urls.iter().all(|url| url.starts_with("rediss://")));
    let builder = Backend::sentinel(urls, format!("rediss://{}", RedisSentinel::NAME));
    let builder = builder.with_certificates(trusting(&AUTHORITY.certificate()));
    let backend = impatient(builder, 10 * SECOND).await;
    locks_outlive_their_server(sentinel, backend, RedisServer::stop).await;
}

#[tokio::test]
async fn nodes_without_a_valid_certificate_are_refused() {
    let is_refused = async |builder: BackendBuilder, reason: &str| {
        let connecting = unpaused(builder).connect();
        let error = soon("a refusal", connecting).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    };
    let stranger = Authority::new().certificate();
    let builder = Backend::cluster([shared::<Cluster>().nodes[0].url()]);
    let builder = builder.with_certificates(trusting(&stranger));
    is_refused(builder, "certificate").await;

    let sentinel = RedisSentinel::with(&options());
    let primary = format!("rediss://{}", RedisSentinel::NAME);
    let builder = Backend::sentinel(sentinel.urls(), primary);
    is_refused(builder.clone(), "certificate").await;
    let builder = builder.with_certificates(trusting(&stranger));
    is_refused(builder, "certificate").await;

    // The certificates are valid, and name another host.
    let elsewhere = RedisOptions::new().with_tls(AUTHORITY.elsewhere());
    let cluster = RedisCluster::with(&elsewhere, 3, 0);
    let builder = Backend::cluster([cluster.nodes[0].url()]);
    let builder = builder.with_certificates(trusting(&AUTHORITY.certificate()));
    is_refused(builder, "not valid for name").await;
}

/// A cluster of one node that announces its IP address, and whose certificate has only the host
/// name in its URL.
fn announced_by_address() -> RedisCluster {
    let options = RedisOptions::new().with_tls(AUTHORITY.named("localhost"));
    let options = options.with_args(["--cluster-announce-ip", "127.0.0.1"]);
    RedisCluster::with(&options, 1, 0)
}

#[tokio::test]
async fn a_node_that_announces_its_address_may_have_a_certificate_for_the_host_in_the_url() {
    let cluster = announced_by_address();
    let backend = connect(&cluster).await;
    round_trip(&backend).await;
    if has_redis_7() {
        subscribe(&backend, &key("k")).await;
    }
    assert_eq!(listing::list(&backend, "").await, []);
}

#[tokio::test]
async fn an_announced_node_needs_a_valid_certificate_for_its_address_or_the_host_in_the_url() {
    let cluster = announced_by_address();
    let seed = &cluster.nodes[0];
    for (identity, reason) in [
        (AUTHORITY.elsewhere(), "not valid for name"),
        (AUTHORITY.expired(), "expired"),
        (Authority::new().named("localhost"), "certificate"),
    ] {
        let impostor = RedisOptions::new().with_tls(identity).start();
        let port = impostor.port().to_string();
        seed.cli(&["CONFIG", "SET", "cluster-announce-tls-port", &port]);
        eventually("the announced server is rejected", async || {
            let backend = connect(&cluster).await;
            let result = backend.inspect(&key("k")).await;
            let text = result.err().map(|error| error.to_string());
            text.is_some_and(|text| text.contains(&port) && text.contains(reason))
        })
        .await;
    }
}

/// Sentinels that announce IP addresses, while all certificates have only a host name.
fn sentinels_that_announce_addresses() -> RedisSentinel {
    let options = RedisOptions::new().with_tls(AUTHORITY.named("localhost"));
    keep_watching(RedisSentinel::with(&options))
}

#[tokio::test]
async fn a_lock_survives_a_failover_if_the_sentinels_announce_addresses() {
    let sentinel = sentinels_that_announce_addresses();
    let builder = Backend::sentinel(sentinel.urls(), format!("rediss://{}", RedisSentinel::NAME));
    let builder = builder.with_certificates(trusting(&AUTHORITY.certificate()));
    let backend = unpaused(builder).connect().await.unwrap();
    locks_outlive_their_server(sentinel, backend, RedisServer::stop).await;
}

/// The host name of the sentinel does not resolve to the primary's address.
#[tokio::test]
#[cfg(target_os = "linux")]
async fn an_announced_primary_needs_a_certificate_for_its_address_or_the_host_of_a_sentinel() {
    let sentinels = sentinels_that_announce_addresses();
    let sentinel = &sentinels.sentinels[0];
    let connect = async |identity, protocol| {
        let options = RedisOptions::new().with_tls(identity);
        let primary = options.with_args(["--bind", "127.0.0.2"]).start();
        let port = primary.port().to_string();
        sentinel.cli(&["SENTINEL", "REMOVE", "other"]);
        sentinel.cli(&["SENTINEL", "MONITOR", "other", "127.0.0.2", &port, "2"]);
        let url = format!("rediss://other?protocol={protocol}");
        let builder = unpaused(Backend::sentinel([sentinel.url()], url));
        let builder = builder.with_certificates(trusting(&AUTHORITY.certificate()));
        (builder.connect().await, primary)
    };
    for protocol in ["resp2", "resp3"] {
        let (backend, primary) = connect(AUTHORITY.named("localhost"), protocol).await;
        let backend = backend.unwrap();
        let _wakeup = subscribe(&backend, &key("k")).await;
        assert_eq!(subscribers(&primary, "k"), 1);
    }
    let error = connect(AUTHORITY.elsewhere(), "resp3").await.0.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "not valid for name");
}
