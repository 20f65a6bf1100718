//! Counting the sentinels' votes for the primary.

use crate::connect::endpoint::Address;
use crate::errors::failure::Failure;

/// The last response of each sentinel.
///
/// A sentinel that fails keeps its vote until another one changes its response. So only a failover
/// moves the client. An outdated sentinel cannot win just because the up-to-date ones have failed.
pub(super) struct Votes {
    sentinels: Vec<Sentinel>,
    /// How many times a sentinel has reported a different server than before.
    changes: u64,
    /// Incremented on each [recovery](Self::record_recovery).
    period: u64,
    last_failure: Option<Failure>,
}

#[derive(Clone, Default)]
struct Sentinel {
    last_query: Query,
    /// The address that it last reported, and the value of `changes` at that time.
    named: Option<(Address, u64)>,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Query {
    #[default]
    Pending,
    Answered,
    Failed,
}

impl Votes {
    pub(super) fn new(sentinels: usize) -> Self {
        Self {
            sentinels: vec![Sentinel::default(); sentinels],
            changes: 0,
            period: 0,
            last_failure: None,
        }
    }

    pub(super) const fn period(&self) -> u64 {
        self.period
    }

    pub(super) fn record_answer(&mut self, sentinel: usize, primary: Address) {
        let Some(sentinel) = self.sentinels.get_mut(sentinel) else {
            return;
        };
        // A first response does not indicate a failover: an outdated sentinel may have started
        // late.
        if sentinel
            .named
            .as_ref()
            .is_some_and(|(before, _)| *before != primary)
        {
            self.changes = self.changes.wrapping_add(1);
        }
        sentinel.named = Some((primary, self.changes));
        sentinel.last_query = Query::Answered;
    }

    /// Records that a sentinel responds again after a failure. The network may have recovered, so
    /// the earlier failures of the other sentinels are discarded.
    pub(super) fn record_recovery(&mut self) {
        for sentinel in &mut self.sentinels {
            if sentinel.last_query == Query::Failed {
                sentinel.last_query = Query::Pending;
            }
        }
        self.period = self.period.wrapping_add(1);
    }

    /// Records the failure of a query that was sent in `period`.
    pub(super) fn record_failure(&mut self, sentinel: usize, period: u64, failure: Failure) {
        self.last_failure = Some(failure);
        if period == self.period {
            self.set_last_query(sentinel, Query::Failed);
        } else {
            self.expect_answer(sentinel);
        }
    }

    /// Makes the vote of `sentinel` count as pending.
    pub(super) fn expect_answer(&mut self, sentinel: usize) {
        self.set_last_query(sentinel, Query::Pending);
    }

    fn set_last_query(&mut self, sentinel: usize, query: Query) {
        if let Some(sentinel) = self.sentinels.get_mut(sentinel) {
            sentinel.last_query = query;
        }
    }

    pub(super) fn have_all_failed(&self) -> bool {
        self.count(Query::Failed) == self.sentinels.len()
    }

    pub(super) fn last_failure(&self) -> Option<Failure> {
        self.last_failure.clone()
    }

    /// The servers with the most votes so far, in the order of their addresses.
    pub(super) fn leading(&self) -> Vec<Address> {
        let counts = self.counts();
        let most = counts.iter().map(|(_, count)| *count).max();
        let leading = counts.into_iter().filter(|(_, count)| Some(*count) == most);
        leading.map(|(address, _)| address).collect()
    }

    /// Like [`leading`](Self::leading), but returns `None` if there is no vote, or if the pending
    /// responses can change the result.
    pub(super) fn leaders(&self) -> Option<Vec<Address>> {
        let mut ranking = Vec::from_iter(self.counts().into_iter().map(|(_, count)| count));
        ranking.sort_unstable();
        let most = ranking.pop()?;
        let second = ranking.pop().unwrap_or_default();
        let expected = self.count(Query::Pending);
        (expected == 0 || most > second.saturating_add(expected)).then(|| self.leading())
    }

    fn count(&self, query: Query) -> usize {
        let sentinels = self.sentinels.iter();
        sentinels.filter(|one| one.last_query == query).count()
    }

    /// The number of votes for each server, in the order of their addresses.
    fn counts(&self) -> Vec<(Address, usize)> {
        let mut votes = Vec::from_iter(self.sentinels.iter().filter_map(|sentinel| {
            let (address, changes) = sentinel.named.as_ref()?;
            let is_valid = match sentinel.last_query {
                Query::Pending => false,
                Query::Answered => true,
                Query::Failed => *changes == self.changes,
            };
            is_valid.then(|| address.clone())
        }));
        votes.sort_unstable();
        let servers = votes.chunk_by(Address::eq);
        let counts = servers.filter_map(|same| Some((same.first()?.clone(), same.len())));
        counts.collect()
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
