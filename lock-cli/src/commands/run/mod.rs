//! `fencelock run` and `fencelock lead`: acquire the lock, run the command while the lock is held,
//! and release the lock. `lead` starts over after it loses the lock.

mod background;
mod deadline;
mod environment;
mod held;
mod nesting;
mod notice;
mod takeover;

use std::future::pending;
use std::os::unix::process::ExitStatusExt as _;
use std::pin::Pin;
use std::process::ExitStatus;
use std::time::Duration;

use fencelock::{JobFailure, LockBackend as _, LockError, LockKey, Moment, Owner};
use rustix::process::Signal;
use tokio::select;
use tokio::time::{sleep, timeout};

use self::background::{BackgroundWait, Progress, decides_success};
use self::deadline::{deadline, settled_deadline, time_until};
use self::environment::environment;
use self::held::Held;
use crate::exit;
use crate::failure::Failure;
use crate::log::{self, print_error};
use crate::options::run_args::Run;
use crate::options::times::divide;
use crate::store::{Connecting, Store};
use crate::supervisor::command::{Plan, Running, Termination};
use crate::supervisor::orphan;
use crate::supervisor::signals::Signals;
use crate::supervisor::terminal::end_as_interrupted;
use crate::supervisor::watchdog::Watchdog;

/// How many times per ttl the enforcer gets the current deadline, and the bounds of that interval.
const UPDATES_PER_TTL: u32 = 20;
const UPDATE_INTERVAL: (Duration, Duration) = (Duration::from_millis(25), Duration::from_secs(1));

/// How long to wait for the store after the lock was lost. The entry expires soon in any case.
const CLEANUP_AFTER_LOSS: Duration = Duration::from_secs(1);

/// How long before the deadline the command is killed: a quarter of the grace, within these bounds.
const MARGIN: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The consequence of a loss that is noticed after the command has exited.
const RAN_WITHOUT_LOCK: &str = "the last part of the command may have run without the lock";

/// Takes the lock and runs the command. Returns the exit code.
pub(crate) async fn run(run: Run) -> Result<u8, Failure> {
    let mut signals = Signals::new(run.leads)?;
    let code = run_under_lock(&run, &mut signals).await?;
    if signals.ended_by == Some(Signal::INT) || code == exit::of_signal(Signal::INT.as_raw()) {
        log::flush();
        end_as_interrupted();
    }
    Ok(code)
}

