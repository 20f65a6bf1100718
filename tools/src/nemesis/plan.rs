//! The actions of each task, drawn from the seed and the capabilities of the store. They do not
//! depend on what happens during the run.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;
use fencelock::RenewalPolicy;
use fencelock::backend::{Capabilities, LockKey, UNLIMITED};

/// Held often, for short times.
const HOT: &str = "hot";

/// Held seldom, and sometimes for long.
pub(super) const COLD: [&str; 3] = ["a", "b", "c"];

/// Kept after the work. There are several, so that most attempts find one free.
const KEPT: [&str; 4] = ["kept:1", "kept:2", "kept:3", "kept:4"];

/// The name of the election.
const LEADER: &str = "leader";

/// The longest time that an entry of a storm lasts without renewal: the longest ttl and the longest
/// extension.
pub(super) const LONGEST_ENTRY: Duration = Duration::from_millis(1500);

/// The ttl of all storms on etcd, which grants no shorter lease. That would hide an entry that ends
/// before its guard.
const TTL_ON_ETCD: Duration = Duration::from_secs(2);

/// [`LONGEST_ENTRY`] on etcd, which rounds an extension up to a second.
pub(super) const LONGEST_ON_ETCD: Duration = Duration::from_secs(3);

/// The ttl in a quiet period. The time limits of requests follow from it, and suit a busy machine.
pub(super) const QUIET_TTL: Duration = Duration::from_secs(4);

/// How long a call waits in a quiet period.
const QUIET_WAIT: Duration = Duration::from_secs(30);

/// A kind of lock, or a way to use one. Each process must be served on each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Exclusive,
    Reader,
    Semaphore,
    Set,
    Election,
    KeepFor,
    Shortening,
    HandOver,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Exclusive => "exclusive locks",
            Self::Reader => "read locks",
            Self::Semaphore => "semaphores",
            Self::Set => "sets",
            Self::Election => "elections",
            Self::KeepFor => "keep_for",
            Self::Shortening => "renew_for",
            Self::HandOver => "hand-overs",
        })
    }
}

pub(super) fn has_etcd(urls: &[String]) -> bool {
    urls.iter().any(|url| url.starts_with("etcd"))
}

/// The next action of a task.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) kind: Kind,
    pub(super) key: String,
    /// The other keys of a set.
    pub(super) other_keys: Vec<String>,
    /// How many may hold the lock together: 1 for a writer, [`UNLIMITED`] for a reader, and
    /// otherwise the permits of a semaphore.
    pub(super) at_most: u32,
    pub(super) ttl: Duration,
    pub(super) renewal: RenewalPolicy,
    pub(super) way: Way,
    pub(super) steps: u32,
    pub(super) pace: Duration,
    /// The step at which the remaining time is changed, and how.
    pub(super) change: Option<(u32, Change)>,
    /// Does not check the guard while it works. So a task that was paused writes late.
    pub(super) careless: bool,
    pub(super) ending: Ending,
    /// Writes once more after the loss of the lock was signalled.
    pub(super) late: bool,
    pub(super) rest: Duration,
}

#[derive(Debug)]
pub(super) enum Way {
    Try,
    Wait(Duration),
    /// Waits, but drops the future after this time.
    Drop(Duration),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    Extend(Duration),
    Shorten(Duration),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Ending {
    Release,
    Drop,
    LeaveToExpire,
    HandOver,
    KeepFor(Duration),
    /// Uses `with`.
    With,
}

/// What the tasks can do on a store.
#[derive(Debug, Clone)]
pub(super) struct Repertoire {
    store: Capabilities,
    /// The keys that are drawn if the hot one is not.
    keys: Vec<String>,
    least_ttl: Duration,
}

impl Repertoire {
    pub(super) fn new(store: Capabilities, prefix: &str) -> Self {
        // The names of the hot lock's helper entries are rejected, or are locks like any other.
        let helpers = ["fence", "line", "queue", "wake"]
            .map(|kind| format!("{{{prefix}{HOT}}}:fencelock:{kind}"))
            .into_iter()
            .filter(|name| LockKey::with_prefix(prefix, name).is_ok());
        let keys = COLD.into_iter().chain([HOT]).map(str::to_owned);
        let keys = keys.chain(helpers).collect();
        Self {
            store,
            keys,
            least_ttl: Duration::ZERO,
        }
    }

