//! Acquires the locks of `fencelock run`, and releases them or uses up their period at the end.

use std::io::{self, IsTerminal as _};
use std::pin::pin;
use std::slice;
use std::time::Duration;

use fencelock::__cli::{self, AfterBackoff};
use fencelock::backend::Capabilities;
use fencelock::{
    DistributedLock, Holder, JobFailure, JobState, LocalHandoff, LockBackend as _, LockError,
    LockGuard, LockOptions, LockSetGuard, LossReason, Period, PeriodGuard, RenewalPolicy,
};
use tokio::time::{sleep, timeout};

use crate::commands::run::nesting::runs_under;
use crate::commands::run::notice::{self, with_notice};
use crate::duration::for_people;
use crate::exit;
use crate::failure::Failure;
use crate::log::{self, print_error};
use crate::options::run_args::Run;
use crate::options::times::divide;
use crate::store::Store;

const RENEWALS_PER_TTL: u32 = 10;

/// The minimum timeout for checking whether an outer `fencelock run` holds the lock.
const OUTER_TIMEOUT: Duration = Duration::from_secs(2);

/// A start within this time before the end of its period was probably meant for the next one.
const EARLY_START: Duration = Duration::from_secs(5);

/// How often `--try` waits for a recovery pause, so that it ends even if the pauses do not.
const MAX_PAUSES: usize = 4;

/// The locks under which the command runs.
pub(crate) enum Held {
    /// The locks of `--key`. Most commands have one.
    Locks(LockSetGuard),
    /// The lock of a job with `--once-per`.
    Job(Box<PeriodGuard>),
}

/// The result of [`take`].
enum Taken {
    Held(Held),
    /// The job has already succeeded in this period.
    Done,
    /// The job's next start is due after this time, because of `--backoff`.
    NotDue(Duration),
}

/// The current period of `--once-per`.
pub(crate) fn period(run: &Run) -> Result<Option<Period>, Failure> {
    let Some(per) = run.once_per else {
        return Ok(None);
    };
    if run.keys.len() > 1 {
        return Err(Failure::usage(
            "--once-per takes one --key, which names the job: to hold more locks, use a second \
             `fencelock run` as the job's command",
        ));
    }
    let of_cron = std::env::var("CRON_TZ").ok().filter(|it| !it.is_empty());
    let period = match run.time_zone.clone().or(of_cron) {
        Some(zone) => Period::now_in(per, &zone)?,
        None => Period::now(per)?,
    };
    log::step(&format_args!("this run belongs to the period {period}"));
    Ok(Some(period))
}

fn options(can: Capabilities, run: &Run) -> LockOptions {
    let hold = &run.hold;
    // Renew less often on object stores: they bill each write, and GCS allows one per second. A
    // grace period above a third of the ttl needs the usual rate.
    let saves_writes = can.pause.is_some() && !can.wakeups && hold.grace() <= divide(hold.ttl, 3);
    let mut renewal = RenewalPolicy::per_ttl(if saves_writes { 3 } else { RENEWALS_PER_TTL });
    if let Some(limit) = hold.hold_at_most {
        renewal = renewal.hold_at_most(limit);
    }
    // After two renewals on a dead connection, the third may need time to connect and log in. With
    // only three renewals per ttl, that reserve would leave too little time for a slow response.
    let login = if saves_writes {
        Duration::ZERO
    } else {
        divide(hold.ttl, 8)
    };
    let grace = hold.grace().saturating_add(login);
    let mut options = __cli::with_grace(LockOptions::default(), grace)
        .with_ttl(hold.ttl)
        .with_renewal(renewal)
        // This process needs only one fencing token. Without hand-offs it reserves no others, so
        // `status` shows the exact token.
        .with_local_handoff(LocalHandoff::never())
        .with_label(run.label());
    if run.leads {
        options = __cli::as_candidate(options, run.standby_interval);
    }
    if let Some(wait) = run.wait {
        options = options.with_wait(wait);
    }
    match hold.op_timeout {
        Some(timeout) => options.with_op_timeout(timeout),
        None => options,
    }
}

/// Logs a change of state. A leader does so even without `--verbose`.
pub(crate) fn log_state(run: &Run, text: &str) {
    match run.leads {
        true => log::say(&text),
        false => log::step(&text),
    }
}

