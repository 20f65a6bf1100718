//! A primary and a replica, watched by three sentinels.

use std::time::Duration;

use super::control::Reply;
use super::options::{RedisOptions, Role};
use super::redis::RedisServer;
use super::replicas::RedisReplicas;

/// A primary and a replica, and three sentinels. Two of them must agree that the primary is down.
#[derive(Debug)]
pub struct RedisSentinel {
    /// The sentinels.
    pub sentinels: Vec<RedisServer>,
    /// The watched servers. Which one is the primary changes: see [`primary`](Self::primary).
    pub servers: Vec<RedisServer>,
}

impl RedisSentinel {
    /// The name of the primary for the sentinels.
    pub const NAME: &str = "fencelock";

    /// How long the primary must be silent until a sentinel considers it down.
    pub const DOWN_AFTER: Duration = Duration::from_millis(1500);

    /// Starts a primary with one replica, and three sentinels that know each other and both
    /// servers.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    #[must_use]
    pub fn start() -> Self {
        Self::with(&RedisOptions::new())
    }

    /// Like [`start`](Self::start), with these options. Passwords are not supported. With TLS, the
    /// sentinels use it too.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    #[must_use]
    pub fn with(options: &RedisOptions) -> Self {
        Self::assemble(options, None)
    }

    /// Like [`start`](Self::start), with sentinels that require this password.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    #[must_use]
    pub fn start_with_password(password: &str) -> Self {
        Self::assemble(&RedisOptions::new(), Some(password))
    }

    fn assemble(options: &RedisOptions, password: Option<&str>) -> Self {
        let RedisReplicas { primary, replicas } = RedisReplicas::with(options, 1);
        let (name, port) = (Self::NAME, primary.port());
        let down_after = Self::DOWN_AFTER.as_millis();
        // `failover-timeout` also limits how soon a replica of the wrong primary is corrected.
        let configuration = format!(
            "sentinel monitor {name} 127.0.0.1 {port} 2\n\
             sentinel down-after-milliseconds {name} {down_after}\n\
             sentinel failover-timeout {name} 10000\n\
             sentinel parallel-syncs {name} 1\n"
        );
        let sentinel_options = RedisOptions::new().with_program(options.program);
        #[cfg(feature = "tls")]
        let sentinel_options = match &options.identity {
            Some(identity) => sentinel_options.with_tls(identity.clone()),
            None => sentinel_options,
        };
        let (sentinel_options, configuration) = match password {
            // Also for connections between the sentinels.
            Some(password) => (
                sentinel_options.with_password(password),
                format!(
                    "{configuration}requirepass {password}\nsentinel sentinel-pass {password}\n"
                ),
            ),
            None => (sentinel_options, configuration),
        };
        let sentinel_options = sentinel_options.with_role(Role::Sentinel(configuration));
        let sentinels: Vec<_> = (0..3).map(|_| sentinel_options.clone().start()).collect();
        let sentinel = Self {
            sentinels,
            servers: std::iter::once(primary).chain(replicas).collect(),
        };
        super::eventually("the sentinels know each other and the replica", || {
            sentinel.sentinels.iter().all(|one| sentinel.knows_all(one))
        });
        sentinel
    }

    /// The URLs of the sentinels.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.sentinels.iter().map(RedisServer::url).collect()
    }

    /// The server that the sentinels consider the primary. It may be down, or may not know its role
    /// yet.
    ///
    /// # Panics
    ///
    /// If no sentinel responds.
    #[must_use]
    pub fn primary(&self) -> &RedisServer {
        &self.servers[self.primary_index()]
    }

    /// The index of the primary in [`servers`](Self::servers).
    ///
    /// # Panics
    ///
    /// As [`primary`](Self::primary).
    #[must_use]
    pub fn primary_index(&self) -> usize {
        let up = self.sentinels.iter().find(|sentinel| sentinel.is_started());
        let up = up.expect("a sentinel that was not stopped");
        let address = up.cli(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Self::NAME]);
        let port = address.array()[1].text();
        let is_it = |server: &RedisServer| server.port().to_string() == port;
        let index = self.servers.iter().position(is_it);
        index.unwrap_or_else(|| panic!("the sentinels name an unknown server: {address:?}"))
    }

    /// Kills the primary, and returns its index. The sentinels promote another server within a few
    /// seconds: see [`wait_for_failover`](Self::wait_for_failover).
    ///
    /// # Panics
    ///
    /// If no sentinel responds.
    pub fn kill_primary(&mut self) -> usize {
        let index = self.primary_index();
        self.servers[index].stop();
        index
    }

    /// Waits until the sentinels name a primary other than the server at `index`, and it accepts
    /// writes.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    pub fn wait_for_failover(&self, index: usize) -> &RedisServer {
        super::eventually("another server is the primary", || {
            let now = self.primary_index();
            let role = || self.servers[now].info("replication", "role");
            now != index && role().as_deref() == Some("master")
        });
        self.primary()
    }

    /// Disconnects the replica. It keeps its data and gets no updates. It can still be promoted for
    /// a few seconds.
    ///
    /// # Panics
    ///
    /// If the primary does not respond.
    pub fn pause_replication(&self) {
        self.primary().disconnect_replicas();
    }

    fn knows_all(&self, sentinel: &RedisServer) -> bool {
        let asked =
            |what: &str| sentinel.ask(&[b"SENTINEL", what.as_bytes(), Self::NAME.as_bytes()]);
        let others = asked("SENTINELS").is_ok_and(
            |reply| matches!(reply, Reply::Array(others) if others.len() + 1 == self.sentinels.len()),
        );
        let replicas = asked("REPLICAS").is_ok_and(
            |reply| matches!(reply, Reply::Array(replicas) if replicas.len() + 1 == self.servers.len()),
        );
        let quorum = asked("CKQUORUM").is_ok_and(|reply| matches!(reply, Reply::Status(_)));
        others && replicas && quorum
    }
}