    /// Draws the ttl that suits the store of `urls`.
    pub(super) fn for_urls(mut self, urls: &[String]) -> Self {
        if has_etcd(urls) {
            self.least_ttl = TTL_ON_ETCD;
        }
        self
    }

    /// The kinds that the store has.
    pub(super) fn kinds(&self) -> Vec<Kind> {
        let all = [
            (Kind::Exclusive, true),
            (Kind::Reader, self.store.shared),
            (Kind::Semaphore, self.store.counted),
            (Kind::Set, true),
            (Kind::Election, self.store.fencing),
            (Kind::KeepFor, self.store.any_ttl),
            (Kind::Shortening, self.store.any_ttl),
            (Kind::HandOver, self.store.hand_over),
        ];
        let supported = all.into_iter().filter(|(_, is_supported)| *is_supported);
        supported.map(|(kind, _)| kind).collect()
    }

    /// The keys of all plans.
    pub(super) fn all_keys(&self) -> Vec<String> {
        let others = KEPT.into_iter().chain([LEADER]).map(str::to_owned);
        self.keys.iter().cloned().chain(others).collect()
    }

    /// Draws a plan for a quiet period: it waits for long, and holds the lock briefly.
    pub(super) fn draw_patient(&self, kind: Kind, rng: &mut Rng) -> Plan {
        let mut other_keys = self.draw_keys(kind, rng);
        Plan {
            kind,
            key: other_keys.pop().unwrap_or_default(),
            other_keys,
            at_most: self.draw_limit(kind, rng),
            ttl: QUIET_TTL,
            renewal: RenewalPolicy::default(),
            way: Way::Wait(QUIET_WAIT),
            steps: 1,
            pace: milliseconds(rng, 1, 4),
            change: (kind == Kind::Shortening).then_some((0, Change::Shorten(LONGEST_ENTRY))),
            careless: false,
            ending: match kind {
                Kind::HandOver => Ending::HandOver,
                Kind::KeepFor => Ending::KeepFor(milliseconds(rng, 20, 200)),
                _ => Ending::Release,
            },
            late: false,
            rest: milliseconds(rng, 0, 40),
        }
    }

    /// Draws a plan for a storm.
    pub(super) fn draw(&self, rng: &mut Rng) -> Plan {
        let kind = match rng.u32(..5) {
            0 => Kind::Exclusive,
            _ => rng.choice(self.kinds()).unwrap_or(Kind::Exclusive),
        };
        let mut other_keys = self.draw_keys(kind, rng);
        let key = other_keys.pop().unwrap_or_default();
        let renewal = match rng.u32(..10) {
            0..2 => RenewalPolicy::never(),
            2 => RenewalPolicy::default().hold_at_most(milliseconds(rng, 50, 1500)),
            3 => RenewalPolicy::per_ttl(10),
            _ => RenewalPolicy::default(),
        };
        let is_brief = key == HOT || matches!(kind, Kind::Set | Kind::KeepFor);
        // Long work must last longer than its entry also on a store with a minimum ttl. Otherwise
        // only a lucky pause causes a stale write.
        let long_pace = Duration::from_millis(20).max(self.least_ttl.div_f32(32.0));
        let (steps, pace) = match rng.u32(..100) {
            _ if is_brief => (rng.u32(1..3), milliseconds(rng, 1, 1)),
            0..97 if kind == Kind::Election => (rng.u32(1..6), milliseconds(rng, 1, 4)),
            // Often up to the deadline, where an overlap is most likely.
            0..50 if renewal == RenewalPolicy::never() => (rng.u32(60..80), long_pace),
            0..85 => (rng.u32(1..6), milliseconds(rng, 1, 4)),
            85..97 => (rng.u32(10..40), milliseconds(rng, 12, 12)),
            // Longer than any ttl.
            _ => (rng.u32(50..80), long_pace),
        };
        let change = match rng.u32(..10) {
            _ if kind == Kind::Shortening => Some(Change::Shorten(milliseconds(rng, 50, 350))),
            _ if !self.store.any_ttl => None,
            0 => Some(Change::Shorten(milliseconds(rng, 50, 500))),
            1 => Some(Change::Extend(milliseconds(rng, 50, 500))),
            _ => None,
        };
        Plan {
            kind,
            key,
            other_keys,
            at_most: self.draw_limit(kind, rng),
            ttl: Duration::from_millis(rng.choice([400, 700, 1000]).unwrap_or_default())
                .max(self.least_ttl),
            renewal,
            way: match rng.u32(..10) {
                0..3 => Way::Try,
                3 => Way::Drop(milliseconds(rng, 1, 60)),
                _ => Way::Wait(milliseconds(rng, 50, 2000)),
            },
            steps,
            pace,
            change: change.map(|change| (rng.u32(..steps), change)),
            careless: rng.u32(..3) == 0,
            ending: match rng.u32(..100) {
                _ if kind == Kind::HandOver => Ending::HandOver,
                0..90 if kind == Kind::KeepFor => Ending::KeepFor(milliseconds(rng, 20, 200)),
                _ if kind == Kind::KeepFor => Ending::KeepFor(milliseconds(rng, 400, 1200)),
                0 if !is_brief => Ending::LeaveToExpire,
                0..55 => Ending::Release,
                55..70 => Ending::Drop,
                _ => Ending::With,
            },
            late: rng.bool(),
            rest: milliseconds(rng, 0, 40),
        }
    }

