//! A cluster with TLS, and a user with the minimum permissions.

use super::tls::AUTHORITY;

use crate::support::fixture::Deployment;
use crate::support::*;

pub fn options() -> RedisOptions {
    RedisOptions::new().with_tls(AUTHORITY.localhost())
}

pub struct Cluster;

impl Deployment for Cluster {
    type Backend = Backend;
    type Servers = RedisCluster;
    const PREFIX: &'static str = "lock:";

    fn options() -> RedisOptions {
        with_least_rights(options(), LEAST_RIGHTS_OF_A_CLUSTER)
    }

    fn urls(cluster: &RedisCluster) -> Vec<String> {
        // With the certificate of the CA, which another process does not know.
        let node = cluster.nodes[0].url_for("locks", "pw");
        vec![node, AUTHORITY.certificate()]
    }

    async fn client(urls: Vec<String>) -> Backend {
        let builder = Backend::cluster([&urls[0]]);
        let builder = builder.with_certificates(trusting(&urls[1]));
        patient(builder).connect().await.unwrap()
    }
}
