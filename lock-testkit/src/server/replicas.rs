//! A primary and its replicas. Nothing watches them, so the test does the failover.

use super::options::RedisOptions;
use super::redis::{REPLICATION, RedisServer};

/// A primary and its replicas. The replicas start with all data of the primary.
///
/// The test can kill, pause and promote single servers, and disconnect the replicas from the
/// primary.
#[derive(Debug)]
pub struct RedisReplicas {
    /// The initial primary.
    pub primary: RedisServer,
    /// The initial replicas.
    pub replicas: Vec<RedisServer>,
}

impl RedisReplicas {
    /// Starts a Redis server with this number of replicas, and waits until they are linked.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    #[must_use]
    pub fn start(replicas: usize) -> Self {
        Self::with(&RedisOptions::new(), replicas)
    }

    /// Like [`start`](Self::start), with these options. Passwords are not supported, because
    /// replicas log in as a user of their own.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    #[must_use]
    pub fn with(options: &RedisOptions, replicas: usize) -> Self {
        // By default, the primary waits five seconds for more replicas.
        let options = options.clone().with_args(REPLICATION);
        let options = options.with_args(["--repl-diskless-sync-delay", "0"]);
        let primary = options.clone().start();
        let port = primary.port().to_string();
        let replicas: Vec<_> = (0..replicas)
            .map(|_| {
                let of = ["--replicaof", "127.0.0.1", &port];
                options.clone().with_args(of).start()
            })
            .collect();
        let pair = Self { primary, replicas };
        pair.wait_until_linked();
        pair
    }

    /// Waits until every replica has the data of the primary.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    pub fn wait_until_linked(&self) {
        super::eventually("the replicas are linked", || {
            self.primary.replicas() == self.replicas.len()
                && self.replicas.iter().all(RedisServer::is_linked)
        });
    }

    /// Disconnects the replicas. They keep their data and get no updates.
    ///
    /// # Panics
    ///
    /// If the primary does not respond.
    pub fn pause_replication(&self) {
        self.primary.disconnect_replicas();
    }

    /// Connects the replicas again, and waits until they are linked.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    pub fn resume_replication(&self) {
        self.primary.allow_replicas();
        self.wait_until_linked();
    }

    /// Makes replica `index` a primary that accepts writes. If the old primary runs, it remains one
    /// too.
    ///
    /// # Panics
    ///
    /// If there is no such replica, or if it does not respond.
    pub fn promote(&self, index: usize) -> &RedisServer {
        let replica = &self.replicas[index];
        replica.cli(&["REPLICAOF", "NO", "ONE"]);
        replica
    }
}