async fn run_under_lock(run: &Run, signals: &mut Signals) -> Result<u8, Failure> {
    check_times(run)?;
    takeover::check(run)?;
    check_names(run)?;
    environment::check_size(run)?;
    let mut watchdog = Watchdog::start(run.leads);
    // Determine the period first, because connecting may last into the next period.
    let period = held::period(run)?;
    // `--wait` also covers a store that is not reachable yet.
    let connecting = if run.one_attempt || run.wait_limit().is_zero() {
        Connecting::Now
    } else {
        Connecting::NowOrLater
    };
    let mut store = match signals
        .unless_ended(Store::open(&run.store, connecting))
        .await
    {
        Ok(store) => store?,
        Err(signal) => return Ok(exit::of_signal(signal.as_raw())),
    };
    if let Some(timeout) = run.hold.op_timeout {
        // Apply the timeout to auxiliary requests too, such as writing the note of `--every`.
        store.locks = store.locks.with_ttl(run.hold.ttl).with_op_timeout(timeout);
    }
    let can = store.backend.capabilities();
    if run.standby_interval.is_some() && !(can.unqueued_waiters && can.wakeups) {
        log::say(
            &"warning: --standby-interval has no effect: it needs one Redis or PostgreSQL \
            store, with wake-ups",
        );
    }
    let _listing = run.keys.first().filter(|_| run.is_listed).map(|name| {
        let election = store.locks.election(name).with_ttl(run.hold.ttl);
        fencelock::__cli::enter_list(&election.with_label(run.label()).listed())
    });
    let result = loop {
        let acquire = Box::pin(held::acquire(&store, run, period.as_ref()));
        let result = match signals.unless_ended(acquire).await {
            // The attempt may have taken the lock. The shutdown below releases it.
            Err(signal) => Ok(Ended::Exited(exit::of_signal(signal.as_raw()), Ok(()))),
            Ok(Err(failure)) => Err(failure),
            Ok(Ok(guard)) => {
                // From now on, a signal belongs to the command.
                drop(watchdog.take());
                take_over(run, &store, guard, signals).await
            }
        };
        let is_lost = matches!(result, Ok(Ended::Lost));
        if !is_lost || !run.leads || signals.must_end {
            break result;
        }
        watchdog = Watchdog::start(run.leads);
    };
    // The shutdown retries any release that got no response.
    let cleanup = store.locks.shutdown();
    let is_free = match &result {
        Ok(Ended::Lost | Ended::LostAfterExit(_)) => {
            timeout(CLEANUP_AFTER_LOSS, cleanup).await.is_ok()
        }
        _ => cleanup.await,
    };
    let (code, released) = match result? {
        Ended::Exited(code, released) => (code, released),
        Ended::Recording(code, end) => {
            // The shutdown has waited for the release, which may have revealed a loss.
            let released = timeout(Duration::ZERO, end).await;
            if !is_free {
                print_error(
                    &"the command has succeeded, but may run again: the store has not recorded \
                      the success",
                );
            }
            return Ok(code_after_release(code, &released.unwrap_or(Ok(()))));
        }
        Ended::Lost => return Ok(exit::LOST),
        Ended::LostAfterExit(code) => return Ok(code_after_loss(code)),
    };
    let is_unrecorded = fencelock::__cli::has_unrecorded_job(&store.locks);
    if is_unrecorded {
        print_error(
            &"the job may run again after a day, although it has succeeded: the store did not \
              extend the lifetime of the entry that records the success",
        );
    }
    let code = code_after_release(code, &released);
    if let Some(error) = released
        .err()
        .filter(|error| !error.is_lost() && !is_free && !is_unrecorded)
    {
        print_error(&format_args!(
            "the command has ended, but the release of its lock is not confirmed, so the lock may \
             stay busy until it expires: {error}"
        ));
    }
    Ok(code)
}

/// The exit code for a command that has exited with `code`. Reports a loss that the release of its
/// lock has revealed. A release that has failed is no loss.
fn code_after_release(code: u8, released: &Result<(), LockError>) -> u8 {
    let Err(LockError::Lost { reason, .. }) = released else {
        return code;
    };
    print_error(&format_args!("lost the lock: {reason}; {RAN_WITHOUT_LOCK}"));
    code_after_loss(code)
}

/// The exit code for a command that has exited by itself with `code`, but whose lock was lost.
const fn code_after_loss(code: u8) -> u8 {
    if code == 0 { exit::LOST } else { code }
}

/// Rejects an invalid key or label before anything is sent.
fn check_names(run: &Run) -> Result<(), LockError> {
    for name in &run.keys {
        LockKey::with_prefix(&run.store.prefix, name)?;
    }
    Owner::fresh(Some(&run.label())).map(drop)
}

/// Rejects options that leave the command no time to run or to exit.
fn check_times(run: &Run) -> Result<(), Failure> {
    let (ttl, grace) = (run.hold.ttl, run.hold.grace());
    let (least, most) = (MARGIN.0.saturating_mul(2), divide(ttl, 2));
    if grace < least || grace > most {
        return Err(Failure::usage(format!(
            "a grace period of {grace:?} is out of range for a ttl of {ttl:?}: use {least:?} to \
             {most:?}"
        )));
    }
    let longest = run.hold.longest_op_timeout();
    if let Some(timeout) = run
        .hold
        .op_timeout
        .filter(|it| it.is_zero() || *it > longest)
    {
        return Err(Failure::usage(format!(
            "--op-timeout {timeout:?} is out of range for a ttl of {ttl:?}: use more than 0 and at \
             most {longest:?}, or a longer --ttl"
        )));
    }
    if let Some(limit) = run.hold.hold_at_most.filter(|limit| *limit <= grace) {
        return Err(Failure::usage(format!(
            "--hold-at-most {limit:?} leaves the command no time to run, because the command gets \
             SIGTERM {grace:?} before that limit: use a limit longer than --grace"
        )));
    }
    Ok(())
}

