//! What a server reports about itself in `INFO`. A server may hide any of it.

use crate::errors::failure::Failure;
use crate::reply::Reply;

/// The facts about one server. The default is a server that reports nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) is_replica: bool,
    pub(crate) eviction: Eviction,
    /// The random ID that the server has chosen at its start.
    pub(crate) run_id: Option<String>,
    pub(crate) lacks_append_only_file: bool,
    pub(crate) is_out_of_memory: bool,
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
            (_, Some([Reply::Text(info)])) => Some(Self::from_info(info)),
            _ if reply.after_word("denied").is_some() => Some(Self::denied()),
            _ => reply.after_word("hidden").map(|_| Self::default()),
        }
    }

    /// The facts about a server that rejects the request for them with `failure`.
    pub(crate) fn from_rejection(failure: &Failure) -> Self {
        if failure.has_code("NOPERM") {
            Self::denied()
        } else {
            Self::default()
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
            run_id: field("run_id").filter(is_random).map(str::to_owned),
            lacks_append_only_file: number("aof_enabled") == Some(0),
            is_out_of_memory: limit
                .is_some_and(|limit| limit > 0 && number("used_memory") >= Some(limit)),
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
        let of = |id: &str| Facts::from_info(format!("run_id:{id}").as_bytes()).run_id;
        assert_eq!(of("0f3a").as_deref(), Some("0f3a"));
        assert_eq!((of(""), of("0000")), (None, None));
    }
}
