//! The conformance suite of lock-testkit on one plain server, and its deployment cases.

use std::convert::Infallible;

use lock_testkit::deployment::{self, Password};
use lock_testkit::deployment_cases;

use crate::suite::support::fixture::{Deployed, Deployment, Networked, url_at};
use crate::suite::support::*;

struct Plain;

impl Deployment for Plain {
    type Servers = RedisServer;

    async fn client(urls: Vec<String>) -> Backend {
        connected(&urls[0]).await
    }
}

lock_testkit::conformance!(Deployed<Plain>);

/// Clients with long timeouts, for this version of the protocol.
struct Patient<const RESP: u8>;

impl<const RESP: u8> Deployment for Patient<RESP> {
    type Servers = RedisServer;

    async fn client(urls: Vec<String>) -> Backend {
        connected(format!("{}?protocol=resp{RESP}", urls[0])).await
    }
}

/// One server, and clients with the default timeouts for this version of the protocol.
struct Defaults<const RESP: u8>(RedisServer);

impl<const RESP: u8> Defaults<RESP> {
    fn builder(ports: &[u16]) -> BackendBuilder {
        Backend::builder(format!("{}?protocol=resp{RESP}", url_at(ports[0])))
    }
}

impl<const RESP: u8> deployment::Deployment for Defaults<RESP> {
    type Backend = Backend;

    async fn start() -> Self {
        Self(RedisServer::start())
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.0.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<Backend, BackendError> {
        Self::builder(ports).connect().await
    }

    async fn set_password(&self, password: &str) {
        self.0.add_user("app", password, "~* &* +@all");
    }

    async fn client_with_password(
        &self,
        ports: &[u16],
        password: Password,
    ) -> Result<Backend, BackendError> {
        let ask = move || std::future::ready(Ok::<_, Infallible>(("app".into(), password.get())));
        Self::builder(ports).with_credentials(ask).connect().await
    }
}

mod resp2 {
    super::deployment_cases!(super::Defaults<2>: connections, passwords);
}

mod resp3 {
    super::deployment_cases!(super::Defaults<3>: connections, passwords);
}

mod patient_resp2 {
    super::deployment_cases!(super::Networked<super::Patient<2>>: late_copies);
}

mod patient_resp3 {
    super::deployment_cases!(super::Networked<super::Patient<3>>: late_copies, distance);
}

/// Only Sentinel has several addresses for one primary.
mod deployments {
    use super::*;

    struct Sentinels(RedisSentinel);

    impl deployment::Deployment for Sentinels {
        type Backend = Backend;

        async fn start() -> Self {
            let sentinel = keep_watching(RedisSentinel::start());
            for one in &sentinel.sentinels {
                // Only `demote` may change the primary, however busy the machine is.
                let set = ["SENTINEL", "SET", RedisSentinel::NAME];
                let set = one.cli(&[&set[..], &["down-after-milliseconds", "600000"]].concat());
                assert_eq!(set.text(), "OK");
            }
            Self(sentinel)
        }

        fn ports(&self) -> Vec<u16> {
            self.0.sentinels.iter().map(RedisServer::port).collect()
        }

        async fn client(&self, ports: &[u16]) -> Result<Backend, BackendError> {
            let urls = ports.iter().copied().map(url_at);
            Backend::sentinel(urls, RedisSentinel::NAME).connect().await
        }

        async fn demote(&self) {
            let (index, old) = (self.0.primary_index(), self.0.primary());
            // They refuse it until they have heard enough of the replica.
            let failover = ["SENTINEL", "FAILOVER", RedisSentinel::NAME];
            while matches!(self.0.sentinels[0].cli(&failover), Reply::Error(_)) {
                sleep(100 * MS).await;
            }
            let new = self.0.wait_for_failover(index);
            // A replica that is linked would pass the wake-ups of the new primary on.
            let unlinked = new.cli(&["ACL", "SETUSER", "replication", "off"]);
            assert_eq!(unlinked.text(), "OK");
            // The sentinels would do this only after ten seconds, and close all connections.
            let demoted = old.cli(&["REPLICAOF", "127.0.0.1", &new.port().to_string()]);
            assert!(demoted.text().starts_with("OK"), "{demoted:?}");
        }
    }

    deployment_cases!(Sentinels: addresses, failover);
}
