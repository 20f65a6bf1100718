//! The three records of a job's history (last start, last success and last failure), and how they
//! are stored.
//!
//! Like a note (see `jobs/notes/`), a record is an ordinary lock under a helper key. Its label is
//! `ID OUTCOME TIME DURATION PER NAME [LABEL]`, with milliseconds for both times, as in
//! `3fa85f6457170 exit:3 1806195605000 1200 day 2027-03-28 web-1:4711`. The ID has twelve random
//! digits, which all records of one run share, and then the number of the attempt to write it.
//!
//! Unlike a note, a record is replaced. So its owner is derived from its label, and any client can
//! take it over or release it.
//!
//! A derived owner is safe only because nothing depends on a record. Never derive the owner of a
//! real lock.

use std::time::{Duration, UNIX_EPOCH};

use super::event::{JobEvent, JobFailure, JobOutcome};
use crate::types::holder::Holder;
use crate::types::label::shortened;
use crate::types::owner::{MAX_LABEL_BYTES, Owner};

/// The helper keys of the last success, of the last failure, and of the last start or skip.
pub(super) const SUCCESS: &str = "success";
pub(super) const FAILURE: &str = "failure";
pub(super) const START: &str = "start";

const RUN_DIGITS: usize = 12;

/// The stored format has no word for a run that was held too long. Such a run is stored as `lost`,
/// with these digits before the attempt.
const HELD_TOO_LONG: (JobOutcome, &str) = (JobOutcome::Failed(JobFailure::HeldTooLong), "01");

/// The outcomes without a number, and their stored names.
const NAMES: [(JobOutcome, &str); 9] = [
    (JobOutcome::Running, "running"),
    (JobOutcome::Done, "done"),
    (JobOutcome::Skipped, "skipped"),
    (JobOutcome::Failed(JobFailure::Error), "error"),
    (JobOutcome::Failed(JobFailure::Lost), "lost"),
    (HELD_TOO_LONG.0, "lost"),
    (JobOutcome::Failed(JobFailure::Panic), "panic"),
    (JobOutcome::Failed(JobFailure::Cancelled), "cancelled"),
    (JobOutcome::Failed(JobFailure::NoResult), "none"),
];

/// An event, and the run to which it belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) run: u64,
    pub(super) event: JobEvent,
}

impl Record {
    /// The first record of a run.
    pub(super) fn new(event: JobEvent) -> Self {
        let run = fastrand::u64(..1 << (4 * RUN_DIGITS));
        Self { run, event }
    }

    pub(super) fn parse(stored: &Holder) -> Option<Self> {
        let mut words = stored.label.as_deref()?.splitn(7, ' ');
        let milliseconds = |word: &str| word.parse().ok().map(Duration::from_millis);
        let (run, rest) = words.next()?.split_at_checked(RUN_DIGITS)?;
        let run = u64::from_str_radix(run, 16).ok()?;
        let event = JobEvent {
            outcome: match words.next()? {
                "lost" if rest.starts_with(HELD_TOO_LONG.1) => HELD_TOO_LONG.0,
                word => parse_outcome(word)?,
            },
            time: UNIX_EPOCH.checked_add(milliseconds(words.next()?)?)?,
            duration: milliseconds(words.next()?),
            period: format!("{} {}", words.next()?, words.next()?),
            label: words.next().map(str::to_owned),
        };
        Some(Self { run, event })
    }

    /// The owner for this `attempt` to write the record. Each attempt needs a different owner,
    /// because a store may release an attempt that has failed at any later time.
    pub(super) fn owner(&self, attempt: u32) -> Owner {
        let (run, event) = (self.run, &self.event);
        let time = event.time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let duration = event.duration.map(|it| it.as_millis().to_string());
        let cause = if event.outcome == HELD_TOO_LONG.0 {
            HELD_TOO_LONG.1
        } else {
            ""
        };
        let mut label = format!(
            "{run:0RUN_DIGITS$x}{cause}{attempt:x} {} {} {} {}",
            outcome_name(event.outcome),
            time.as_millis(),
            duration.as_deref().unwrap_or("-"),
            event.period,
        );
        if let Some(own) = &event.label {
            label = format!("{label} {own}");
        }
        owner_with(&shortened(label, MAX_LABEL_BYTES))
    }

    /// Whether this is a record of another run, which began later.
    pub(super) fn is_after(&self, other: &Self) -> bool {
        self.run != other.run && self.event.began() > other.event.began()
    }

