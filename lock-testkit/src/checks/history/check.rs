//! Finds contradictions in a history of holds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt;

use super::{Hold, LimitedHold};

/// Holds that contradict each other.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Violation {
    /// Two holds of one key overlap, and at least one of them is exclusive.
    Overlap {
        /// The hold that was granted first.
        earlier: Hold,
        /// The hold that was granted meanwhile.
        later: Hold,
    },
    /// More holds of one key overlap than one of them tolerates. None of them is exclusive.
    TooManyHolders {
        /// The smallest limit of these holds.
        at_most: u32,
        /// The holds, in the order of their grants.
        holds: Vec<Hold>,
    },
    /// The later hold of a key has the smaller fencing token. A resource would reject the later
    /// holder and admit the earlier one.
    TokenFell {
        /// The earlier hold.
        earlier: Hold,
        /// The later hold.
        later: Hold,
    },
    /// Two grants of a key have the same fencing token, and at least one of them is exclusive.
    DuplicateToken {
        /// The first grant.
        earlier: Hold,
        /// The second grant.
        later: Hold,
    },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, earlier, later) = match self {
            Self::Overlap { earlier, later } => ("two holds overlap", earlier, later),
            Self::TooManyHolders { at_most, holds } => {
                let holds: Vec<_> = holds.iter().map(ToString::to_string).collect();
                let holds = holds.join("; ");
                return write!(f, "more than {at_most} holds overlap: {holds}");
            }
            Self::TokenFell { earlier, later } => ("a fencing token decreased", earlier, later),
            Self::DuplicateToken { earlier, later } => {
                ("a fencing token was given twice", earlier, later)
            }
        };
        write!(f, "{what}: {earlier}; {later}")
    }
}

/// Returns at most three violations per hold, each with the earlier hold that contradicts it most.
pub(super) fn check(mut holds: Vec<LimitedHold>) -> Vec<Violation> {
    holds.sort_by_key(|held| held.hold.granted);
    let mut keys = BTreeMap::<&str, Vec<&LimitedHold>>::new();
    for held in &holds {
        keys.entry(&held.hold.key).or_default().push(held);
    }
    let mut found = Vec::new();
    for holds in keys.values() {
        overlaps(holds, &mut found);
        falling_tokens(holds, &mut found);
        duplicate_tokens(holds, &mut found);
    }
    found
}

/// Looks at the holders after each grant. At other times their number does not rise.
fn overlaps(holds: &[&LimitedHold], found: &mut Vec<Violation>) {
    let mut holders = Vec::<&LimitedHold>::new();
    for later in holds.iter().filter(|held| held.hold.is_real()) {
        holders.retain(|earlier| later.hold.granted < earlier.hold.until());
        let longest = holders
            .iter()
            .filter(|earlier| earlier.at_most == 1 || later.at_most == 1)
            .min_by_key(|earlier| Reverse(earlier.hold.until()))
            .copied();
        holders.push(later);
        if let Some(earlier) = longest {
            found.push(Violation::Overlap {
                earlier: earlier.hold.clone(),
                later: later.hold.clone(),
            });
        } else if let Some(at_most) = holders.iter().map(|held| held.at_most).min()
            && holders.len() > at_most as usize
        {
            found.push(Violation::TooManyHolders {
                at_most,
                holds: holders.iter().map(|held| held.hold.clone()).collect(),
            });
        }
    }
}

/// Compares tokens in the order in which the grants were received. If both locks were really held,
/// this is also the order of the store, because the earlier hold had ended when the later one
/// began, or both have the same token. A grant that arrived too late may have been overtaken, so it
/// does not count.
fn falling_tokens(holds: &[&LimitedHold], found: &mut Vec<Violation>) {
    let mut greatest: Option<&Hold> = None;
    for later in holds
        .iter()
        .map(|held| &held.hold)
        .filter(|hold| hold.is_real() && hold.token.is_some())
    {
        match greatest {
            Some(earlier) if later.token < earlier.token => found.push(Violation::TokenFell {
                earlier: earlier.clone(),
                later: later.clone(),
            }),
            _ => greatest = Some(later),
        }
    }
}

fn duplicate_tokens(holds: &[&LimitedHold], found: &mut Vec<Violation>) {
    let mut given = HashMap::<u64, &LimitedHold>::new();
    for later in holds {
        let Some(token) = later.hold.token else {
            continue;
        };
        if let Some(earlier) = given.insert(token, later)
            && !later.shares_token_with(earlier)
        {
            found.push(Violation::DuplicateToken {
                earlier: earlier.hold.clone(),
                later: later.hold.clone(),
            });
        }
    }
}
