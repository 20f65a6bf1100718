//! The name for which the certificate of a cluster node is verified, with a `Config` of fred.

use std::net::IpAddr;
use std::sync::Arc;

use lock_core::Locks;
use lock_fred::fred::prelude::{Config, ServerConfig};
use lock_fred::fred::types::config::{HostMapping, TlsConfig, TlsHostMapping};
use lock_testkit::server::{Authority, RedisCluster, RedisOptions};

use crate::client::{Backend, trusting};

#[derive(Debug)]
struct Elsewhere;

impl HostMapping for Elsewhere {
    fn map(&self, _: &IpAddr, _: &str) -> Option<String> {
        Some("elsewhere.invalid".to_owned())
    }
}

#[tokio::test]
async fn the_host_mapping_of_the_application_wins_over_the_configured_host() {
    let authority = Authority::new();
    let options = RedisOptions::new().with_tls(authority.named("localhost"));
    let options = options.with_args(["--cluster-announce-ip", "127.0.0.1"]);
    let cluster = RedisCluster::with(&options, 1, 0);
    let locks = |hostnames| {
        let config = Config {
            server: ServerConfig::new_clustered(vec![("localhost", cluster.nodes[0].port())]),
            tls: Some(TlsConfig {
                connector: trusting(&authority.certificate()),
                hostnames,
            }),
            ..Config::default()
        };
        Locks::new(Backend::from_config(config))
    };
    let mapped = locks(TlsHostMapping::Custom(Arc::new(Elsewhere))).lock("k");
    lock_testkit::eventually("the certificate is rejected", async || {
        let error = mapped.try_acquire().await.unwrap_err();
        format!("{error:?}").contains("not valid for name")
    })
    .await;
    let unmapped = locks(TlsHostMapping::None).lock("k");
    lock_testkit::eventually("a grant", async || unmapped.try_acquire().await.is_ok()).await;
}
