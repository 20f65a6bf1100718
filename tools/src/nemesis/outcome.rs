//! The result of a run, and its text.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use fencelock::backend::UNLIMITED;
use lock_testkit::nemesis::{Audit, Write};
use lock_testkit::{End, History};

use super::progress::Progress;
use super::restart_phases::Survival;

/// A run of this many seconds has paused processes for longer than their locks last, and they have
/// tried to write afterwards.
const LONG_ENOUGH_FOR_STALE_WRITES: u32 = 20;

/// The grants during storms that any run needs, however short it is.
const LEAST_IN_STORMS: usize = 40;

/// The events that make a run meaningful. `None` for those that cannot occur.
#[derive(Debug, Clone, Copy)]
pub(super) struct Events {
    pub(super) seconds: u32,
    pub(super) grants: usize,
    pub(super) grants_in_storms: usize,
    pub(super) faults: usize,
    pub(super) stale_writes: Option<usize>,
    pub(super) late_copies: Option<usize>,
    pub(super) restarts: Option<usize>,
}

impl Events {
    /// Describes the first kind of event that was too rare.
    pub(super) fn lack(&self) -> Option<String> {
        let seconds = usize::try_from(self.seconds).unwrap_or(usize::MAX);
        let stale = usize::from(self.seconds >= LONG_ENOUGH_FOR_STALE_WRITES);
        [
            ("grants", Some(self.grants), seconds),
            (
                "grants in storms",
                Some(self.grants_in_storms),
                LEAST_IN_STORMS,
            ),
            ("faults", Some(self.faults), seconds / 4),
            ("stale writes refused", self.stale_writes, stale),
            ("late copies", self.late_copies, 1),
            ("restarts", self.restarts, 1),
        ]
        .into_iter()
        .find_map(|(what, count, least)| {
            let count = count.filter(|count| *count < least)?;
            Some(format!("{what}: {count}, at least {least} are needed"))
        })
    }
}

/// The result of a run.
pub(super) struct Outcome {
    pub(super) events: Events,
    /// The number of processes at a time, and in all.
    pub(super) processes: (usize, usize),
    /// The kind of each fault.
    pub(super) faults: Vec<&'static str>,
    pub(super) history: History,
    pub(super) writes: Vec<Write>,
    pub(super) audit: Audit,
    pub(super) progress: Progress,
    /// The result of the restart phases, if the run has any.
    pub(super) survival: Option<Survival>,
    /// Other failures: processes that ended or were not served, entries that were left behind.
    pub(super) flaws: Vec<String>,
    /// The counts of the processes that were not killed.
    pub(super) counts: BTreeMap<String, u64>,
    /// The folder of the histories, if they were kept.
    pub(super) folder: Option<PathBuf>,
}

impl Outcome {
    /// Whether every check passed, in a run with enough events.
    pub(super) fn is_sound(&self) -> bool {
        self.audit.breaches.is_empty() && self.flaws.is_empty() && self.events.lack().is_none()
    }
}

pub(super) fn count_refused(writes: &[Write]) -> usize {
    writes.iter().filter(|write| !write.admitted).count()
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ((processes, in_all), seconds) = (self.processes, self.events.seconds);
        writeln!(
            f,
            "{processes} processes ({in_all} with those that took the place of killed ones), {seconds} s"
        )?;
        let faults = tally(self.faults.iter().copied());
        writeln!(f, "faults: {} ({})", self.faults.len(), list(&faults))?;
        if self.events.late_copies.is_none() {
            writeln!(f, "no faults of the network: no URL names a host:port")?;
        }
        let holds = self.history.holds();
        let ended = |end| holds.iter().filter(|hold| hold.end == end).count();
        writeln!(
            f,
            "grants: {} ({} given back, {} lost, {} ended with their holders or their validity)",
            holds.len(),
            ended(End::Released),
            ended(End::Lost),
            ended(End::Open)
        )?;
        let limits = self.history.limits().into_iter();
        let kinds = tally(limits.map(|at_most| match at_most {
            1 => "exclusive",
            UNLIMITED => "shared",
            _ => "counted",
        }));
        writeln!(f, "grants of each kind: {}", list(&kinds))?;
        writeln!(f, "served: {}", list(&self.progress.served))?;
        let quiet = &self.progress.quiet_periods;
        let longest = quiet.iter().max().copied().unwrap_or_default();
        writeln!(f, "quiet periods: {}, at most {longest:.1?}", quiet.len())?;
        let counts = list(&self.counts);
        writeln!(f, "in processes that were not killed: {counts}")?;
        if let Some(survival) = self.survival {
            writeln!(f, "{survival}")?;
        }
        let refused = count_refused(&self.writes);
        let admitted = self.writes.len().saturating_sub(refused);
        writeln!(
            f,
            "writes: {admitted} admitted, {refused} stale ones refused"
        )?;
        writeln!(
            f,
            "overlaps: {}; breaches at the register: {}; breaches in all: {}; explained by loss of data: {}",
            self.audit.overlaps(),
            self.audit.at_the_register(),
            self.audit.breaches.len(),
            self.audit.explained.len()
        )?;
        for breach in self.audit.breaches.iter().take(5) {
            writeln!(f, "  {breach}")?;
        }
        for flaw in &self.flaws {
            writeln!(f, "  {flaw}")?;
        }
        if let Some(folder) = &self.folder {
            writeln!(f, "histories: {}", folder.display())?;
        }
        if !self.audit.breaches.is_empty() || !self.flaws.is_empty() {
            return f.write_str("NOT SOUND");
        }
        match self.events.lack() {
            Some(what) => write!(f, "TOO LITTLE SHOWN: {what}"),
            None => f.write_str("SOUND"),
        }
    }
}

/// Counts how often each name occurs.
fn tally(names: impl Iterator<Item = &'static str>) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::<_, usize>::new();
    for name in names {
        let count = counts.entry(name).or_default();
        *count = count.saturating_add(1);
    }
    counts
}

fn list<K: fmt::Display, V: fmt::Display>(counts: &BTreeMap<K, V>) -> String {
    let counts: Vec<_> = counts
        .iter()
        .map(|(what, n)| format!("{what} {n}"))
        .collect();
    counts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_with_too_few_events_names_them() {
        let mut events = Events {
            seconds: 20,
            grants: 200,
            grants_in_storms: 40,
            faults: 5,
            stale_writes: None,
            late_copies: None,
            restarts: None,
        };
        assert_eq!(events.lack(), None);
        let lacks = |events: Events, what: &str| {
            assert_eq!(events.lack(), Some(format!("{what} are needed")));
        };
        events.restarts = Some(0);
        lacks(events, "restarts: 0, at least 1");
        events.late_copies = Some(0);
        lacks(events, "late copies: 0, at least 1");
        events.stale_writes = Some(0);
        lacks(events, "stale writes refused: 0, at least 1");
        events.faults = 4;
        lacks(events, "faults: 4, at least 5");
        events.grants_in_storms = 39;
        lacks(events, "grants in storms: 39, at least 40");
        events.grants = 19;
        lacks(events, "grants: 19, at least 20");
    }
}