pub(crate) async fn acquire(
    store: &Store,
    run: &Run,
    period: Option<&Period>,
) -> Result<Held, Failure> {
    let is_early = period.is_some_and(|period| period.remaining() < EARLY_START);
    let mut shown = None;
    // If an outer `fencelock` holds the lock, waiting could deadlock. Still make one attempt,
    // because a shared lock or a semaphore may have room for this process too.
    let outer = outer_lock(store, run, &mut shown);
    let outer = timeout(run.wait_limit().max(OUTER_TIMEOUT), outer).await;
    let outer = outer.unwrap_or_default();
    let waits = !run.one_attempt && outer.is_none();
    let tell = |text: String| log_state(run, &text);
    let mut result = None;
    let mut notice = None;
    let is_watched = io::stderr().is_terminal();
    let is_logged = run.leads || log::is_verbose();
    if waits && (is_logged || is_watched) {
        match take(store, run, period, false).await {
            // The library has logged the recovery pause.
            Err(error) if error.pause_left().is_some() => {}
            Err(error) if error.is_retryable() && !error.is_busy() && is_watched => {
                let line = notice::of_store(&error);
                if shown.as_ref() != Some(&line) {
                    log::say(&line);
                }
            }
            Err(error) if error.is_retryable() && is_logged => tell(reason_to_wait(&error)),
            Err(error) if error.is_retryable() => notice = Some(reason_to_wait(&error)),
            // Go on to wait: `acquire` retries a rejection if the store has accepted this process
            // before.
            Err(LockError::Backend { .. }) if run.leads => {}
            Ok(Taken::NotDue(time)) => {
                let reason = format!("waiting for the backoff: {}", next_start(time));
                match is_logged {
                    true => tell(reason),
                    false => notice = Some(reason),
                }
            }
            first => result = Some(first),
        }
    }
    let result = match result {
        Some(first) => first,
        None if !waits && run.wait.is_none() => try_after_pause(store, run, period).await,
        None => with_notice(pin!(take(store, run, period, waits)), notice).await,
    };
    match (result, outer, period) {
        (Ok(Taken::Held(held)), ..) => {
            log::stop_waiting();
            Ok(held)
        }
        (Ok(Taken::NotDue(time)), _, period) => {
            let period = period.map(ToString::to_string).unwrap_or_default();
            let message = format!(
                "the job for {period} does not start, because an earlier run has failed: {}; to \
                 wait for that backoff, use a longer --wait",
                next_start(time)
            );
            Err(reported_as_busy(run, message))
        }
        (Ok(Taken::Done), _, period) => {
            let period = period.map(ToString::to_string).unwrap_or_default();
            if is_early {
                log::say(&format_args!(
                    "warning: the job is already done for {period}, which ends in a few seconds. \
                     If this run was meant for the next period, that period may be skipped: \
                     schedule the job later, as with `5 0 * * *`"
                ));
            }
            let message = format!(
                "nothing to do: the job is already done for {period}, see `fencelock jobs`"
            );
            Err(Failure::new(
                run.done_code.unwrap_or(run.busy_code),
                message,
            ))
        }
        (Err(error), ..) if !error.is_busy() => Err(error.into()),
        // Ignore `--busy-code`, because the outer command would mistake 0 for a success.
        (Err(_), Some(lock), _) => Err(Failure::new(
            exit::BUSY,
            format!(
                "an outer fencelock process already holds the lock {}, so this nested one would \
                 wait for it forever",
                lock.key()
            ),
        )),
        (Err(busy), None, Some(period)) => Err(busy_job(store, run, period, &busy).await),
        (Err(busy), None, None) => Err(Failure::new(run.busy_code, busy.to_string())),
    }
}

fn reason_to_wait(error: &LockError) -> String {
    match error.holder() {
        // This process may not know yet that its lost lock is released.
        Some(holder) if *holder == Holder::new() => "waiting for the lock".to_owned(),
        Some(holder) => format!("waiting for the lock, which is {holder}"),
        None => "waiting for the store".to_owned(),
    }
}

fn next_start(time: Duration) -> String {
    format!("the next start is due in {}", for_people(time))
}

/// One of the locks that an outer `fencelock` holds.
async fn outer_lock(
    store: &Store,
    run: &Run,
    shown: &mut Option<String>,
) -> Option<DistributedLock> {
    for key in &run.keys {
        let lock = store.locks.lock(key);
        if runs_under(store, &lock, run, shown).await {
            return Some(lock);
        }
    }
    None
}

/// The lock of the first `--key`.
fn first_lock(store: &Store, run: &Run) -> DistributedLock {
    let name = run.keys.first().map_or("", String::as_str);
    store
        .locks
        .lock(name)
        .with_options(options(store.backend.capabilities(), run))
}