    /// Whether the `holder` of the job's lock has the label of this run, which may be truncated.
    pub(super) fn has_label_of(&self, holder: Option<&Holder>) -> bool {
        holder.is_some_and(|holder| match (&holder.label, &self.event.label) {
            (Some(whole), Some(kept)) => {
                let is_cut = self
                    .owner(0)
                    .label()
                    .is_some_and(|it| it.len() > MAX_LABEL_BYTES - 4);
                whole == kept || is_cut && whole.starts_with(kept)
            }
            (whole, kept) => whole == kept,
        })
    }

    /// The same run with another outcome.
    pub(super) fn with_outcome(&self, outcome: JobOutcome) -> Self {
        let mut record = self.clone();
        record.event.outcome = outcome;
        record
    }
}

/// The owner of the record with this label.
pub(super) fn owner_with(label: &str) -> Owner {
    let id = label.split(' ').next().unwrap_or_default();
    Owner::from_exposed(format!("{id:0>32}:{label}"))
}

fn outcome_name(outcome: JobOutcome) -> String {
    match outcome {
        JobOutcome::Failed(JobFailure::ExitCode(code)) => format!("exit:{code}"),
        JobOutcome::Failed(JobFailure::Signal(number)) => format!("signal:{number}"),
        _ => NAMES
            .iter()
            .filter(|(known, _)| *known == outcome)
            .map(|(_, name)| *name)
            .collect(),
    }
}

fn parse_outcome(word: &str) -> Option<JobOutcome> {
    Some(match word.split_once(':') {
        Some(("exit", code)) => JobOutcome::Failed(JobFailure::ExitCode(code.parse().ok()?)),
        Some(("signal", number)) => JobOutcome::Failed(JobFailure::Signal(number.parse().ok()?)),
        _ => NAMES.iter().find(|(_, name)| *name == word)?.0,
    })
}

/// The three records of a job.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Records {
    pub(super) success: Option<Record>,
    pub(super) failure: Option<Record>,
    pub(super) start: Option<Record>,
}

impl Records {
    pub(super) const KEYS: [&str; 3] = [SUCCESS, FAILURE, START];

    /// Parses the holders of [`KEYS`](Self::KEYS), given in that order.
    pub(super) fn parse(stored: &[Option<Holder>]) -> Self {
        let record = |index: usize| Record::parse(stored.get(index)?.as_ref()?);
        let (success, failure) = (record(0), record(1));
        // If a later run could not write its start, the old start is outdated.
        let is_current =
            |start: &Record| !success.iter().chain(&failure).any(|it| it.is_after(start));
        Self {
            start: record(2).filter(is_current),
            success,
            failure,
        }
    }

    /// The record with the result of the last start.
    pub(super) fn result_of_start(&self) -> Option<&Record> {
        let run = self.start.as_ref()?.run;
        let mut results = self.success.iter().chain(&self.failure);
        results.find(|result| result.run == run)
    }

    /// The last start, if no record has its result.
    pub(super) fn open_start(&self) -> Option<&Record> {
        let start = self.start.as_ref()?;
        let is_open =
            start.event.outcome == JobOutcome::Running && self.result_of_start().is_none();
        is_open.then_some(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stored format.
    #[test]
    fn a_record_is_rebuilt_from_its_label() {
        let label = "3fa85f6457171 exit:3 1806195605000 1200 day 2027-03-28 web 1";
        let record = Record::parse(&Holder::new().with_label(Some(label.to_owned()))).unwrap();
        let expected = JobEvent {
            outcome: JobOutcome::Failed(JobFailure::ExitCode(3)),
            period: "day 2027-03-28".to_owned(),
            time: UNIX_EPOCH + Duration::from_secs(1_806_195_605),
            duration: Some(Duration::from_millis(1200)),
            label: Some("web 1".to_owned()),
        };
        assert_eq!(record.event, expected);
        let owner = format!("00000000000000000003fa85f6457171:{label}");
        assert_eq!(record.owner(1).expose(), owner);
        assert_eq!(owner_with(label).expose(), owner);
    }

    #[test]
    fn a_run_that_was_held_too_long_is_stored_as_lost() {
        for (digits, cause) in [("0", JobFailure::Lost), ("010", JobFailure::HeldTooLong)] {
            let label = format!("3fa85f645717{digits} lost 1806195605000 1200 day 2027-03-28");
            let record = Record::parse(&Holder::new().with_label(Some(label.clone()))).unwrap();
            assert_eq!(record.event.outcome, JobOutcome::Failed(cause));
            assert_eq!(record.owner(0).label(), Some(&*label));
        }
    }
}
