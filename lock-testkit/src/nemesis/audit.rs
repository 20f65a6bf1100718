//! Checks what the processes of a run believed and wrote.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use super::Write;
use crate::checks::history::{History, Hold, LimitedHold, Violation};

/// The result of an [audit](Audit::of).
#[derive(Debug, Clone, Default)]
pub struct Audit {
    /// Breaches that no loss of data explains.
    pub breaches: Vec<Breach>,
    /// Breaches that are possible only because the store lost its data.
    pub explained: Vec<Breach>,
}

/// A violation of the rules that holds do not overlap and that fencing tokens increase.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Breach {
    /// Two holds of the history contradict each other.
    History(Violation),
    /// An attempt was sent after another one had been granted, and did not get a greater token.
    /// Holders that share the lock may have the same one.
    TokenOrder {
        /// The hold that was granted first.
        earlier: Hold,
        /// The hold that was requested later.
        later: Hold,
    },
    /// The register admitted a write of an older holder after one of a newer holder.
    StaleWrite {
        /// The newer holder's write.
        newer: Write,
        /// The older holder's write, which came later.
        older: Write,
    },
    /// The register admitted a smaller token after a greater one.
    TokenFell {
        /// The write with the greater token.
        earlier: Write,
        /// The write with the smaller token.
        later: Write,
    },
    /// A write has a token that its writer was never granted.
    NobodysToken(Write),
    /// The register rejected a write although its writer held the key.
    HolderRefused {
        /// The rejected write.
        write: Write,
        /// The writer's hold.
        hold: Hold,
    },
}

impl Audit {
    /// Checks the `history` and the register's `writes` of one run.
    ///
    /// `losses` lists when the store lost its data: the start and the end of each loss, in
    /// nanoseconds on the clock of the history.
    ///
    /// A loss explains an overlap if one of the holds was requested before the loss ended and was
    /// valid after it began, and the other was granted after it began. No loss explains a fencing
    /// token that is not greater than all tokens granted before its request, or an older holder's
    /// write after a newer holder's.
    #[must_use]
    pub fn of(history: &History, writes: &[Write], losses: &[(u64, u64)]) -> Self {
        let holds = history.limited_holds();
        let mut breaches: Vec<_> = history.check().into_iter().map(Breach::History).collect();
        token_order(&holds, &mut breaches);
        register(&holds, writes, &mut breaches);
        let (explained, breaches) = breaches
            .into_iter()
            .partition(|breach| losses.iter().any(|loss| breach.is_explained_by(*loss)));
        Self {
            breaches,
            explained,
        }
    }

    /// The number of breaches that the register shows: writes that it wrongly admitted or rejected.
    #[must_use]
    pub fn at_the_register(&self) -> usize {
        let at_the_register = |breach: &&Breach| {
            matches!(
                breach,
                Breach::StaleWrite { .. }
                    | Breach::TokenFell { .. }
                    | Breach::NobodysToken(_)
                    | Breach::HolderRefused { .. }
            )
        };
        self.breaches.iter().filter(at_the_register).count()
    }

    /// The number of breaches that are overlapping holds, or more of them than allowed.
    #[must_use]
    pub fn overlaps(&self) -> usize {
        let overlap = |breach: &&Breach| {
            matches!(
                breach,
                Breach::History(Violation::Overlap { .. } | Violation::TooManyHolders { .. })
            )
        };
        self.breaches.iter().filter(overlap).count()
    }
}

