//! Counting the sentinels' votes for the primary.

use std::collections::BTreeMap;

use crate::connect::endpoint::Address;
use crate::errors::failure::Failure;

/// The last response of each sentinel.
///
/// A sentinel that fails keeps its vote until another one changes its response. So only a failover
/// moves the client. An outdated sentinel cannot win just because the up-to-date ones have failed.
pub(super) struct Votes {
    sentinels: usize,
    /// Keyed by the index of the sentinel. `None` if the query failed. A sentinel whose response is
    /// still pending has no item.
    answers: BTreeMap<usize, Option<Address>>,
    /// The address that each sentinel last reported, and the value of `changes` at that time.
    named: BTreeMap<usize, (Address, u64)>,
    /// How many times a sentinel has reported a different server than before.
    changes: u64,
    /// Incremented on each [recovery](Self::record_recovery).
    period: u64,
    last_failure: Option<Failure>,
}

impl Votes {
    pub(super) const fn new(sentinels: usize) -> Self {
        Self {
            sentinels,
            answers: BTreeMap::new(),
            named: BTreeMap::new(),
            changes: 0,
            period: 0,
            last_failure: None,
        }
    }

    pub(super) const fn period(&self) -> u64 {
        self.period
    }

    pub(super) fn record_answer(&mut self, sentinel: usize, primary: Address) {
        // A first response does not indicate a failover: an outdated sentinel may have started
        // late.
        let before = self.named.get(&sentinel);
        if before.is_some_and(|(before, _)| *before != primary) {
            self.changes = self.changes.wrapping_add(1);
        }
        self.named.insert(sentinel, (primary.clone(), self.changes));
        self.answers.insert(sentinel, Some(primary));
    }

    /// Records that a sentinel responds again after a failure. The network may have recovered, so
    /// the earlier failures of the other sentinels are discarded.
    pub(super) fn record_recovery(&mut self) {
        self.answers.retain(|_, answer| answer.is_some());
        self.period = self.period.wrapping_add(1);
    }

    /// Records the failure of a query that was sent in `period`.
    pub(super) fn record_failure(&mut self, sentinel: usize, period: u64, failure: Failure) {
        self.last_failure = Some(failure);
        if period == self.period {
            self.answers.insert(sentinel, None);
        } else {
            self.expect_answer(sentinel);
        }
    }

    /// Removes the last response of `sentinel`, so that its vote counts as pending.
    pub(super) fn expect_answer(&mut self, sentinel: usize) {
        self.answers.remove(&sentinel);
    }

    pub(super) fn have_all_failed(&self) -> bool {
        self.answers.len() == self.sentinels && self.answers.values().all(Option::is_none)
    }

    pub(super) fn last_failure(&self) -> Option<Failure> {
        self.last_failure.clone()
    }

    /// The servers with the most votes so far, in the order of their addresses.
    pub(super) fn leading(&self) -> Vec<Address> {
        let mut counts = self.counts();
        let most = counts.values().max().copied();
        counts.retain(|_, count| Some(*count) == most);
        counts.into_keys().cloned().collect()
    }

    /// Like [`leading`](Self::leading), but returns `None` if there is no vote, or if the pending
    /// responses can change the result.
    pub(super) fn leaders(&self) -> Option<Vec<Address>> {
        let mut ranking: Vec<_> = self.counts().into_values().collect();
        ranking.sort_unstable();
        let (most, second) = (ranking.pop()?, ranking.pop().unwrap_or_default());
        let expected = self.sentinels.saturating_sub(self.answers.len());
        (expected == 0 || most > second.saturating_add(expected)).then(|| self.leading())
    }

    /// The number of votes for each server.
    fn counts(&self) -> BTreeMap<&Address, usize> {
        let mut counts = BTreeMap::<_, usize>::new();
        let votes = self.answers.iter().filter_map(|(sentinel, answer)| {
            let (address, changes) = self.named.get(sentinel)?;
            (answer.is_some() || *changes == self.changes).then_some(address)
        });
        for address in votes {
            let count = counts.entry(address).or_default();
            *count = count.saturating_add(1);
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::sentinel::query::no_answer;

    #[test]
    fn the_leaders_are_known_when_no_missing_answer_can_change_them() {
        let server = |letter: char| Address::Tcp(letter.to_string(), 1);
        // A letter is a server, `-` is a failure, and `?` is a pending response.
        for (answers, expected) in [
            ("a", Some("a")),
            ("a??", None),
            ("a-?", None),
            ("ab?", None),
            ("---", None),
            ("a--", Some("a")),
            ("bb?", Some("b")),
            ("abb", Some("b")),
            ("ba-", Some("ab")),
            ("aab?-", None),
            ("aa?--", Some("a")),
        ] {
            let mut votes = Votes::new(answers.len());
            for (index, answer) in answers.char_indices() {
                match answer {
                    '?' => {}
                    '-' => votes.record_failure(index, 0, no_answer()),
                    letter => votes.record_answer(index, server(letter)),
                }
            }
            let expected = expected.map(|leaders| leaders.chars().map(server).collect());
            assert_eq!(votes.leaders(), expected, "{answers}");
        }
    }
}
