//! Ends a case that has missed a time limit. After a long stall of the machine, that proves
//! nothing, so the case is inconclusive.

use std::cell::RefCell;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use lock_core::Moment;

use crate::skip::skip;
use crate::strict::is_strict;

/// How long to wait for something that is certain to happen.
pub(crate) const BOUND: Duration = Duration::from_secs(10);

/// A shorter stall leaves a step more than half of its time.
const TOLERATED_STALL: Duration = BOUND.checked_div(2).unwrap();

/// The delay between two measurements.
const TICK: Duration = BOUND.checked_div(40).unwrap();

thread_local! {
    /// The watch of the case whose runtime has this thread.
    static CURRENT: RefCell<StallWatch> = RefCell::default();
}

/// Measures the longest stall during one case. It has its own thread, so a backend that blocks the
/// case's runtime does not count as a stall. The default measures nothing.
#[derive(Clone, Default)]
pub(crate) struct StallWatch(Option<Arc<Mutex<Ticks>>>);

struct Ticks {
    last: Moment,
    longest_gap: Duration,
}

/// The payload with which an inconclusive case unwinds outside strict mode.
struct Inconclusive;

impl StallWatch {
    /// Starts the thread, which ends after the last clone is dropped.
    pub(crate) fn start() -> Self {
        let ticks = Arc::new(Mutex::new(Ticks {
            last: Moment::now(),
            longest_gap: Duration::ZERO,
        }));
        let watched = Arc::downgrade(&ticks);
        thread::spawn(move || {
            while let Some(ticks) = watched.upgrade() {
                Self(Some(ticks)).longest_stall();
                thread::sleep(TICK);
            }
        });
        Self(Some(ticks))
    }

    /// Makes [`time_out`] on this thread use this watch.
    pub(crate) fn attach_thread(&self) {
        CURRENT.set(self.clone());
    }

    /// Runs a case on this thread. Outside strict mode, an inconclusive case is marked as skipped.
    pub(crate) fn run(&self, case: impl FnOnce()) {
        self.attach_thread();
        let result = catch_unwind(AssertUnwindSafe(case));
        CURRENT.take();
        match result {
            Ok(()) => {}
            Err(payload) if payload.is::<Inconclusive>() => skip("the machine has stalled"),
            Err(payload) => resume_unwind(payload),
        }
    }

    /// This is a measurement too, because after a stall the case may run before the watch does.
    fn longest_stall(&self) -> Duration {
        let Some(ticks) = &self.0 else {
            return Duration::ZERO;
        };
        let mut ticks = ticks.lock().unwrap_or_else(PoisonError::into_inner);
        ticks.longest_gap = ticks.longest_gap.max(ticks.last.elapsed());
        ticks.last = Moment::now();
        ticks.longest_gap.saturating_sub(TICK)
    }
}

/// Ends the current case with `failure`, which must be a missed time limit.
#[track_caller]
pub(crate) fn time_out(failure: impl Display) -> ! {
    let stall = CURRENT.with_borrow(StallWatch::longest_stall);
    assert!(stall >= TOLERATED_STALL, "{failure}");
    assert!(
        !is_strict(),
        "INCONCLUSIVE after a stall of {stall:?}: {failure}"
    );
    println!("after a stall of {stall:?}: {failure}");
    resume_unwind(Box::new(Inconclusive))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The message of a timeout after `stall`, or `None` if the case would be skipped.
    fn verdict_after(stall: Duration) -> Option<String> {
        let ticks = Ticks {
            last: Moment::now(),
            longest_gap: stall,
        };
        StallWatch(Some(Arc::new(Mutex::new(ticks)))).attach_thread();
        let payload = catch_unwind(|| time_out("too late")).unwrap_err();
        payload.downcast::<String>().ok().map(|message| *message)
    }

    #[test]
    fn only_a_long_stall_makes_a_timeout_inconclusive() {
        assert_eq!(verdict_after(BOUND / 4).as_deref(), Some("too late"));
        let verdict = verdict_after(BOUND);
        assert_eq!(verdict.is_some(), is_strict());
        assert!(verdict.is_none_or(|message| message.starts_with("INCONCLUSIVE")));
    }
}
