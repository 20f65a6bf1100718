//! One server with other settings of server, user and locks.

use lock_core::LocalHandoff;
use lock_testkit::Gap;

use crate::support::fixture::Deployment;
use crate::support::*;

pub struct LeastRights;

impl Deployment for LeastRights {
    type Backend = Backend;
    type Servers = RedisServer;
    const PREFIX: &'static str = "lock:";

    fn options() -> RedisOptions {
        with_least_rights(RedisOptions::new(), LEAST_RIGHTS)
    }

    async fn client(urls: Vec<String>) -> Backend {
        let url = urls[0].replace("redis://", "redis://locks:pw@");
        let url = with_parameter(&url, "protocol=resp2");
        connected_with_pause(url).await
    }
}

pub struct KeepsData;

impl Deployment for KeepsData {
    type Backend = Backend;
    type Servers = RedisServer;
    const GAPS: &'static [Gap] = &[];
    // Each waiter gets the lock from the server.
    const PASSING_ON: LocalHandoff = LocalHandoff::never();

    fn options() -> RedisOptions {
        RedisOptions::new().with_args(["--appendonly", "yes", "--appendfsync", "always"])
    }

    async fn client(urls: Vec<String>) -> Backend {
        let builder = patient(Backend::builder(&urls[0]));
        let builder = builder.with_survives_restart(true);
        builder.connect().await.unwrap()
    }
}
