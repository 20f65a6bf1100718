//! Runs one case of any kind: decides whether it runs, waits for its turn, and limits its time.

mod advice;
mod busy_client;
pub(crate) mod erased;
pub(crate) mod fixture_case;
pub(crate) mod load;
pub(crate) mod report;
pub(crate) mod support;
pub(crate) mod table;
mod tag;
pub(crate) mod tally;

use std::fmt::Display;
use std::pin::Pin;

use tokio::runtime::Builder;
use tokio::time::sleep;

use crate::case::Case;
use crate::cases::case_timeout;
use crate::cases::child_processes::ChildContext;
use crate::cases::progress::Progress;
use crate::cases::timeouts::{StallWatch, time_out};
use crate::runner::load::Load;
use crate::runner::tag::Tag;
use crate::skip::{not_applicable_as, skip_as};
use crate::strict::is_strict;

pub(crate) type Body<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// How a case runs on one store.
pub(crate) struct Plan<'a> {
    /// Starts the store, and calls the function of the case.
    body: Body<'a>,
    pub(crate) load: Load,
    pub(crate) is_paused: bool,
    pub(crate) is_record_store: bool,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(case: &Case, body: impl Future<Output = ()> + 'a) -> Self {
        Self {
            body: Box::pin(body),
            load: Load::of(case),
            is_paused: false,
            is_record_store: false,
        }
    }
}

/// Runs `case`, or prints why it does not run. `plan` returns the reason if the case does not apply
/// to the store.
pub(crate) fn run<'a>(
    case: &Case,
    is_here: fn() -> bool,
    plan: impl FnOnce() -> Result<Plan<'a>, String>,
) {
    let path = case.path();
    if is_left_out(case) {
        return not_applicable_as(path, "this run has only the cases of the protocol");
    }
    // The parent of a child process has checked it. A check may start the server's program, which
    // can hang under the child's wrong clock.
    if ChildContext::from_env().is_none() && !is_here() {
        return skip_as(path, "the store is not available");
    }
    let plan = match plan() {
        Ok(plan) => plan,
        Err(reason) => return not_applicable_as(path, reason),
    };
    let _turn = (!plan.is_paused).then(|| plan.load.wait_for_turn());
    let _advice = advice::OnFailure::new(&path, plan.is_record_store);
    block_on(&path, plan.is_paused, plan.body);
}

/// Whether `FENCELOCK_CASES` excludes `case` from this run.
fn is_left_out(case: &Case) -> bool {
    match std::env::var("FENCELOCK_CASES").as_deref() {
        Err(_) | Ok("") => false,
        Ok("protocol") => !case.has_tag(&Tag::Protocol),
        Ok(other) => panic!("invalid FENCELOCK_CASES: must be `protocol` or unset, got {other:?}"),
    }
}

/// Runs `run` on a new runtime.
pub(crate) fn block_on(case: &dyn Display, paused: bool, run: Body<'_>) {
    let mut builder = if paused {
        Builder::new_current_thread()
    } else {
        Builder::new_multi_thread()
    };
    // A runtime with one thread ignores this number.
    builder.worker_threads(2).enable_all().start_paused(paused);
    let progress = Progress::default();
    progress.attach_thread();
    // A stall of the machine does not advance virtual time.
    let watch = (!paused).then(StallWatch::start).unwrap_or_default();
    let (progress_of_workers, watch_of_workers) = (progress.clone(), watch.clone());
    builder.on_thread_start(move || {
        progress_of_workers.attach_thread();
        watch_of_workers.attach_thread();
    });
    let runtime = builder.build().expect("a runtime can be started");
    let limited = async {
        let limit = case_timeout();
        tokio::select! {
            biased;
            () = run => {}
            () = sleep(limit), if !is_strict() => {
                time_out(format_args!("{case} did not finish within {limit:?}"));
            }
            () = progress.stops_for(limit), if is_strict() => {
                time_out(format_args!("{case} did not finish within {limit:?} of its last progress"));
            }
        }
    };
    watch.run(|| runtime.block_on(limited));
}