/// Why the job's processes must be terminated.
enum Outcome {
    /// The command itself has exited.
    Exited(ExitStatus),
    /// The command has succeeded, but its background processes have not ended in time.
    TimedOut,
    /// The lock is lost, or will be soon.
    Lost(String),
}

/// How a run has ended.
enum Ended<'a> {
    /// The command exited with this code. The second field is the result of releasing the lock.
    Exited(u8, Result<(), LockError>),
    /// The command exited with this code, and its success is still being recorded in the
    /// background. The future returns the result of the release that follows.
    Recording(
        u8,
        Pin<Box<dyn Future<Output = Result<(), LockError>> + 'a>>,
    ),
    /// The lock was lost, and the command was terminated or did not start.
    Lost,
    /// The lock was lost, but the command exited by itself with this code. `lead` does not restart
    /// such a command.
    LostAfterExit(u8),
}

/// Waits for the takeover delay, if there is one, and then runs the command.
async fn take_over<'a>(
    run: &'a Run,
    store: &'a Store,
    guard: Held,
    signals: &mut Signals,
) -> Result<Ended<'a>, Failure> {
    let start = Moment::now();
    if let Some(delay) = run.hold.takeover_delay {
        let wait = takeover::wait(run, &guard, delay);
        match signals.unless_ended(wait).await {
            Err(signal) => return Ok(Ended::Exited(exit::of_signal(signal.as_raw()), Ok(()))),
            Ok(false) => {
                log::say(&format_args!(
                    "lost the lock during the takeover delay: {}; the command has not started",
                    loss_reason(run, &guard, &start)
                ));
                return Ok(Ended::Lost);
            }
            Ok(true) => {}
        }
    }
    guard.announce(run);
    hold(run, store, guard, start, signals).await
}

