//! A primary whose grants count only when a replica has them.

use lock_testkit::Gap;
use lock_testkit::server::RedisReplicas;

use crate::support::fixture::{Deployment, KEEP_DATA};
use crate::support::*;

pub fn builder(url: &str, least: u16) -> BackendBuilder {
    patient(Backend::builder(url)).with_replicas(least)
}

pub struct Replicated;

impl Deployment for Replicated {
    type Backend = Backend;
    type Servers = RedisReplicas;
    const GAPS: &'static [Gap] = &[];

    fn options() -> RedisOptions {
        RedisOptions::new().with_args(KEEP_DATA)
    }

    async fn client(urls: Vec<String>) -> Backend {
        let builder = builder(&urls[0], 1).with_survives_restart(true);
        builder.connect().await.unwrap()
    }
}
