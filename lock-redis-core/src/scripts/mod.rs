//! The Lua scripts. The server runs each one atomically.
//!
//! A script is joined from parts in `lua/`, and a part can use the variables of the parts before
//! it. Each part begins with a header. `Reads` lists the variables of earlier parts that it uses.
//! `Sets` lists the variables of earlier parts that it assigns, and the variables that it defines
//! for later parts. A test checks both lists.

pub(crate) mod arguments;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

#[cfg(test)]
pub(crate) use tests::name_of;

/// The first line of each script. On Dragonfly, it replaces the server's `default_lua_flags` with
/// none, so that `disable-atomicity` does not apply. For other servers it is a comment.
const DRAGONFLY_FLAGS: &str = "--!df flags=";

/// A script, and the digest by which a server finds it in its script cache.
pub(crate) struct Script {
    pub(crate) source: String,
    pub(crate) sha1: String,
}

impl Script {
    /// Joins `parts`, without the lines that are only comments.
    fn new(parts: &[&str]) -> Self {
        let lines = parts.iter().flat_map(|part| part.lines());
        let code = lines.filter(|line| !line.is_empty() && !line.trim_start().starts_with("--"));
        let code = std::iter::once(DRAGONFLY_FLAGS).chain(code);
        let source: String = code.flat_map(|line| [line, "\n"]).collect();
        let sha1 = sha1_smol::Sha1::from(&source).digest().to_string();
        Self { source, sha1 }
    }
}

macro_rules! scripts {
    ($($(#[$doc:meta])* $name:ident: $($file:literal),+;)+) => {
        $(
            $(#[$doc])*
            pub(crate) static $name: LazyLock<Script> =
                LazyLock::new(|| Script::new(&[$(part!($file)),+]));
        )+

        /// Each script, with its name and its parts.
        #[cfg(test)]
        pub(crate) static ALL: &[(&str, &LazyLock<Script>, &[tests::Part])] =
            &[$((stringify!($name), &$name, &[$(($file, part!($file))),+])),+];
    };
}

macro_rules! part {
    ($file:literal) => {
        include_str!(concat!("../lua/", $file, ".lua"))
    };
}

// The most common case comes before the prelude, because only the code that runs costs server time.
scripts! {
    /// KEYS and ARGV: see `lua/acquire_arguments.lua`.
    ACQUIRE: "constants", "acquire_arguments", "take_free", "acquire_free", "keep_queue",
    "enqueue", "acquire_busy", "prelude", "counter", "busy", "queue", "holders", "rights",
    "acquire";

    /// KEYS: locks, at most [`MAX_TOGETHER`], then their fencing counters, then optionally their
    /// wait queues.
    ///
    /// ARGV: ttl (ms), how long the counters are kept (ms), owner of each lock.
    ACQUIRE_MANY: "try_on_keys", "take_free", "acquire_many";

    /// KEYS: locks, at most [`MAX_RENEWALS`], then optionally their fencing counters.
    ///
    /// ARGV: how long a counter outlives its lock (ms), or empty without counters; the owner of
    /// each lock; then, once for all locks or for each: ttl (ms), and `1` to allow shortening.
    RENEW: "constants", "prelude", "renew";

    /// At most [`MAX_TOGETHER`] locks. KEYS and ARGV: see `lua/release_arguments.lua`.
    RELEASE: "constants", "release_arguments", "try_on_keys", "release_many", "release_held",
    "keep_queue", "queue", "parked", "serve", "prelude", "holders", "release";

    /// KEYS and ARGV: see `lua/reclaim.lua`.
    RECLAIM: "constants", "prelude", "counter", "holders", "reclaim";

    /// KEYS: lock, fencing counter. ARGV: owner.
    SETTLE: "constants", "prelude", "settle";

    /// KEYS: locks, at most [`MAX_TOGETHER`], then their fencing counters.
    INSPECT: "constants", "prelude", "counter", "busy", "read_each", "inspect";

    /// KEYS: lock, fencing counter. ARGV: wake channel, a [`Publish`], how long the
    /// counter is kept (ms) or nothing.
    FORCE: "constants", "prelude", "counter", "busy", "data", "force";

    /// As `FORCE`, with four more arguments, each of which may be empty: `unless data`, a colon and
    /// a label, a token, `revoke`.
    FORCE_IF: "constants", "prelude", "counter", "busy", "data", "each_holder", "revoke",
    "force_if";

    /// KEYS: as for `INSPECT`, then optionally the wait queues. ARGV: `clock` or nothing, and the
    /// number of locks if there are several.
    DETAILS: "constants", "prelude", "counter", "busy", "each_holder", "read_each", "details";

    /// KEYS: a helper key that never exists. No arguments.
    ROLE: "info", "role";

    /// KEYS: optionally a lock, which only leads the script to that lock's server. No arguments.
    FACTS: "info", "facts";

    /// KEYS and ARGV: see `lua/marker.lua`.
    MARKER: "info", "marker";
}

/// How many locks one call acquires, releases or reads. A larger batch would barely reduce the
/// server's cost per lock. With several calls, the client handles one reply while the server runs
/// the next.
pub(crate) const MAX_TOGETHER: usize = 24;

/// How many locks one call renews. The call blocks the server for less than a millisecond.
pub(crate) const MAX_RENEWALS: usize = 200;

/// The argument with which a renewal may shorten an entry.
pub(crate) const SHORTENS: &str = "1";

/// How a release wakes waiters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Publish {
    /// It does not: waiters poll.
    Off,
    Plain,
    /// In a cluster. The message reaches only the servers of the slot.
    Sharded,
}

impl Publish {
    pub(crate) const fn command(self) -> Option<&'static str> {
        match self {
            Self::Off => None,
            Self::Plain => Some("PUBLISH"),
            Self::Sharded => Some("SPUBLISH"),
        }
    }

    /// The command as the argument of a script, which is empty if there is none.
    pub(crate) fn argument(self) -> &'static str {
        self.command().unwrap_or_default()
    }
}