/// Runs the command under the lock, which this process has held since `start`.
async fn hold<'a>(
    run: &'a Run,
    store: &'a Store,
    guard: Held,
    start: Moment,
    signals: &mut Signals,
) -> Result<Ended<'a>, Failure> {
    let grace = run.hold.grace();
    let is_scheduled = run.once_per.is_some() || run.interval().is_some();
    let plan = Plan {
        command: &run.hold.command,
        environment: environment(run, &guard),
        // If this store has no tokens, the command must not mistake an outer lock's token for its
        // own.
        not_inherited: &[environment::TOKEN],
        orphan: orphan::message(run, store),
        grace,
        margin: divide(grace, 4).clamp(MARGIN.0, MARGIN.1),
        signal_command_only: run.hold.signal_command_only,
        keeps_terminal: is_scheduled,
    };
    let mut latest = deadline(&guard);
    let mut running = Running::start(plan, latest).await?;
    log::step(&"the command has started");
    let interval =
        divide(run.hold.ttl, UPDATES_PER_TTL).clamp(UPDATE_INTERVAL.0, UPDATE_INTERVAL.1);
    let mut wait = None;
    let mut is_cut_off = false;
    let outcome = loop {
        latest = settled_deadline(&guard, latest).await;
        // Do not send the deadline of a lost lock. It has already passed, so the command would get
        // SIGKILL without a SIGTERM first.
        if guard.check().is_ok() {
            running.set_deadline(latest).await?;
        }
        if let Some(status) = running.exited() {
            // After a signal, background processes get no time to finish, unless the signal was
            // only for the command.
            let is_spared = run.hold.signal_command_only && decides_success(run, status);
            let must_end = signals.must_end && !is_spared;
            if must_end || status.signal().is_some() || running.has_ended() {
                is_cut_off = must_end && wait.is_some();
                break Outcome::Exited(status);
            }
            let remaining = time_until(latest);
            // The exit may be a reaction to the enforcer's SIGTERM.
            if wait.is_none() && remaining <= grace {
                break Outcome::Lost(loss_reason(run, &guard, &start));
            }
            let wait = wait.get_or_insert_with(|| BackgroundWait::new(run, status, signals));
            match wait.poll(
                &running,
                signals,
                remaining <= grace.saturating_add(interval),
            ) {
                Progress::Waiting => {}
                Progress::TimedOut => break Outcome::TimedOut,
                Progress::CutOff => {
                    is_cut_off = true;
                    break Outcome::Exited(status);
                }
            }
        }
        let interval = wait
            .as_ref()
            .map_or(interval, |wait| wait.interval(interval));
        let left = time_until(latest).saturating_sub(grace);
        if left.is_zero() {
            break Outcome::Lost(loss_reason(run, &guard, &start));
        }
        select! {
            biased;
            signal = signals.next() => {
                if !wait.as_ref().is_some_and(|wait| wait.discards(signal, signals)) {
                    running.receive(signal);
                }
            }
            reason = guard.lost() => break Outcome::Lost(reason.to_string()),
            () = sleep(left.min(interval).min(running.until_search())) => {}
        }
    };
    let own_exit = running.exited().filter(|_| !signals.must_end);
    let was_held_too_long = is_held_too_long(run, &start);
    // Drain pending signals. A service manager signals the command too, so the command may have
    // exited before this process saw its own signal.
    while let Some(signal) = signals.pending().await {
        running.receive(signal);
    }
    // After SIGTERM, many programs exit with 0 although their work is not done.
    let mut was_stopped = signals.was_interrupted && !run.hold.signal_command_only;
    let wait = wait.filter(|wait| wait.decides_success);
    if let Some(wait) = &wait {
        // A signal during the wait may have ended the processes, whose exit codes are unknown.
        is_cut_off |= was_stopped && !wait.was_interrupted;
        was_stopped |= is_cut_off;
    }
    // Read the error first, because the store may recover while the command is terminated.
    let last_error = store.backend.last_error();
    running.end().await;
    let mut is_loss_reported = false;
    // The lock is renewed until the whole job is gone.
    let in_time = loop {
        // A job that cannot be killed may run for hours, so report the loss immediately.
        if !is_loss_reported
            && let Some(reason) = match &outcome {
                Outcome::Lost(reason) => Some(reason.clone()),
                _ if guard.check().is_ok() => None,
                _ => Some(loss_reason(run, &guard, &start)),
            }
            && let Some(warning) = running.unkillable_warning()
        {
            log::say(&format_args!("lost the lock: {reason}; {warning}"));
            is_loss_reported = true;
        }
        match running.termination() {
            Termination::Done { in_time } => break in_time,
            Termination::EnforcerKilled => {
                running.set_deadline(deadline(&guard)).await?;
                running.end().await;
            }
            Termination::InProgress => {}
        }
        select! {
            signal = signals.next() => running.receive(signal),
            () = sleep(interval) => running.update_deadline(deadline(&guard)).await,
        }
    };
    let has_timed_out = match outcome {
        Outcome::TimedOut => true,
        Outcome::Lost(_) => was_held_too_long,
        // The enforcer can reach the limit of `--hold-at-most` first.
        Outcome::Exited(_) => was_held_too_long && !in_time,
    };
    if let Some(wait) = &wait
        && has_timed_out
        && !is_cut_off
        && guard.check().is_ok()
    {
        log::say(&format_args!(
            "the run has failed, and its output may be incomplete: ended {}, which the command \
             left running; let the command end its helpers, or allow more time with --hold-at-most",
            wait.processes
        ));
        let end = guard.end(store, run, Some(JobFailure::HeldTooLong), false);
        return Ok(Ended::Exited(exit::LOST, Box::pin(end).await));
    }
    let (reason, result) = match outcome {
        Outcome::Exited(status) if in_time && guard.check().is_ok() => {
            let mut code = code_of(status);
            log::step(&format_args!(
                "the command has ended with the exit code {code}"
            ));
            if is_cut_off
                && was_stopped
                && let Some(signal) = signals.ended_by.or(wait.map(|_| Signal::HUP))
            {
                log::say(&"warning: a signal has ended the job, so its output may be incomplete");
                code = exit::of_signal(signal.as_raw());
            } else if is_cut_off {
                log::say(&format_args!(
                    "warning: fencelock ended the processes that the command left running, so \
                     their output may be incomplete: let the command wait for them, or raise \
                     --grace ({grace:?})"
                ));
            }
            if code == 0 && was_stopped && is_scheduled && !run.any_result {
                log::say(
                    &"warning: the job exited with code 0 after a signal, so it may be \
                      unfinished. This run counts as failed, and the job can run again. If the job \
                      always finishes its work after a signal, use --signal-command-only",
                );
            }
            let failure = failure_of(status, was_stopped);
            let records_success = failure.is_none() && guard.period().is_some();
            // systemd stops the whole service after the OOM killer has killed one of its processes.
            // That run must still count towards --max-starts.
            let was_killed = code_of(status) == exit::of_signal(Signal::KILL.as_raw());
            let gives_start_back = signals.was_interrupted && !was_killed;
            let mut end = Box::pin(guard.end(store, run, failure, gives_start_back));
            if !records_success {
                return Ok(Ended::Exited(code, end.await));
            }
            // Recording the success can take minutes. After a signal, the shutdown limits that
            // time.
            let stop = async {
                if signals.must_end {
                    sleep(grace).await;
                } else {
                    let _ = signals.unless_ended(pending::<()>()).await;
                }
            };
            return Ok(select! {
                // The first poll starts the record, so it must come before a pending signal.
                biased;
                released = &mut end => Ended::Exited(code, released),
                () = stop => Ended::Recording(code, end),
            });
        }
        Outcome::Exited(_) if in_time => (loss_reason(run, &guard, &start), RAN_WITHOUT_LOCK),
        Outcome::Exited(_) | Outcome::TimedOut => {
            (loss_reason(run, &guard, &start), "ended the command")
        }
        Outcome::Lost(reason) => (reason, "ended the command"),
    };
    // Print only after the job is gone, because a slow reader of standard error blocks this
    // process.
    if is_loss_reported {
        print_error(&"the job has ended now, but may have run without the lock");
    } else {
        print_error(&format_args!("lost the lock: {reason}; {result}"));
    }
    if let Some(error) = last_error {
        print_error(&format_args!(
            "the store's last error: {}",
            Failure::from(error)
        ));
    }
    // The store may still have the entry, which is released in the background. Wait for the job's
    // failure to be recorded only if the store is healthy.
    if let Held::Job(job) = guard {
        let limit = store
            .backend
            .last_error()
            .map_or(Duration::MAX, |_| Duration::ZERO);
        let cause = if was_held_too_long {
            JobFailure::HeldTooLong
        } else {
            JobFailure::Lost
        };
        let _ = timeout(limit, job.failed_with(cause)).await;
    }
    Ok(match own_exit {
        Some(status) if in_time => Ended::LostAfterExit(code_of(status)),
        _ => Ended::Lost,
    })
}