/// Makes one attempt, after the store's recovery pause if there is one. The library logs the pause.
async fn try_after_pause(
    store: &Store,
    run: &Run,
    period: Option<&Period>,
) -> Result<Taken, LockError> {
    let mut pauses = 0..MAX_PAUSES;
    loop {
        let result = take(store, run, period, false).await;
        match result.as_ref().err().and_then(LockError::pause_left) {
            Some(left) if pauses.next().is_some() => sleep(left).await,
            _ => return result,
        }
    }
}

/// Acquires the locks.
async fn take(
    store: &Store,
    run: &Run,
    period: Option<&Period>,
    waits: bool,
) -> Result<Taken, LockError> {
    if let Some(period) = period {
        let mut job = first_lock(store, run).once_in(period.clone());
        if run.wait.is_none() {
            job = __cli::as_standby(job);
        }
        if run.any_result {
            job = job.any_result();
        }
        if let Some(limit) = run.max_starts {
            job = job.with_max_starts(limit);
        }
        let guard = match waits {
            _ if run.backoff => match __cli::acquire_after_backoff(&job, waits).await? {
                AfterBackoff::Started(guard) => Some(*guard),
                AfterBackoff::Done => None,
                AfterBackoff::NotDue(time) => return Ok(Taken::NotDue(time)),
            },
            true => job.acquire().await?,
            false => job.try_acquire().await?,
        };
        return Ok(guard.map_or(Taken::Done, |guard| Taken::Held(Held::Job(Box::new(guard)))));
    }
    let mut locks = store
        .locks
        .all(&run.keys)
        .with_options(options(store.backend.capabilities(), run));
    if run.shared {
        locks = locks.shared();
    } else if let Some(holders) = run.at_most {
        locks = locks.permits(holders);
    }
    let guard = match waits {
        true => locks.acquire().await?,
        false => locks.try_acquire().await?,
    };
    Ok(Taken::Held(Held::Locks(guard)))
}

/// The failure to report if the job's lock is `busy` and its period is not done. Unless another
/// machine runs the job for that period, even `--busy-code 0` reports it: the period may be
/// skipped.
async fn busy_job(store: &Store, run: &Run, period: &Period, busy: &LockError) -> Failure {
    let runs = first_lock(store, run).job_runs().await.unwrap_or_default();
    // The job may have ended just now.
    let is_covered = runs
        .iter()
        .any(|it| it.is_of(period) && it.state != JobState::Failed);

    let message = match runs.iter().find(|it| it.state == JobState::Running) {
        _ if is_covered => format!("the job for {period} is running: {busy}"),
        Some(other) => format!(
            "the job for {period} does not start, because the job for {} has been running \
             since {}: {busy}",
            other.period, other.since
        ),
        None => format!("the job for {period} does not start: {busy}"),
    };
    if is_covered {
        return Failure::new(run.busy_code, message);
    }
    reported_as_busy(run, message)
}

/// A failure with the exit code of `--busy-code`, whose message appears even if that code is 0.
fn reported_as_busy(run: &Run, message: String) -> Failure {
    if run.busy_code == 0 && !log::is_verbose() {
        log::say(&message);
    }
    Failure::new(run.busy_code, message)
}

impl Held {
    pub(crate) fn guards(&self) -> &[LockGuard] {
        match self {
            Self::Locks(locks) => locks.guards(),
            Self::Job(job) => slice::from_ref(job),
        }
    }

    /// Logs the locks under which the command is about to start.
    pub(crate) fn announce(&self, run: &Run) {
        let state = if run.leads { "leading with" } else { "holding" };
        for guard in self.guards() {
            let token = guard.fencing_token();
            let token = token.map_or_else(String::new, |token| format!(", fencing token {token}"));
            log_state(run, &format!("{state} the lock {}{token}", guard.key()));
        }
    }

    pub(crate) fn period(&self) -> Option<&Period> {
        match self {
            Self::Locks(_) => None,
            Self::Job(job) => Some(job.period()),
        }
    }

    pub(crate) fn remaining(&self) -> Duration {
        let remaining = self.guards().iter().map(LockGuard::remaining);
        remaining.min().unwrap_or_default()
    }

    pub(crate) fn check(&self) -> Result<(), LockError> {
        self.guards().iter().try_for_each(LockGuard::check)
    }

    pub(crate) async fn lost(&self) -> LossReason {
        match self {
            Self::Locks(locks) => locks.lost().await,
            Self::Job(job) => job.lost().await,
        }
    }