impl Breach {
    /// Whether the loss of the store's data between `from` and `to` can cause this.
    fn is_explained_by(&self, (from, to): (u64, u64)) -> bool {
        let survived = |hold: &Hold| hold.called <= to && from <= hold.until();
        let is_pair_explained = |earlier: &Hold, later: &Hold| {
            (survived(earlier) && from <= later.granted)
                || (survived(later) && from <= earlier.granted)
        };
        match self {
            Self::History(
                Violation::Overlap { earlier, later } | Violation::TokenFell { earlier, later },
            ) => is_pair_explained(earlier, later),
            Self::History(Violation::TooManyHolders { holds, .. }) => holds
                .last()
                .is_some_and(|last| holds.iter().any(|hold| is_pair_explained(hold, last))),
            Self::HolderRefused { hold, write } => survived(hold) && from <= write.at,
            _ => false,
        }
    }
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::History(violation) => violation.fmt(f),
            Self::TokenOrder { earlier, later } => {
                write!(f, "a later grant has no greater token: {earlier}; {later}")
            }
            Self::StaleWrite { newer, older } => {
                write!(f, "a stale write was admitted: after {newer}, {older}")
            }
            Self::TokenFell { earlier, later } => {
                write!(
                    f,
                    "the register admitted a lower token: after {earlier}, {later}"
                )
            }
            Self::NobodysToken(write) => {
                write!(f, "the writer was never granted this token: {write}")
            }
            Self::HolderRefused { write, hold } => {
                write!(f, "the register rejected a holder: {write}, but {hold}")
            }
        }
    }
}

/// Finds attempts that were sent after a grant and did not get a greater token. No loss of data
/// excuses this, and grants that were never really held count too.
fn token_order(holds: &[LimitedHold], found: &mut Vec<Breach>) {
    let mut keys = BTreeMap::<&str, Vec<&LimitedHold>>::new();
    for held in holds.iter().filter(|held| held.hold.token.is_some()) {
        keys.entry(&held.hold.key).or_default().push(held);
    }
    for holds in keys.values_mut() {
        let mut granted = holds.clone();
        granted.sort_by_key(|held| held.hold.granted);
        holds.sort_by_key(|held| held.hold.called);
        let mut granted = granted.into_iter().peekable();
        let mut greatest: Option<&LimitedHold> = None;
        for later in holds.iter() {
            while let Some(held) = granted.next_if(|held| held.hold.granted < later.hold.called) {
                if greatest.is_none_or(|greatest| greatest.hold.token < held.hold.token) {
                    greatest = Some(held);
                }
            }
            if let Some(earlier) = greatest
                && later.hold.token <= earlier.hold.token
                && !later.shares_token_with(earlier)
            {
                found.push(Breach::TokenOrder {
                    earlier: earlier.hold.clone(),
                    later: later.hold.clone(),
                });
            }
        }
    }
}

/// The latest admitted writes to a key.
struct Newest<'a> {
    /// Of the admitted writes, the one of the holder that asked last.
    held: &'a LimitedHold,
    write: &'a Write,
    greatest: &'a Write,
}

