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
        let url = format!("{url}?protocol=resp2");
        connected(url).await
    }
}

/// With the recovery pause, which the other deployments turn off.
pub struct Pausing;

impl Deployment for Pausing {
    type Backend = Backend;
    type Servers = RedisServer;
    // The cases expect a grant immediately after a restart.
    const GAPS: &'static [Gap] = &[Gap::Restart, Gap::SurvivesRestart];
    const PREFIX: &'static str = "lock:";

    fn start() -> RedisServer {
        let server = LeastRights::start();
        // A new server waits for reports after its first use. The caller may be in a runtime.
        let backend = recovery::pausing_at(server.url().replace("redis://", "redis://locks:pw@"));
        let first_use = move || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            runtime.block_on(recovery::is_granted_soon(&backend, &prefixed("first")));
        };
        std::thread::spawn(first_use).join().unwrap();
        server
    }

    async fn client(urls: Vec<String>) -> Backend {
        let url = urls[0].replace("redis://", "redis://locks:pw@");
        connected(format!("{url}?recovery_pause=30s")).await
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
