//! `fencelock jobs`: the latest results of scheduled jobs, and whether a job is overdue.

use std::time::{Duration, SystemTime};

use fencelock::backend::kit::{OPERATOR_TIMEOUT, Quoted};
use fencelock::{
    DistributedLock, JobEvent, JobFailure, JobHistory, JobOutcome, LockKey, MAX_TTL, Store,
};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::commands::inspect::{MAX_LISTED, print_lines};
use crate::commands::job::Job;
use crate::commands::report::date;
use crate::commands::table::{aligned, keys_of_majority, round_size};
use crate::duration::for_people;
use crate::exit;
use crate::failure::Failure;
use crate::log::print_error;
use crate::options::args::Jobs;
use crate::store::{Connecting, local, open};

/// How many jobs are read concurrently, if each read is a request. A job takes about a dozen.
const AT_ONCE: usize = 32;

/// How many jobs are read concurrently from a store that batches its reads. A round must finish
/// within one timeout, and 512 jobs with long names do not on a link of 1 Mbit/s.
const AT_ONCE_IN_BATCHES: usize = 128;

const HEADINGS: [&str; 9] = [
    "PREFIX",
    "KEY",
    "STATE",
    "PERIOD",
    "WHEN",
    "TOOK",
    "WHERE",
    "LAST SUCCESS",
    "LAST FAILURE",
];

/// A job with at least one recorded event.
struct Row {
    key: LockKey,
    latest: JobEvent,
    history: JobHistory,
}

/// Prints the jobs, and returns the exit code for a monitor.
pub(crate) async fn jobs(args: &Jobs) -> Result<u8, Failure> {
    let prefix = &args.store.prefix;
    let named = args
        .key
        .as_ref()
        .map(|name| LockKey::with_prefix(prefix, name));
    let named = named.transpose()?;
    let store = open(&args.store, Connecting::ReadOnly).await?;
    local::name_directory(&args.store)?;
    let keys = match &named {
        Some(key) if args.forget => return forget(&store, key).await,
        Some(key) if args.reset_starts => return reset_starts(&store, key).await,
        Some(key) => vec![key.clone()],
        None => list(&store, prefix).await?,
    };
    let rows = read(&store, &keys).await?;
    print_lines(&if args.json {
        let lines = rows
            .iter()
            .map(|row| format!("{}\n", row.json(args.max_age)));
        lines.collect()
    } else {
        table(&rows)
    })?;
    let mut is_overdue = rows.is_empty() && args.max_age.is_some();
    if let Some(key) = named.filter(|_| rows.is_empty()) {
        print_error(&no_record_of(&key));
        Job::default().suggest_prefix(&store.locks(), &key).await;
    }
    for row in rows.iter().filter(|row| row.is_overdue(args.max_age)) {
        let why = match &row.history.last_success {
            Some(success) => format!("its last success was {}", ago(success)),
            None => "no success is recorded".to_owned(),
        };
        print_error(&format_args!("the job {} is overdue: {why}", row.key));
        is_overdue = true;
    }
    Ok(if is_overdue { exit::OVERDUE } else { 0 })
}

async fn forget(store: &Store, key: &LockKey) -> Result<u8, Failure> {
    let lock = lock_of(store, key);
    if lock.forget_job_history().await? {
        print_lines(&format!("deleted the history of the job {key}\n"))?;
    } else {
        print_lines(&format!("the job {key} has no history\n"))?;
        Job::default().suggest_prefix(&store.locks(), key).await;
    }
    if lock.job_history().await?.latest().is_some() {
        print_error(
            &"the job still appears in `fencelock jobs` until the period that follows its \
             last run has ended",
        );
    }
    Ok(0)
}

/// Deletes the counted starts under the job's lock, so that a run in progress stays counted.
async fn reset_starts(store: &Store, key: &LockKey) -> Result<u8, Failure> {
    let delete = async {
        // A quorum counts no starts, and neither does a job whose key is too long.
        match (&store.members()[..], fencelock::__cli::starts_key(key)) {
            ([server], Some(starts)) => server.force_release(&starts).await,
            _ => Ok(None),
        }
    };
    // Keep the default ttl, so that the job is not blocked for long if this process is killed.
    let locks = store.locks().with_prefix(key.prefix()).with_process_label();
    let lock = locks.lock(key.name());
    if lock.try_run(async |_| delete.await).await??.is_some() {
        print_lines(&format!("reset the starts of the job {key}\n"))?;
    } else {
        print_lines(&format!("the job {key} has no counted starts\n"))?;
        // This read only adds advice, so its failure does not change the exit code.
        let history = lock_of(store, key).job_history().await;
        if history.is_ok_and(|history| history.latest().is_none()) {
            let unknown = no_record_of(key);
            print_error(&format_args!(
                "{unknown}, so nothing was reset: check --prefix and --key"
            ));
        }
        Job::default().suggest_prefix(&store.locks(), key).await;
    }
    Ok(0)
}

fn no_record_of(key: &LockKey) -> String {
    format!("the store has no record of the job {key}")
}

fn lock_of(store: &Store, key: &LockKey) -> DistributedLock {
    let lock = store.locks().with_prefix(key.prefix()).lock(key.name());
    // Nothing is locked, so the ttl only needs to be long enough to allow this timeout.
    lock.with_ttl(MAX_TTL).with_op_timeout(OPERATOR_TIMEOUT)
}

