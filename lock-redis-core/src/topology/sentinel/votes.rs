//! Counting which server the sentinels name as the primary.

use std::collections::BTreeMap;

use crate::connect::endpoint::Address;

/// The last answer of each sentinel.
pub(super) struct Votes {
    sentinels: usize,
    /// By the index of the sentinel. `None` if asking it has failed.
    answers: BTreeMap<usize, Option<Address>>,
}

impl Votes {
    pub(super) const fn new(sentinels: usize) -> Self {
        Self {
            sentinels,
            answers: BTreeMap::new(),
        }
    }

    pub(super) fn set(&mut self, sentinel: usize, answer: Option<Address>) {
        self.answers.insert(sentinel, answer);
    }

    /// The server that more than half of all sentinels name.
    pub(super) fn majority(&self) -> Option<&Address> {
        let named = || self.answers.values().flatten();
        named()
            .find(|address| named().filter(|other| other == address).count() > self.sentinels / 2)
    }

    /// The servers with the most votes, in the order of their addresses. `None` if there is no
    /// vote, or if the first answers of the other sentinels can change the result.
    pub(super) fn leaders(&self) -> Option<Vec<Address>> {
        let mut counts = BTreeMap::<_, usize>::new();
        for address in self.answers.values().flatten() {
            let count = counts.entry(address).or_default();
            *count = count.saturating_add(1);
        }
        let mut ranking: Vec<_> = counts.values().copied().collect();
        ranking.sort_unstable();
        let (most, second) = (ranking.pop()?, ranking.pop().unwrap_or_default());
        let pending = self.sentinels.saturating_sub(self.answers.len());
        if pending > 0 && most <= second.saturating_add(pending) {
            return None;
        }
        counts.retain(|_, count| *count == most);
        Some(counts.into_keys().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leaders_are_known_when_no_missing_answer_can_change_them() {
        let server = |letter: char| Address::Tcp(letter.to_string(), 1);
        // A letter is a server, `-` is a failure, and `?` is an answer that is missing.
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
            for (index, answer) in answers.char_indices().filter(|(_, it)| *it != '?') {
                votes.set(index, (answer != '-').then(|| server(answer)));
            }
            let expected = expected.map(|leaders| leaders.chars().map(server).collect());
            assert_eq!(votes.leaders(), expected, "{answers}");
        }
    }
}
