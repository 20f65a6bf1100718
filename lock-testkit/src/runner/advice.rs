//! The rule that each group of tests checks, and the usual cause of a failure.

use std::thread;

/// Prints the advice for a test if it is dropped during a panic.
pub(crate) struct OnFailure(Option<String>);

impl OnFailure {
    pub(crate) fn new(path: &str, is_record_store: bool) -> Self {
        Self(advice(path, is_record_store))
    }
}

impl Drop for OnFailure {
    fn drop(&mut self) {
        if let Some(advice) = self.0.as_ref().filter(|_| thread::panicking()) {
            eprintln!("{advice}");
        }
    }
}

/// A `RecordBackend` implements the rules of a lock, so its store can only break the contract or
/// mishandle connections. The test `contract` has the advice in its message.
fn advice(path: &str, is_record_store: bool) -> Option<String> {
    let (rule, cause) = rule_and_cause(path)?;
    let cause = match (is_record_store, record_cause(path)) {
        (true, Some(cause)) => cause,
        _ => cause,
    };
    Some(format!(
        "Rule: {rule}.\nUsual cause: {cause}.\nIf the failure above is a timeout, the machine may be \
         overloaded: run this test alone to find out."
    ))
}

/// The cause for a record store, unless it is the same as for any store.
fn record_cause(path: &str) -> Option<&'static str> {
    Some(match path.split_once("::")? {
        ("interruptions", name) if name.starts_with("a_delayed") => {
            "`write` reads the new version after the write, `read` fetches the text and the version \
             in two requests, or the client compares the version and then writes or deletes"
        }
        ("extended", name) if name.contains("wrong_clock") => {
            "`now` or `Stored::written` comes from the client's clock"
        }
        ("extended", name) if !name.starts_with("random") => return None,
        ("faults", _) => {
            "a connection is reused after its call was dropped, so the next call reads a part of the \
             old reply. If a test in `contract`, `interruptions` or `extended` fails too, fix that \
             first"
        }
        ("expiry" | "renewal" | "processes", _) => {
            "the record has an expiry, or its timestamp is too early. If a test in `contract`, \
             `interruptions` or `extended` fails too, fix that first"
        }
        (
            "interruptions" | "connections" | "distance" | "slowness" | "capacity" | "silence"
            | "outages" | "names" | "errors" | "cancellation",
            _,
        ) => return None,
        _ => {
            "the store breaks the contract of `RecordStore`. Fix the failed tests in `contract`, \
             `interruptions` and `extended` first, because they name the fault. If they pass, look \
             for a connection that is reused after its request was dropped, or for a stale read"
        }
    })
}

