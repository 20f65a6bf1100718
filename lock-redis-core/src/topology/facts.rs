//! What a server reports about itself in `INFO`. A server may hide any of it.

use std::fmt;
use std::time::Duration;

use crate::errors::failure::Failure;
use crate::reply::Reply;

/// The facts about one server. The default is a server that reports nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) is_replica: bool,
    pub(crate) eviction: Eviction,
    pub(crate) identity: Option<Identity>,
    pub(crate) uptime: Option<Duration>,
    pub(crate) lacks_append_only_file: bool,
    pub(crate) is_out_of_memory: bool,
    /// Whether the server has rejected the request for the facts.
    pub(crate) is_from_rejection: bool,
}

/// The IDs of a server. It displays as the identity in the marker: see `lua/marker.lua`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The random ID that the server has chosen at its start.
    pub(crate) run_id: String,
    /// The ID of its replication history. It also changes when the first replica connects.
    pub(crate) replid: String,
    /// The `replid` of its former primary, or zeros.
    pub(crate) replid2: String,
}

impl Identity {
    /// Whether there was neither a restart nor a promotion between the two.
    pub(crate) fn is_same_server(&self, other: &Self) -> bool {
        self.run_id == other.run_id && self.replid2 == other.replid2
    }

    pub(crate) fn is_promoted(&self) -> bool {
        self.replid2.bytes().any(|digit| digit != b'0')
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.run_id, self.replid2)
    }
}

/// What the server does to locks when it runs out of memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Eviction {
    Never,
    /// The server has a memory limit, and evicts locks under this policy.
    Policy(String),
    /// The user lacks the permission to read the policy.
    Denied,
    /// The server does not report its policy.
    #[default]
    Hidden,
}

impl Facts {
    /// Parses the reply to `INFO`, or the report of `lua/info.lua`. Returns `None` for other
    /// replies.
    pub(crate) fn from_reply(reply: &Reply) -> Option<Self> {
        match (reply, reply.after_word("info")) {
            // The first line of `INFO` is the heading of a section.
            (Reply::Text(info), _) if info.starts_with(b"#") => Some(Self::from_info(info)),
            (_, Some([Reply::Text(info), ..])) => Some(Self::from_info(info)),
            _ if reply.after_word("denied").is_some() => Some(Self::denied()),
            _ => reply.after_word("hidden").map(|_| Self::default()),
        }
    }

    /// The facts about a server that rejects the request for them with `failure`.
    pub(crate) fn from_rejection(failure: &Failure) -> Self {
        let facts = if failure.has_code("NOPERM") {
            Self::denied()
        } else {
            Self::default()
        };
        Self {
            is_from_rejection: true,
            ..facts
        }
    }

    fn denied() -> Self {
        Self {
            eviction: Eviction::Denied,
            ..Self::default()
        }
    }

    fn from_info(info: &[u8]) -> Self {
        let info = String::from_utf8_lossy(info);
        let field = |name: &str| {
            let mut lines = info.lines();
            lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        };
        let number = |name| field(name).and_then(|value| value.parse::<u64>().ok());
        let limit = number("maxmemory");
        // Other servers of the same service would also have a placeholder of one repeated digit.
        let is_random = |id: &&str| id.bytes().any(|digit| Some(digit) != id.bytes().next());
        Self {
            is_replica: matches!(field("role"), Some("slave" | "replica")),
            eviction: match (limit, field("maxmemory_policy")) {
                (Some(0), Some(_)) | (_, Some("noeviction")) => Eviction::Never,
                (Some(_), Some(policy)) => Eviction::Policy(policy.to_owned()),
                _ => Eviction::Hidden,
            },
            identity: field("run_id").filter(is_random).map(|run_id| Identity {
                run_id: run_id.to_owned(),
                replid: field("master_replid").unwrap_or("-").to_owned(),
                replid2: field("master_replid2").unwrap_or_default().to_owned(),
            }),
            uptime: number("uptime_in_seconds").map(Duration::from_secs),
            lacks_append_only_file: number("aof_enabled") == Some(0),
            is_out_of_memory: limit
                .is_some_and(|limit| limit > 0 && number("used_memory") >= Some(limit)),
            is_from_rejection: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_evicts_only_if_it_reports_a_limit_and_a_policy() {
        let evicts = Eviction::Policy("volatile-lru".to_owned());
        for (info, expected) in [
            ("maxmemory:9\r\nmaxmemory_policy:volatile-lru\r\n", evicts),
            (
                "maxmemory:0\nmaxmemory_policy:volatile-lru",
                Eviction::Never,
            ),
            ("maxmemory:9\nmaxmemory_policy:noeviction", Eviction::Never),
            ("maxmemory_policy:volatile-lru", Eviction::Hidden),
            ("maxmemory:9", Eviction::Hidden),
        ] {
            assert_eq!(
                Facts::from_info(info.as_bytes()).eviction,
                expected,
                "{info}"
            );
        }
    }

    #[test]
    fn a_placeholder_is_no_run_id() {
        let of = |id: &str| Facts::from_info(format!("run_id:{id}").as_bytes()).identity;
        assert_eq!(of("0f3a").unwrap().run_id, "0f3a");
        assert_eq!((of(""), of("0000")), (None, None));
    }
}
