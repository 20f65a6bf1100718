//! `fencelock run` and `fencelock lead`: take the lock, run the command while the lock is held, and
//! release the lock. A leader does that again if it has lost its lock.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use fencelock::{LocalHandoff, LockError, LockSet, LockSetGuard, Locks, Moment, RenewalPolicy};
use rustix::process::Signal;
use tokio::select;
use tokio::time::{sleep, timeout};

use crate::args::Run;
use crate::command::{Plan, Running};
use crate::enforcer;
use crate::environment::{environment, runs_under};
use crate::exit;
use crate::failure::{Failure, message};
use crate::label::default_label;
use crate::print_error;
use crate::signals::Signals;
use crate::store::{Connecting, Store};
use crate::terminal::end_as_interrupted;

/// How often the lock is renewed per ttl, and the longest time for one request. Two requests over a
/// dead connection, and one over the next, must end before the command gets SIGTERM.
const RENEWALS_PER_TTL: u32 = 10;
const MAX_REQUEST_TIME: Duration = Duration::from_secs(2);

/// How often the enforcer gets the current deadline: this often per ttl, with a pause between these
/// bounds.
const UPDATES_PER_TTL: u32 = 20;
const UPDATE_INTERVAL: (Duration, Duration) = (Duration::from_millis(25), Duration::from_secs(1));

/// How long to wait for the store after the lock was lost. The entry expires soon in any case.
const CLEANUP_AFTER_LOSS: Duration = Duration::from_secs(1);

/// How long before the deadline the command is killed: a quarter of the grace, within these bounds.
const MARGIN: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Takes the lock and runs the command. Returns the exit code.
pub(crate) async fn run(run: Run) -> Result<u8, Failure> {
    let code = run_under_lock(&run).await?;
    if code == exit::of_signal(Signal::INT.as_raw()) {
        end_as_interrupted();
    }
    Ok(code)
}

async fn run_under_lock(run: &Run) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    check_times(run)?;
    // Waiting for a lock includes waiting for its store.
    let connecting = if run.one_attempt {
        Connecting::Now
    } else {
        Connecting::NowOrLater
    };
    let store = match signals
        .unless_ended(Store::open(&run.store, connecting))
        .await
    {
        Ok(store) => store?,
        Err(signal) => return Ok(exit::of_signal(signal.as_raw())),
    };
    let locks = locks(&store.locks, run);
    let result = loop {
        let result = match signals.unless_ended(acquire(&store, &locks, run)).await {
            // The attempt may have taken the lock. The shutdown below releases it.
            Err(signal) => Ok(Ended::Exited(exit::of_signal(signal.as_raw()), Ok(()))),
            Ok(Err(failure)) => Err(failure),
            Ok(Ok(guard)) => hold(run, &store, guard, &mut signals).await,
        };
        let is_lost = matches!(result, Ok(Ended::Lost));
        if !is_lost || !run.leads || signals.must_end {
            break result;
        }
    };
    // Until this has ended, the library repeats releases that got no answer.
    let cleanup = store.locks.shutdown();
    let is_free = match &result {
        Ok(Ended::Lost) => timeout(CLEANUP_AFTER_LOSS, cleanup).await.is_ok(),
        _ => cleanup.await,
    };
    let Ended::Exited(code, released) = result? else {
        return Ok(exit::LOST);
    };
    if let Some(error) = released.err().filter(|_| !is_free) {
        print_error(&format_args!(
            "the command has ended, but its lock was not released: {error}"
        ));
    }
    Ok(code)
}

/// Refuses options that leave the command no time to run or to end.
fn check_times(run: &Run) -> Result<(), Failure> {
    let (ttl, grace) = (run.hold.ttl, run.hold.grace());
    let (least, most) = (MARGIN.0.saturating_mul(2), divide(ttl, 2));
    if grace < least || grace > most {
        return Err(Failure::usage(format!(
            "a grace of {grace:?} does not fit a ttl of {ttl:?}: use {least:?} to {most:?}"
        )));
    }
    if let Some(limit) = run.hold.hold_at_most.filter(|limit| *limit <= grace) {
        return Err(Failure::usage(format!(
            "--hold-at-most {limit:?} leaves the command no time to run, because it gets SIGTERM {grace:?} earlier: \
             use more than the grace"
        )));
    }
    Ok(())
}