/// Whether a command that has run since `start` must end because of `--hold-at-most`.
fn is_held_too_long(run: &Run, start: &Moment) -> bool {
    // The command gets SIGTERM one grace period before the limit, when the guard does not report it
    // yet. The enforcer does not know the limit, and can be one update ahead.
    let early = run.hold.grace().saturating_add(UPDATE_INTERVAL.1);
    let is_over = |limit| start.elapsed().saturating_add(early) >= limit;
    run.hold.hold_at_most.is_some_and(is_over)
}

/// Why the lock of a command that has run since `start` is lost, or will be soon.
fn loss_reason(run: &Run, guard: &Held, start: &Moment) -> String {
    match guard.check() {
        _ if is_held_too_long(run, start) => {
            "it was held for as long as --hold-at-most allows".into()
        }
        Err(LockError::Lost { reason, .. }) => reason.to_string(),
        Err(error) => error.to_string(),
        Ok(()) => "it could not be renewed in time".into(),
    }
}

/// Why a command has not succeeded. After SIGTERM, the exit code 0 proves nothing.
fn failure_of(status: ExitStatus, was_stopped: bool) -> Option<JobFailure> {
    match (status.signal(), status.code()) {
        (Some(number), _) => Some(JobFailure::Signal(number)),
        (None, Some(0)) => was_stopped.then_some(JobFailure::Cancelled),
        (None, code) => Some(JobFailure::ExitCode(code.unwrap_or_default())),
    }
}

fn code_of(status: ExitStatus) -> u8 {
    let signal = || exit::of_signal(status.signal().unwrap_or_default());
    status
        .code()
        .map_or_else(signal, |code| u8::try_from(code).unwrap_or(u8::MAX))
}
