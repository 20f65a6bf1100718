//! How large a case is and how long it may take: in the usual run, in the long run, and on a slow
//! store.

use std::time::Duration;

use lock_core::{LockBackend, LockKey, Moment};

use super::steps::{MILLISECOND, inspect};
use crate::cases::progress::{is_out_of_time, report_progress};
use crate::fixture::Fixture;
use crate::skip::skip;

fn is_long_run() -> bool {
    std::env::var_os("FENCELOCK_LONG").is_some()
}

/// `usual`, or `long` if the environment variable `FENCELOCK_LONG` is set.
pub(crate) fn scaled<T>(usual: T, long: T) -> T {
    if is_long_run() { long } else { usual }
}

/// `count`, or a sixth of it on a [slow](Fixture::SLOW) store.
pub(crate) fn affordable(fixture: &impl Fixture, count: usize) -> usize {
    if fixture.constants().slow {
        scaled(count.div_ceil(6), count)
    } else {
        count
    }
}

/// How long one case may take, in virtual time if the fixture is paused.
pub(crate) fn case_timeout() -> Duration {
    Duration::from_secs(scaled(120, 1800))
}

/// Whether a case that began at `start` has had enough time. Outside strict mode, a slow store
/// skips the remaining rounds, because they only repeat the earlier ones.
pub(crate) fn is_enough(start: Moment) -> bool {
    is_out_of_time(start, case_timeout() / 3)
}

/// The numbers of `planned` rounds. Each counts as progress, and [`is_enough`] may end them early.
pub(crate) fn rounds(planned: usize) -> impl Iterator<Item = usize> {
    let start = Moment::now();
    (0..planned).take_while(move |&done| {
        report_progress();
        let is_over = is_enough(start);
        if is_over {
            skip_if_incomplete(done, planned);
        }
        !is_over
    })
}

/// Marks the case as skipped if [`is_enough`] has ended it early. Call it after all assertions.
pub(crate) fn skip_if_incomplete(done: usize, planned: usize) {
    if done < planned {
        println!("{done} of {planned} rounds were checked");
        skip("the store is too slow for all rounds of the case");
    }
}

/// How much longer than 30 ms the store takes for a request. This extends some limits of the long
/// run. In the usual run it is zero.
pub(crate) async fn extra_latency(backend: &impl LockBackend, key: &LockKey) -> Duration {
    if !is_long_run() {
        return Duration::ZERO;
    }
    // The first request may have to connect.
    inspect(backend, key).await;
    let start = Moment::now();
    inspect(backend, key).await;
    start.elapsed().saturating_sub(30 * MILLISECOND)
}

/// How long a greedy holder works in each turn: about as many round trips as a waiter needs to see
/// the holder and claim the next turn. This is a millisecond if the store responds within 30 ms.
pub(crate) async fn work_of_a_turn(backend: &impl LockBackend, key: &LockKey) -> Duration {
    // The minimum leaves out the time to connect, and stalls of the machine. The cases allow for at
    // most 300 ms.
    let mut latency = 300 * MILLISECOND;
    for _ in 0..3 {
        let start = Moment::now();
        inspect(backend, key).await;
        latency = latency.min(start.elapsed());
    }
    MILLISECOND + 6 * latency.saturating_sub(30 * MILLISECOND)
}