/// The locks with the names of `--key`. Most commands have one.
fn locks(locks: &Locks, run: &Run) -> LockSet {
    let mut renewal = RenewalPolicy::per_ttl(RENEWALS_PER_TTL);
    let hold = &run.hold;
    if let Some(limit) = hold.hold_at_most {
        renewal = renewal.hold_at_most(limit);
    }
    let mut locks = locks.all(&run.keys).with_ttl(hold.ttl);
    if run.shared {
        locks = locks.shared();
    } else if let Some(holders) = run.at_most {
        locks = locks.at_most(holders);
    }
    let request_time = divide(hold.ttl.saturating_sub(hold.grace()), 4);
    locks
        .with_renewal(renewal)
        .with_op_timeout(request_time.min(MAX_REQUEST_TIME))
        // One process needs one fencing token, and `status` then shows exactly that one.
        .with_local_handoff(LocalHandoff::never())
        .with_label(label(run))
        .with_wait(run.wait)
}

fn label(run: &Run) -> String {
    run.hold.label.clone().unwrap_or_else(default_label)
}

async fn acquire(store: &Store, locks: &LockSet, run: &Run) -> Result<LockSetGuard, Failure> {
    // The command around this one may have a lock together with others, and then there can be room
    // for this one too.
    let outer = async {
        for key in &run.keys {
            let lock = store.locks.lock(key);
            if runs_under(store, &lock, run).await {
                return Some(lock);
            }
        }
        None
    };
    let outer = timeout(run.wait.max(MAX_REQUEST_TIME), outer).await;
    let outer = outer.unwrap_or_default();
    let guard = if run.one_attempt || outer.is_some() {
        locks.try_acquire().await
    } else {
        locks.acquire().await
    };
    guard.map_err(|error| {
        if let Some(lock) = outer.filter(|_| error.is_busy()) {
            let message = format!(
                "fencelock already runs under the lock {}, so it would wait for itself",
                lock.key()
            );
            // Not `--busy-code`: with 0, the command around this one would take it for a success.
            return Failure::new(exit::BUSY, message);
        }
        let mut failure = Failure::from(error);
        if failure.code == exit::BUSY {
            failure.code = run.busy_code;
        }
        failure
    })
}

/// Why the command's group must be ended.
enum Outcome {
    /// The command itself has exited.
    Exited(ExitStatus),
    /// The lock is lost, or will be soon.
    Lost(String),
}

/// How a run has ended.
enum Ended {
    /// With this exit code. The release of the lock can have failed.
    Exited(u8, Result<(), LockError>),
    /// The lock was lost.
    Lost,
}