async fn list(store: &Store, prefix: &str) -> Result<Vec<LockKey>, Failure> {
    let at_most = MAX_LISTED.saturating_add(1);
    let keys = keys_of_majority(store, |member| {
        let prefix = prefix.to_owned();
        async move { member.list_jobs(&prefix, at_most).await }
    });
    let keys = keys.await?;
    if keys.len() > MAX_LISTED {
        return Err(Failure::usage(format!(
            "there are more than {MAX_LISTED} jobs: use a longer --prefix, or --key"
        )));
    }
    Ok(keys)
}

/// The rows of those `keys` that have a history, in their order.
async fn read(store: &Store, keys: &[LockKey]) -> Result<Vec<Row>, Failure> {
    let mut rows = Vec::new();
    for keys in keys.chunks(round_size(store, AT_ONCE, AT_ONCE_IN_BATCHES)) {
        let read = |(index, key): (usize, &LockKey)| {
            let lock = lock_of(store, key);
            async move { (index, lock.job_history().await) }
        };
        let histories: JoinSet<_> = keys.iter().enumerate().map(read).collect();
        let mut histories = histories.join_all().await;
        histories.sort_by_key(|(index, _)| *index);
        for (key, (_, history)) in keys.iter().cloned().zip(histories) {
            let history = history?;
            if let Some(latest) = history.latest().cloned() {
                rows.push(Row {
                    key,
                    latest,
                    history,
                });
            }
        }
    }
    Ok(rows)
}

fn table(rows: &[Row]) -> String {
    if rows.is_empty() {
        return "no job was found\n".to_owned();
    }
    let headings = HEADINGS.map(str::to_owned).to_vec();
    let cells: Vec<_> = [headings]
        .into_iter()
        .chain(rows.iter().map(Row::cells))
        .collect();
    aligned(&cells)
}

impl Row {
    fn is_overdue(&self, max_age: Option<Duration>) -> bool {
        let success = self.history.last_success.as_ref();
        max_age.is_some_and(|limit| success.is_none_or(|it| age(it) > limit))
    }

    fn state(&self) -> String {
        let outcome = self.latest.outcome;
        match &self.history.starts {
            Some(starts) if self.history.is_out_of_starts() => {
                format!("{outcome}, no starts left ({} used)", starts.count)
            }
            _ => outcome.to_string(),
        }
    }

    fn cells(&self) -> Vec<String> {
        let (latest, none) = (&self.latest, || "-".to_owned());
        let quoted = |text: &str| Quoted(text).to_string();
        let failure = |event: &JobEvent| match event.outcome {
            JobOutcome::Failed(cause) => format!("{} ({cause})", ago(event)),
            _ => ago(event),
        };
        vec![
            Some(self.key.prefix())
                .filter(|it| !it.is_empty())
                .map(quoted)
                .unwrap_or_default(),
            quoted(self.key.name()),
            self.state(),
            latest.period.clone(),
            date(since_1970(latest)).unwrap_or_else(none),
            latest.duration.map_or_else(none, for_people),
            latest.label.as_deref().map_or_else(none, quoted),
            self.history.last_success.as_ref().map_or_else(none, ago),
            self.history
                .last_failure
                .as_ref()
                .map_or_else(none, failure),
        ]
    }

    fn json(&self, max_age: Option<Duration>) -> Value {
        let history = &self.history;
        json!({
            "key": self.key.as_str(),
            "prefix": self.key.prefix(),
            "latest": event_json(&self.latest),
            "running": history.running.as_ref().map(event_json),
            "last_success": history.last_success.as_ref().map(event_json),
            "last_failure": history.last_failure.as_ref().map(event_json),
            "last_start": history.last_start.as_ref().map(event_json),
            "starts": history.starts.as_ref().map(|starts| json!({
                "period": starts.period,
                "count": starts.count,
                "limit": starts.limit,
            })),
            "out_of_starts": history.is_out_of_starts(),
            "overdue": max_age.map(|_| self.is_overdue(max_age)),
        })
    }
}

fn event_json(event: &JobEvent) -> Value {
    let (mut exit_code, mut signal) = (None, None);
    let (state, cause) = match event.outcome {
        JobOutcome::Failed(failure) => {
            match failure {
                JobFailure::ExitCode(code) => exit_code = Some(code),
                JobFailure::Signal(number) => signal = Some(number),
                _ => {}
            }
            ("failed".to_owned(), Some(cause_name(failure)))
        }
        JobOutcome::Skipped => ("skipped".to_owned(), Some("busy")),
        other => (other.to_string(), None),
    };
    json!({
        "state": state,
        "cause": cause,
        "exit_code": exit_code,
        "signal": signal,
        "period": event.period,
        "time": date(since_1970(event)),
        "duration_ms": event.duration.and_then(|it| u64::try_from(it.as_millis()).ok()),
        "label": event.label,
    })
}

const fn cause_name(failure: JobFailure) -> &'static str {
    match failure {
        JobFailure::ExitCode(_) => "exit_code",
        JobFailure::Signal(_) => "signal",
        JobFailure::Lost => "lost",
        JobFailure::HeldTooLong => "held_too_long",
        JobFailure::Panic => "panic",
        JobFailure::Cancelled => "cancelled",
        JobFailure::NoResult => "no_result",
        _ => "error",
    }
}

fn since_1970(event: &JobEvent) -> Duration {
    let time = event.time.duration_since(SystemTime::UNIX_EPOCH);
    time.unwrap_or_default()
}

/// The time since `event`, or zero if the clock of the job's machine is ahead of ours.
#[allow(
    clippy::disallowed_methods,
    reason = "it is compared with another machine's wall clock"
)]
fn age(event: &JobEvent) -> Duration {
    SystemTime::now()
        .duration_since(event.time)
        .unwrap_or_default()
}

fn ago(event: &JobEvent) -> String {
    format!("{} ago", for_people(age(event)))
}