    /// Releases the locks, or uses up the period. Only a loss and a failed release return an
    /// error. If a job `was_stopped` and has failed, its start does not count towards
    /// `--max-starts`.
    pub(crate) async fn end(
        self,
        store: &Store,
        run: &Run,
        failure: Option<JobFailure>,
        was_stopped: bool,
    ) -> Result<(), LockError> {
        let has_succeeded = failure.is_none();
        // If background processes have reached the limit, those of a repeated run would too.
        let is_final = has_succeeded || failure == Some(JobFailure::HeldTooLong);
        let interval = run.interval().filter(|_| is_final || run.any_result);
        let used_up = match (self, interval) {
            (Self::Locks(locks), None) => {
                if run.leads {
                    log::say(&"resigning, because the command has ended");
                }
                log::step(&"releasing the lock");
                return locks.release().await;
            }
            (Self::Locks(locks), Some(interval)) => keep(store, run, locks, interval).await,
            (Self::Job(mut job), _) => {
                if let Some(cause) = failure {
                    log::step(&"recording the failure, and releasing the lock");
                    if is_final && let Err(error) = __cli::use_up_period(&mut job).await {
                        print_error(&format_args!(
                            "the job may run again, because recording this run failed: {error}"
                        ));
                    }
                    __cli::failed_with(*job, cause, was_stopped).await;
                    return Ok(());
                }
                let period = job.period();
                log::step(&format_args!(
                    "recording {period} as done, and releasing the lock"
                ));
                match job.done().await {
                    // The success is recorded even if the release reveals a loss.
                    Err(error) if error.is_lost() => return Err(error),
                    recorded => recorded,
                }
            }
        };
        if let Err(error) = used_up {
            let result = if has_succeeded { "succeeded" } else { "failed" };
            if error.is_lost() {
                // The caller prints the loss.
                print_error(&format_args!(
                    "the command has {result}, but may run again too early"
                ));
                return Err(error);
            }
            print_error(&format_args!(
                "the command has {result}, but may run again too early, because recording this run \
                 failed: {error}"
            ));
        }
        Ok(())
    }
}

/// Keeps the locks for the rest of the `--every` interval.
async fn keep(
    store: &Store,
    run: &Run,
    locks: LockSetGuard,
    interval: Duration,
) -> Result<(), LockError> {
    // Expire 1 % early, because a scheduler may start the next run slightly ahead of the interval.
    let time = interval.saturating_sub(divide(interval, 100));
    log::step(&format_args!(
        "keeping the lock until {} after it was acquired",
        for_people(time)
    ));
    locks.keep_for(time).await?;
    // Other holders of a semaphore may still run.
    if run.at_most.is_none_or(|holders| holders == 1) {
        for key in &run.keys {
            // The note is only for `status --all`, and the user may lack the permission to write
            // it.
            if __cli::note_as_kept(&store.locks.lock(key)).await.is_err() {
                break;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use fencelock::Locks;
    use lock_testkit::{Effect, Op, Scripted};

    use super::*;
    use crate::options::args::{Arguments, Task};

    #[tokio::test(start_paused = true)]
    async fn a_bucket_gets_three_renewals_per_ttl() {
        let arguments = ["fencelock", "run", "--key", "k", "--", "true"];
        let Task::Run(run) = Arguments::try_parse_from(arguments).unwrap().task else {
            panic!("it is another task");
        };
        let (store, mut bucket) = (Scripted::honest(), Capabilities::default());
        bucket.pause = Some(Duration::from_secs(1));
        let locks = Locks::new(store.clone()).with_options(options(bucket, &run));
        let _guard = locks.lock("k").acquire().await.unwrap();
        sleep(run.hold.ttl * 10).await;
        assert!((29..=34).contains(&store.calls_of(Op::Renew).len()));
    }

    /// The clock is virtual.
    #[tokio::test(start_paused = true)]
    async fn one_lost_connection_leaves_time_to_renew_the_lock() {
        for ttl in ["1s", "3s", "15s"] {
            let arguments = ["fencelock", "run", "--key", "k", "--ttl", ttl, "--", "true"];
            let Task::Run(run) = Arguments::try_parse_from(arguments).unwrap().task else {
                panic!("it is another task");
            };
            let store = Scripted::honest();
            let locks = Locks::new(store.clone()).with_options(options(store.capabilities(), &run));
            let guard = locks.lock("k").acquire().await.unwrap();
            // Two requests are lost with the connection. The next one waits for another connection.
            store
                .on(Op::Renew)
                .next(Effect::Honest)
                .next(Effect::HangBefore)
                .next(Effect::HangBefore)
                .next(Effect::DelayAfter(divide(run.hold.ttl, 8)));
            while store.calls_of(Op::Renew).len() < 5 {
                assert!(
                    guard.remaining() > run.hold.grace(),
                    "{ttl}: it gets SIGTERM"
                );
                sleep(Duration::from_millis(5)).await;
            }
        }
    }
}
