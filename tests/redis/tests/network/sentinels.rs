//! The deployment cases that need several addresses for one primary, which only Sentinel has.

use lock_testkit::deployment;

use crate::support::fixture::url_at;
use crate::support::*;

/// With `STAYS_WRITABLE`, no error tells a client that its server was demoted.
struct Sentinels<const STAYS_WRITABLE: bool>(RedisSentinel);

impl<const STAYS_WRITABLE: bool> deployment::Deployment for Sentinels<STAYS_WRITABLE> {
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
        // They reject it until they have heard enough of the replica.
        let failover = ["SENTINEL", "FAILOVER", RedisSentinel::NAME];
        while matches!(self.0.sentinels[0].cli(&failover), Reply::Error(_)) {
            sleep(100 * MS).await;
        }
        let new = self.0.wait_for_failover(index);
        // A replica that is linked would pass the wake-ups of the new primary on.
        let unlinked = new.cli(&["ACL", "SETUSER", "replication", "off"]);
        assert_eq!(unlinked.text(), "OK");
        if STAYS_WRITABLE {
            old.cli(&["CONFIG", "SET", "replica-read-only", "no"]);
            // Clients poll the sentinels. The guide gives them a second after most have switched.
            let ask = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", RedisSentinel::NAME];
            let knows = |it: &RedisServer| it.cli(&ask).array()[1].text() == new.port().to_string();
            while !self.0.sentinels.iter().all(knows) {
                sleep(100 * MS).await;
            }
            sleep(3 * SECOND).await;
        }
        // The sentinels would do this only after ten seconds, and close all connections.
        let demoted = old.cli(&["REPLICAOF", "127.0.0.1", &new.port().to_string()]);
        assert!(demoted.text().starts_with("OK"), "{demoted:?}");
    }
}

lock_testkit::backend_tests!(deployment = Sentinels<false>, only addresses, failover);

mod stays_writable {
    lock_testkit::backend_tests!(deployment = super::Sentinels<true>, only demotion);
}
