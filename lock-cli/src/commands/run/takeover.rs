//! `--takeover-delay`: holds the lock for some time before the command starts.

use std::time::Duration;

use tokio::time::timeout;

use crate::commands::run::held::{Held, log_state};
use crate::duration::for_people;
use crate::failure::Failure;
use crate::options::run_args::Run;

/// Rejects a delay that does not protect the command, or that leaves it no time to run.
pub(super) fn check(run: &Run) -> Result<(), Failure> {
    let Some(delay) = run.hold.takeover_delay else {
        return Ok(());
    };
    if run.once_per.is_some() || run.interval().is_some() {
        return Err(Failure::usage(
            "--takeover-delay cannot be used with --once-per or --every: a \
             store that loses the lock also loses the record of the last run",
        ));
    }
    let ttl = run.hold.ttl;
    if delay < ttl {
        return Err(Failure::usage(format!(
            "--takeover-delay {delay:?} is too short, because the previous holder can work for a \
             whole ttl: use at least {ttl:?}"
        )));
    }
    // The hold counts from the request, and the delay from its response.
    let attempt = run.hold.op_timeout.unwrap_or(run.hold.longest_op_timeout());
    let needed = delay
        .saturating_add(attempt)
        .saturating_add(run.hold.grace());
    if let Some(limit) = run.hold.hold_at_most.filter(|limit| *limit <= needed) {
        return Err(Failure::usage(format!(
            "--hold-at-most {limit:?} leaves the command no time to run, because it includes \
             the attempt, --takeover-delay and --grace: use a limit longer than {needed:?}"
        )));
    }
    Ok(())
}

/// Waits for `delay`, or until the lock is lost. Returns whether the command may start.
pub(super) async fn wait(run: &Run, guard: &Held, delay: Duration) -> bool {
    let message = format!(
        "acquired the lock; waiting for the takeover delay of {}, because a previous holder may \
         still be working",
        for_people(delay)
    );
    log_state(run, &message);
    let _ = timeout(delay, guard.lost()).await;
    // With less time left, the command would get SIGTERM as soon as it starts.
    guard.remaining() > run.hold.grace()
}
