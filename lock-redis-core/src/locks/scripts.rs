//! The Lua scripts. Each is one atomic step at the server.

use std::sync::LazyLock;

/// A script, and the digest by which a server that has run it before knows it.
pub(crate) struct Script {
    pub(crate) source: &'static str,
    pub(crate) sha1: String,
}

impl Script {
    fn new(source: &'static str) -> Self {
        Self {
            source,
            sha1: sha1_smol::Sha1::from(source).digest().to_string(),
        }
    }

    /// Whether `EVALSHA` or `EVAL` runs this script if it is followed by `name`.
    pub(crate) fn is(&self, name: &str) -> bool {
        name == self.sha1 || name == self.source
    }
}

macro_rules! script {
    // The most common case comes before the prelude: a script costs the server what it runs.
    ($(#[$doc:meta])* $name:ident, $($file:literal),+) => {
        $(#[$doc])*
        pub(crate) static $name: LazyLock<Script> = LazyLock::new(|| {
            Script::new(concat!($(include_str!(concat!("lua/", $file, ".lua")), "\n"),+))
        });
    };
}

script!(
    /// KEYS: lock, fencing counter, perhaps the wait queue. ARGV: owner, ttl (ms), how long the
    /// counter is kept (ms) or nothing, [`PUBLISH`] or nothing; then perhaps number of tokens,
    /// owner to take over from or empty, limit, waiter, its arrival, and how long it counts as
    /// alive (ms); then perhaps commands of which to check the permission.
    ACQUIRE, "take_free", "acquire_free", "prelude", "queue", "holders", "acquire"
);
script!(
    /// KEYS: locks, at most [`MAX_TOGETHER`], then their fencing counters, then perhaps their wait
    /// queues. ARGV: ttl (ms), how long the counters are kept (ms), owner of each lock.
    ACQUIRE_MANY, "no_queues", "take_free", "acquire_many"
);
script!(
    /// KEYS: locks, at most [`MAX_RENEWALS`], then perhaps their fencing counters. ARGV: how long a
    /// counter outlasts its lock (ms), or nothing without counters; the owner of each lock; then
    /// once for all locks or for each: ttl (ms), `1` to shorten too.
    RENEW, "prelude", "renew"
);
script!(
    /// KEYS: locks, at most [`MAX_TOGETHER`], then perhaps their wait queues. ARGV: for each lock
    /// owner and wake channel; then [`PUBLISH`] or nothing, perhaps a waiter that leaves the queue.
    RELEASE, "no_queues", "release_many", "release_held", "queue", "serve",
    "prelude", "holders", "release"
);
script!(
    /// KEYS: lock, fencing counter. ARGV: owner.
    SETTLE, "prelude", "settle"
);
script!(
    /// KEYS: lock, fencing counter.
    INSPECT, "prelude", "inspect"
);

script!(
    /// KEYS: lock, fencing counter. ARGV: wake channel, [`PUBLISH`] or nothing, how long the
    /// counter is kept (ms) or nothing, `unless data` or nothing.
    FORCE, "prelude", "force"
);

script!(
    /// KEYS: a helper key that never exists. No arguments.
    ROLE, "role"
);

script!(
    /// No keys, no arguments.
    EVICTION, "prelude", "eviction"
);

/// How many locks one call takes or releases. In a longer call, each lock would cost the server
/// little less. With several calls, the client handles one answer while the server runs the next.
pub(crate) const MAX_TOGETHER: usize = 24;

/// How many locks one call renews. The server runs nothing else meanwhile, for less than a
/// millisecond.
pub(crate) const MAX_RENEWALS: usize = 200;

/// The command that wakes waiters, except in a cluster.
pub(crate) const PUBLISH: &str = "PUBLISH";

/// The command that wakes waiters in a cluster. Its messages stay with the servers of the slot.
pub(crate) const SPUBLISH: &str = "SPUBLISH";