fn rule_and_cause(path: &str) -> Option<(&'static str, &'static str)> {
    Some(match path.split_once("::")? {
        ("extended", name) if name.starts_with("a_read") => (
            "a read returns the newest version",
            "a cache in the client, or a read from a replica",
        ),
        ("extended", name) if name.starts_with("a_list") => (
            "a list has all held locks of its prefix",
            "the prefix is compared with hashed names, or the list stops after one page",
        ),
        ("extended", name) if name.contains("cannot_replace") => (
            "a key never has the same version twice, even after a deletion or a restart",
            "the version is a counter that restarts. Use a hash of the text, or a random number",
        ),
        ("extended", name) if name.contains("wrong_clock") => (
            "entries begin and expire by the store's clock",
            "the client computes the expiry of an entry from its own wall clock",
        ),
        ("extended", _) => (
            "each request gets the response that the contract of `LockBackend` describes",
            "a case of that contract is missing. The last step of the printed sequence shows which",
        ),
        ("interruptions", name) if name.starts_with("a_lost") => (
            "an error says whether the request may have been applied",
            "a timeout or a closed connection after a write is reported as transient, or as a \
             rejection. Return `BackendError::unknown`",
        ),
        ("interruptions", name) if name.starts_with("a_failed") => (
            "a client sends no request after its call has failed",
            "the client library queues requests until it has reconnected. Turn that off, or \
             declare `Capabilities::resends`",
        ),
        ("exclusion" | "processes" | "interruptions" | "scale", _) => (
            "a lock never has two holders",
            "the check and the write are two steps",
        ),
        ("expiry", _) => (
            "an entry lasts for its ttl, and then expires",
            "the ttl is rounded down or set in a second step, or `RESOLUTION` is too small",
        ),
        ("guards", _) => (
            "a guard keeps its lock while it lives, and releases it when it ends",
            "a batch of renewals fails as a whole, or a connection is used on another runtime",
        ),
        ("ownership" | "release", _) => (
            "a release removes only the entry of its owner",
            "the deletion does not compare the whole owner in the same step",
        ),
        ("renewal" | "loss" | "past_loss", _) => (
            "a renewal extends only the live entry of its owner, and a loss is reported",
            "the renewal creates an entry, ignores the owner, or confuses `Absent` and `Taken`",
        ),
        ("fencing", _) => (
            "each grant has a greater fencing token",
            "the counter is deleted with the entry",
        ),
        ("waiting", _) => (
            "each waiter gets the lock after a release",
            "`subscribe` returns before the subscription is active, or a dead waiter stays queued",
        ),
        ("shared" | "counted", _) => (
            "a lock has at most as many holders as each of them allows",
            "the holders share one ttl, or expired entries still count",
        ),
        ("force" | "mending" | "each_holder", _) => (
            "an operator sees and removes exactly the chosen holders",
            "the forced release is not one step, or resets the fencing token",
        ),
        ("revoking", _) => (
            "a revoked entry gets another owner, and keeps its expiry",
            "the store deletes the entry, or reads its remaining time in an earlier step",
        ),
        ("hand_over", _) => (
            "a ticket moves a held lock exactly once",
            "the attempt ignores `from`, or takes a free lock with it",
        ),
        ("cancellation", _) => (
            "a call may be dropped at any await point",
            "a connection is reused after its request was dropped, so a call reads another's reply",
        ),
        ("faults" | "late_copies" | "lifecycle", _) => (
            "a request that is duplicated, dropped or late changes no other holder's entry",
            "a repeated attempt sets the ttl again, or a dropped call leaves its connection in use",
        ),
        ("names", _) => (
            "different keys never share an entry, and a key has up to 512 bytes of any text",
            "names are truncated, compared without case, or not escaped. Use `hashed_name`",
        ),
        ("errors", _) => (
            "a failure is never reported as a busy or free lock, and no owner is printed",
            "an error is mapped to `None` or to a rejection, or `Debug` prints stored data",
        ),
        ("connections", name) if name.contains("idle_connection_was_closed") => (
            "the client replaces a connection that the server has closed",
            "a pool hands out a closed connection. Check it before use, or retry a read once",
        ),
        ("outages", "a_lock_outlives_a_restart") => (
            "a store that declares `survives_restart` keeps each entry and its expiry in a restart",
            "the server loses its data: it keeps it in memory, or responds before it has saved a \
             write. Make the writes durable, or do not declare `Capabilities::survives_restart`",
        ),
        ("outages", "tokens_rise_across_a_restart") => (
            "each grant has a greater fencing token, also after a restart",
            "the server loses its data, and the counter begins again. Make the writes durable, or \
             start a missing counter from the clock",
        ),
        ("outages" | "connections" | "silence", _) => (
            "the client replaces a closed or silent connection, and knows what it has sent",
            "a request has no timeout, a connection returns to the pool after an error or a dropped \
             call, a failed connect is not `BackendError::transient`, or a failure after a write is \
             not `BackendError::unknown`",
        ),
        ("distance" | "slowness" | "capacity", _) => (
            "a slow store costs no lock",
            "the timeout of a request is below 10 s, or all calls wait for one connection",
        ),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cases::CASES;
    use crate::runner::table::{ROWS, is_group};

    #[test]
    fn each_case_has_advice() {
        let cases = ROWS.iter().map(|row| row.case);
        for case in cases.filter(|case| !is_group(case.promise, &["contract", "operations"])) {
            let path = case.path();
            assert!(advice(&path, true).is_some(), "{path}");
        }
    }

    #[test]
    fn advice_for_a_restart_names_the_loss_of_data() {
        for name in ["a_lock_outlives_a_restart", "tokens_rise_across_a_restart"] {
            let case = CASES.iter().find(|case| case.name == name).unwrap();
            for is_record_store in [false, true] {
                let advice = advice(&case.path(), is_record_store).unwrap();
                assert!(advice.contains("loses its data"), "{advice}");
            }
        }
    }
}
