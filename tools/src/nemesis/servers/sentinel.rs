//! Redis behind Sentinel, in situations with two servers that both accept writes.
//!
//! A client may use the wrong server for a moment. So the wrong server stays a primary forever
//! here, and clients get much time to leave it.

use std::time::Duration;

use fencelock::{Locks, Moment};
use lock_testkit::History;
use lock_testkit::server::{RedisSentinel, RedisServer, Reply};
use tokio::time::sleep;

use crate::nemesis::links::Links;
use crate::nemesis::options::Client;
use crate::{Result, connect};

/// How long a client may use another primary than the one that most sentinels name.
const TIME_TO_FOLLOW: Duration = Duration::from_secs(20);

/// How long the sentinels may reject a failover, and a client may wait for a free lock.
const PATIENCE: Duration = Duration::from_secs(60);

/// The interval for polling a server.
const PAUSE: Duration = Duration::from_millis(100);

/// The added latency of the sentinels that must not respond first.
const DELAY: Duration = Duration::from_millis(20);

/// A second name of a primary, about which the sentinels disagree.
const DISPUTED: &str = "disputed";

pub(in crate::nemesis) struct Sentinels {
    deployment: RedisSentinel,
    client: Client,
}

impl Sentinels {
    pub(super) fn start(client: Client) -> Self {
        let deployment = RedisSentinel::start();
        for sentinel in &deployment.sentinels {
            // A busy machine must neither cause a failover nor make the sentinels reject one.
            let name = RedisSentinel::NAME;
            sentinel.cli(&["SENTINEL", "SET", name, "down-after-milliseconds", "600000"]);
            sentinel.cli(&["SENTINEL", "DEBUG", "tilt-period", "1"]);
        }
        Self { deployment, client }
    }

    pub(super) fn urls(&self, number: usize) -> Vec<String> {
        self.urls_of(RedisSentinel::NAME, number)
    }

    fn urls_of(&self, primary: &str, number: usize) -> Vec<String> {
        let address = |sentinel: &RedisServer| format!("127.0.0.1:{}", sentinel.port());
        let addresses: Vec<_> = self.deployment.sentinels.iter().map(address).collect();
        let (library, addresses) = (self.client.scheme_prefix(number), addresses.join(","));
        vec![format!("{library}redis-sentinel://{addresses}/{primary}")]
    }

    pub(super) async fn fail_over(&self, prefix: &str, history: &History) -> Result<()> {
        self.order_failover(prefix, history).await?;
        self.outdate_one_sentinel(prefix, history).await
    }

    /// One client connects before `SENTINEL FAILOVER`, and one after it.
    async fn order_failover(&self, prefix: &str, history: &History) -> Result<()> {
        let before = connect(&self.urls(0)).await?.locks().with_prefix(prefix);
        let old = self.deployment.primary_index();
        let stay_primary = ["ACL", "SETUSER", "default", "-slaveof", "-replicaof"];
        self.deployment.primary().cli(&stay_primary);
        let (start, sentinels) = (Moment::now(), &self.deployment.sentinels);
        let order = |it: &RedisServer| it.cli(&["SENTINEL", "FAILOVER", RedisSentinel::NAME]);
        while let Some(Reply::Error(error)) = sentinels.first().map(order) {
            if start.elapsed() > PATIENCE {
                return Err(format!("the sentinels rejected a failover: {error}").into());
            }
            sleep(PAUSE).await;
        }
        let new = self.deployment.wait_for_failover(old).port().to_string();
        let names_new = |sentinel: &RedisServer| {
            let named = sentinel.cli(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", RedisSentinel::NAME]);
            named.array().iter().any(|part| part.text() == new)
        };
        while !sentinels.iter().all(names_new) {
            if start.elapsed() > PATIENCE.saturating_mul(2) {
                return Err("the sentinels do not agree on the new primary".into());
            }
            sleep(PAUSE).await;
        }
        let after = connect(&self.urls(2)).await?.locks().with_prefix(prefix);
        compete("failover", [after, before], history).await
    }

    /// One sentinel names another server than the others. It is the nearest one for one client, and
    /// the farthest for the other.
    async fn outdate_one_sentinel(&self, prefix: &str, history: &History) -> Result<()> {
        // Sentinels that watch unrelated servers do not correct each other.
        let (old, new) = (RedisServer::start(), RedisServer::start());
        for (sentinel, server) in self.deployment.sentinels.iter().zip([&old, &new, &new]) {
            let port = server.port().to_string();
            sentinel.cli(&["SENTINEL", "MONITOR", DISPUTED, "127.0.0.1", &port, "2"]);
        }
        let informed = Links::start(&self.urls_of(DISPUTED, 0))?;
        let misled = Links::start(&self.urls_of(DISPUTED, 2))?;
        let far = informed.proxies(None).take(1);
        let far = far.chain(misled.proxies(None).skip(1));
        far.for_each(|proxy| proxy.set_delay(DELAY));
        let clients = [connect(&informed.urls).await?, connect(&misled.urls).await?];
        let clients = clients.map(|store| store.locks().with_prefix(prefix));
        compete("outdated-sentinel", clients, history).await
    }
}

/// The first client takes the lock `name`. The second one tries it when it sees the holder, or has
/// had the time to find the right server.
async fn compete(name: &str, [first, second]: [Locks; 2], history: &History) -> Result<()> {
    let ttl = TIME_TO_FOLLOW.saturating_add(PATIENCE);
    let attempt = history.attempt(name, "first");
    let lock = first.lock(name).with_ttl(ttl).with_wait(PATIENCE);
    let guard = lock.acquire().await?;
    let hold = attempt.granted(&guard);
    let (start, lock) = (Moment::now(), second.lock(name));
    while start.elapsed() < TIME_TO_FOLLOW && !matches!(lock.status().await, Ok(Some(_))) {
        sleep(PAUSE).await;
    }
    let attempt = history.attempt(name, "second");
    if let Ok(guard) = lock.try_acquire().await {
        attempt.granted(&guard).released();
    }
    hold.released();
    drop(guard.release().await);
    Ok(())
}