/// Runs the command under the lock.
async fn hold(
    run: &Run,
    store: &Store,
    guard: LockSetGuard,
    signals: &mut Signals,
) -> Result<Ended, Failure> {
    let (start, grace) = (Moment::now(), run.hold.grace());
    let plan = Plan {
        command: &run.hold.command,
        environment: environment(run, &label(run), &guard),
        grace,
        margin: divide(grace, 4).clamp(MARGIN.0, MARGIN.1),
        signal_command_only: run.hold.signal_command_only,
    };
    let mut running = Running::start(plan, deadline(&guard)).await?;
    let interval =
        divide(run.hold.ttl, UPDATES_PER_TTL).clamp(UPDATE_INTERVAL.0, UPDATE_INTERVAL.1);
    let outcome = loop {
        running.set_deadline(deadline(&guard)).await?;
        if let Some(status) = running.exited() {
            break Outcome::Exited(status);
        }
        let left = guard.remaining().saturating_sub(grace);
        if left.is_zero() {
            break Outcome::Lost(loss_reason(run, &guard, &start));
        }
        select! {
            biased;
            signal = signals.next() => running.receive(signal),
            reason = guard.lost() => break Outcome::Lost(reason.to_string()),
            () = sleep(left.min(interval)) => {}
        }
    };
    // The store may recover while the command ends.
    let last_error = store.backend.last_error();
    running.end().await;
    // The lock is renewed until the whole group is gone.
    let in_time = loop {
        match running.ended() {
            Some(Some(in_time)) => break in_time,
            Some(None) => {
                running.set_deadline(deadline(&guard)).await?;
                running.end().await;
            }
            None => {}
        }
        select! {
            signal = signals.next() => running.receive(signal),
            () = sleep(interval) => running.update_deadline(deadline(&guard)).await,
        }
    };
    let (reason, result) = match outcome {
        Outcome::Exited(status) if in_time && guard.is_held() => {
            let code = code_of(status);
            return Ok(Ended::Exited(code, release(run, guard, code).await));
        }
        Outcome::Exited(_) if in_time => (
            loss_reason(run, &guard, &start),
            "the command may have run without the lock at the end",
        ),
        Outcome::Exited(_) => (loss_reason(run, &guard, &start), "ended the command"),
        Outcome::Lost(reason) => (reason, "ended the command"),
    };
    // Printed only now, because a slow reader of standard error blocks this process.
    print_error(&format_args!("lost the lock: {reason}; {result}"));
    if let Some(error) = last_error {
        print_error(&format_args!("the store's last error: {}", message(&error)));
    }
    // The store may still have the entry. Dropping the guard releases it.
    drop(guard);
    Ok(Ended::Lost)
}

/// Why the lock of a command that has run since `start` is lost, or will be soon.
fn loss_reason(run: &Run, guard: &LockSetGuard, start: &Moment) -> String {
    // The command gets SIGTERM one grace before the limit, when the guard does not report it yet.
    // The enforcer does not know the limit, and can be one update ahead.
    let early = run.hold.grace().saturating_add(UPDATE_INTERVAL.1);
    let is_over = |limit| start.elapsed().saturating_add(early) >= limit;
    match guard.check() {
        _ if run.hold.hold_at_most.is_some_and(is_over) => {
            "it was held for as long as --hold-at-most allows".into()
        }
        Err(error) => error.to_string(),
        Ok(()) => "it could not be renewed in time".into(),
    }
}

/// Releases the lock, or keeps it for the rest of the period if the command has succeeded.
async fn release(run: &Run, guard: LockSetGuard, code: u8) -> Result<(), LockError> {
    let Some(period) = run.period().filter(|_| code == 0) else {
        return guard.release().await.map(drop);
    };
    // A schedule does not start each run at exactly the same time of the day or hour.
    if let Err(error) = guard.keep_for(period.mul_f64(0.99)).await {
        print_error(&format_args!(
            "the command has succeeded, but may run again too early: {error}"
        ));
    }
    Ok(())
}

fn divide(whole: Duration, by: u32) -> Duration {
    whole.checked_div(by).unwrap_or_default()
}

/// The guard's deadline on the enforcer's clock. That clock is read first, so that the result is
/// never too late.
fn deadline(guard: &LockSetGuard) -> u64 {
    let now = enforcer::now();
    let remaining = u64::try_from(guard.remaining().as_nanos()).unwrap_or(u64::MAX);
    now.saturating_add(remaining)
}

fn code_of(status: ExitStatus) -> u8 {
    let signal = || exit::of_signal(status.signal().unwrap_or_default());
    status
        .code()
        .map_or_else(signal, |code| u8::try_from(code).unwrap_or(u8::MAX))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use lock_testkit::{Effect, Op, Scripted};

    use super::*;
    use crate::args::{Arguments, Task};

    /// The clock is virtual.
    #[tokio::test(start_paused = true)]
    async fn one_lost_connection_leaves_time_to_renew_the_lock() {
        for ttl in ["1s", "3s", "15s"] {
            let arguments = ["fencelock", "run", "--key", "k", "--ttl", ttl, "--", "true"];
            let Task::Run(run) = Arguments::try_parse_from(arguments).unwrap().task else {
                panic!("it is another task");
            };
            let store = Scripted::honest();
            let locks = locks(&Locks::new(store.clone()), &run);
            let guard = locks.acquire().await.unwrap();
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