fn register(holds: &[LimitedHold], writes: &[Write], found: &mut Vec<Breach>) {
    // If a holder has had the same token several times, its last hold counts.
    let granted: HashMap<(&str, &str, u64), &LimitedHold> = holds
        .iter()
        .filter_map(|held| {
            let hold = &held.hold;
            Some(((&*hold.key, &*hold.who, hold.token?), held))
        })
        .collect();
    let mut keys = HashMap::<&str, Newest<'_>>::new();
    for write in writes {
        let Some(&held) = granted.get(&(&*write.key, &*write.who, write.token)) else {
            found.push(Breach::NobodysToken(write.clone()));
            continue;
        };
        let hold = &held.hold;
        if !write.admitted {
            if write.at < hold.until() {
                found.push(Breach::HolderRefused {
                    write: write.clone(),
                    hold: hold.clone(),
                });
            }
            continue;
        }
        let Some(newest) = keys.get_mut(&*write.key) else {
            let greatest = write;
            keys.insert(
                &write.key,
                Newest {
                    held,
                    write,
                    greatest,
                },
            );
            continue;
        };
        // The register cannot tell apart holders that share a token, and need not.
        if hold.granted < newest.held.hold.called && !held.shares_token_with(newest.held) {
            found.push(Breach::StaleWrite {
                newer: newest.write.clone(),
                older: write.clone(),
            });
        }
        if newest.held.hold.called <= hold.called {
            (newest.held, newest.write) = (held, write);
        }
        if write.token < newest.greatest.token {
            found.push(Breach::TokenFell {
                earlier: newest.greatest.clone(),
                later: write.clone(),
            });
        } else {
            newest.greatest = write;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use lock_core::backend::UNLIMITED;

    use super::*;
    use crate::checks::history::End;

    fn hold(name: &str, called: u64, granted: u64, until: u64, token: u64) -> Hold {
        Hold {
            key: "k".to_owned(),
            who: name.to_owned(),
            called,
            granted,
            valid_until: until,
            ended: None,
            end: End::Open,
            token: Some(token),
        }
    }

    fn write(name: &str, token: u64, at: u64, admitted: bool) -> Write {
        Write {
            key: "k".to_owned(),
            who: name.to_owned(),
            token,
            at,
            admitted,
        }
    }

    fn audit(holds: &[Hold], writes: &[Write], losses: &[(u64, u64)]) -> Audit {
        let exclusive: Vec<_> = holds.iter().map(|hold| (hold, 1)).collect();
        audit_with_limits(&exclusive, writes, losses)
    }

    fn audit_with_limits(holds: &[(&Hold, u32)], writes: &[Write], losses: &[(u64, u64)]) -> Audit {
        let history = History::new();
        for (hold, at_most) in holds {
            history.add_with_limit((*hold).clone(), *at_most);
        }
        Audit::of(&history, writes, losses)
    }

    #[test]
    fn a_sound_run_is_accepted_and_a_late_write_refused() {
        let holds = [hold("a", 10, 20, 50, 1), hold("b", 30, 60, 90, 2)];
        let writes = [
            write("a", 1, 25, true),
            // Too late, but no newer holder has written yet.
            write("a", 1, 55, true),
            write("b", 2, 65, true),
            write("a", 1, 70, false),
        ];
        let found = audit(&holds, &writes, &[]);
        assert_eq!(found.breaches, []);
        assert_eq!(found.explained, []);
    }

    #[test]
    fn an_overlap_is_explained_by_a_loss_between_the_grants_and_by_no_other() {
        let (old, new) = (hold("a", 10, 20, 50, 1), hold("b", 30, 40, 90, 2));
        let overlaps = |losses: &[(u64, u64)]| {
            let found = audit(&[old.clone(), new.clone()], &[], losses);
            assert_eq!(found.breaches.len() + found.explained.len(), 1);
            assert_eq!(found.overlaps(), found.breaches.len());
            found.breaches.len()
        };
        assert_eq!(overlaps(&[]), 1);
        assert_eq!(overlaps(&[(25, 28)]), 0);
        assert_eq!(overlaps(&[(5, 30)]), 0, "the first answer was on its way");
        assert_eq!(overlaps(&[(1, 9)]), 1, "before");
        assert_eq!(overlaps(&[(41, 44)]), 1, "after the second grant");
        assert_eq!(overlaps(&[(1, 9), (60, 70)]), 1, "before, and after");
        // The answer to the first grant arrived last.
        let found = audit(
            &[hold("a", 10, 45, 50, 1), hold("b", 30, 40, 90, 2)],
            &[],
            &[(25, 28)],
        );
        assert_eq!(found.breaches, []);
        assert_eq!(found.explained.len(), 2, "an overlap and a token that fell");
    }

    #[test]
    fn no_loss_explains_a_token_that_is_not_above_those_granted_before() {
        let (old, new) = (hold("a", 10, 20, 25, 7), hold("b", 30, 40, 90, 6));
        let everything = [(0, 100)];
        let found = audit(&[old.clone(), new.clone()], &[], &everything);
        let order = Breach::TokenOrder {
            earlier: old,
            later: new,
        };
        assert_eq!(found.breaches, [order]);
        // Grants that arrived too late to be held count too.
        let found = audit(
            &[hold("a", 10, 20, 15, 7), hold("b", 30, 40, 35, 7)],
            &[],
            &everything,
        );
        assert_matches!(found.breaches[..], [_, Breach::TokenOrder { .. }]);
        // Requested before the other one was granted: either order is possible.
        let found = audit(
            &[hold("a", 10, 20, 15, 7), hold("b", 19, 40, 35, 6)],
            &[],
            &[],
        );
        assert_eq!(found.breaches, []);
    }

    #[test]
    fn a_stale_write_that_was_admitted_is_found_whatever_was_lost() {
        let (old, new) = (hold("a", 10, 20, 25, 7), hold("b", 30, 40, 90, 6));
        let writes = [write("b", 6, 50, true), write("a", 7, 60, true)];
        let found = audit(&[old, new], &writes, &[(0, 100)]);
        let [newer, older] = writes;
        let stale = Breach::StaleWrite { newer, older };
        assert!(found.breaches.contains(&stale), "{:?}", found.breaches);
        // A third holder in between does not hide the stale write.
        let holds = [
            hold("a", 10, 20, 25, 1),
            hold("b", 30, 40, 50, 2),
            hold("c", 26, 60, 70, 3),
        ];
        let writes = [
            write("b", 2, 45, true),
            write("c", 3, 65, true),
            write("a", 1, 66, true),
        ];
        let found = audit(&holds, &writes, &[]);
        let kinds: Vec<_> = found.breaches.iter().map(std::mem::discriminant).collect();
        assert_eq!(kinds.len(), 2, "{:?}", found.breaches);
        assert_matches!(
            found.breaches[..],
            [Breach::StaleWrite { .. }, Breach::TokenFell { .. }]
        );
    }

    #[test]
    fn a_write_with_another_holders_token_is_found() {
        let holds = [hold("a", 10, 20, 25, 7)];
        for thief in [write("b", 7, 22, true), write("a", 8, 22, false)] {
            let found = audit(&holds, std::slice::from_ref(&thief), &[]);
            assert_eq!(found.breaches, [Breach::NobodysToken(thief)]);
        }
    }

    #[test]
    fn a_holder_is_not_refused_unless_data_was_lost() {
        let holds = [hold("a", 10, 20, 50, 7)];
        let writes = [write("a", 7, 30, false)];
        let found = audit(&holds, &writes, &[]);
        assert_eq!((found.breaches.len(), found.at_the_register()), (1, 1));
        assert_eq!(audit(&holds, &writes, &[(40, 45)]).breaches.len(), 1);
        let found = audit(&holds, &writes, &[(22, 25)]);
        assert_eq!((found.breaches.len(), found.explained.len()), (0, 1));
        // After the end of the hold, a write may be refused.
        assert_eq!(audit(&holds, &[write("a", 7, 50, false)], &[]).breaches, []);
    }

    #[test]
    fn holders_that_share_a_lock_write_with_one_token() {
        let (a, b) = (hold("a", 10, 20, 50, 7), hold("b", 30, 40, 90, 7));
        let writes = [
            write("a", 7, 25, true),
            write("b", 7, 45, true),
            write("a", 7, 48, true),
        ];
        let shared = audit_with_limits(&[(&a, 2), (&b, UNLIMITED)], &writes, &[]);
        assert_eq!(shared.breaches, []);
        let exclusive = audit_with_limits(&[(&a, 2), (&b, 1)], &writes, &[]);
        let [_, newer, older] = writes;
        let stale = Breach::StaleWrite { newer, older };
        assert!(exclusive.breaches.contains(&stale), "{exclusive:?}");
        let order = Breach::TokenOrder {
            earlier: a,
            later: b,
        };
        assert!(exclusive.breaches.contains(&order), "{exclusive:?}");
    }

    #[test]
    fn one_holder_too_many_is_explained_by_a_loss_after_which_it_was_granted() {
        let holds = [("a", 10), ("b", 20), ("c", 40)].map(|(who, at)| hold(who, at, at + 5, 90, 7));
        let limited = [(&holds[0], 2), (&holds[1], 2), (&holds[2], 3)];
        let overlaps = |losses: &[(u64, u64)]| {
            let found = audit_with_limits(&limited, &[], losses);
            assert_eq!(found.breaches.len() + found.explained.len(), 1);
            found.overlaps()
        };
        assert_eq!(overlaps(&[]), 1);
        assert_eq!(overlaps(&[(30, 32)]), 0);
        // The store forgot the first holder only.
        assert_eq!(overlaps(&[(16, 18)]), 0);
        assert_eq!(overlaps(&[(1, 9), (46, 48)]), 1, "before, and after");
    }
}
