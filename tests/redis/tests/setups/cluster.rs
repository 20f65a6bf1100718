//! A cluster of three masters.

use lock_testkit::Gap;

use crate::support::fixture::{Deployment, KEEP_DATA};
use crate::support::*;

/// It keeps its data.
pub struct Cluster;

impl Deployment for Cluster {
    type Backend = Backend;
    type Servers = RedisCluster;
    const GAPS: &'static [Gap] = &[];

    fn options() -> RedisOptions {
        RedisOptions::new().with_args(KEEP_DATA)
    }

    async fn client(urls: Vec<String>) -> Backend {
        // One node is enough to find the others.
        let builder = patient(Backend::cluster(&urls[..1])).with_survives_restart(true);
        builder.connect().await.unwrap()
    }
}
