//! Valkey, as one server and as a cluster.

use lock_testkit::server::Program;

use crate::support::fixture::Deployment;
use crate::support::*;

pub struct Valkey;

impl Deployment for Valkey {
    type Backend = Backend;
    type Servers = RedisServer;

    fn is_here() -> bool {
        Program::Valkey.is_here()
    }

    fn options() -> RedisOptions {
        RedisOptions::new().with_program(Program::Valkey)
    }

    async fn client(urls: Vec<String>) -> Backend {
        connected_with_pause(&urls[0]).await
    }
}

pub struct Cluster;

impl Deployment for Cluster {
    type Backend = Backend;
    type Servers = RedisCluster;

    fn is_here() -> bool {
        Program::Valkey.is_here()
    }

    fn options() -> RedisOptions {
        Valkey::options()
    }

    async fn client(urls: Vec<String>) -> Backend {
        patient(Backend::cluster(urls)).connect().await.unwrap()
    }
}