    fn draw_keys(&self, kind: Kind, rng: &mut Rng) -> Vec<String> {
        let key = match kind {
            Kind::Set => {
                let size = rng.usize(2..=3);
                let mut keys = rng.choose_multiple(self.keys.iter().cloned(), size);
                // The set must find the order of its locks itself.
                rng.shuffle(&mut keys);
                return keys;
            }
            Kind::Election => Some(LEADER),
            Kind::KeepFor => rng.choice(KEPT),
            // Tasks wait long for the other keys, so few of them would otherwise use this one.
            _ if rng.u32(..10) < 7 => None,
            _ => rng.choice(&self.keys).map(String::as_str),
        };
        vec![key.unwrap_or(HOT).to_owned()]
    }

    fn draw_limit(&self, kind: Kind, rng: &mut Rng) -> u32 {
        match (kind, rng.u32(..4)) {
            (Kind::Exclusive | Kind::Election, _) => 1,
            (Kind::Reader, _) => UNLIMITED,
            (Kind::Semaphore, _) => rng.u32(2..=3),
            (_, 0) if self.store.shared => UNLIMITED,
            (_, 1) if self.store.counted => rng.u32(2..=3),
            _ => 1,
        }
    }
}

pub(super) fn milliseconds(rng: &mut Rng, least: u64, most: u64) -> Duration {
    Duration::from_millis(rng.u64(least..=most))
}

/// The seed of a part of the run. Neighbouring numbers give very different seeds.
pub(super) const fn derive_seed(seed: u64, number: u64) -> u64 {
    seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn plans(store: Capabilities, seed: u64) -> impl Iterator<Item = Plan> {
        let (repertoire, mut rng) = (Repertoire::new(store, "p:"), Rng::with_seed(seed));
        (0..500).map(move |_| repertoire.draw(&mut rng))
    }

    #[test]
    fn a_seed_reproduces_the_actions() {
        let texts = |seed| plans(Capabilities::new(), seed).map(|plan| format!("{plan:?}"));
        assert!(texts(1).eq(texts(1)));
        assert!(texts(1).ne(texts(2)));
    }

    #[test]
    fn some_careless_holders_outlast_their_entries() {
        for (url, entry) in [("redis://a", LONGEST_ENTRY), ("etcd://a", LONGEST_ON_ETCD)] {
            let repertoire = Repertoire::new(Capabilities::new(), "p:").for_urls(&[url.to_owned()]);
            let mut rng = Rng::with_seed(1);
            let writes_late = (0..5000).map(|_| repertoire.draw(&mut rng)).any(|plan| {
                let work = plan.pace.saturating_mul(plan.steps);
                plan.careless && plan.renewal == RenewalPolicy::never() && work > entry
            });
            assert!(writes_late, "{url}");
        }
    }

    #[test]
    fn a_store_without_capabilities_gets_only_plain_locks_and_sets() {
        let mut kinds = BTreeSet::new();
        for plan in plans(Capabilities::new(), 1) {
            assert!(plan.at_most == 1 && plan.change.is_none(), "{plan:?}");
            kinds.insert(plan.kind);
        }
        assert_eq!(kinds, [Kind::Exclusive, Kind::Set].into());
    }
}
