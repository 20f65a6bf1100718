//! The only module that reads the clock. Elapsed time is never underestimated, and the wall clock
//! decides no deadline.

use std::panic::catch_unwind;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

/// The farthest deadline: 30 years, which every clock can represent.
const FARTHEST: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// Origin of [`Reading`], so that a reading is a single number.
#[allow(clippy::disallowed_methods, reason = "this is the clock module")]
static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

/// A point in time, read from two clocks at once.
///
/// The time between two moments is the larger of what both clocks report:
///
/// - tokio's clock, which is virtual in a paused test;
/// - on Linux `CLOCK_BOOTTIME`, and on macOS `CLOCK_MONOTONIC` (clock_gettime(2)), which also count
///   time that the system is suspended.
///
/// So elapsed time is never underestimated, and a lease is never believed to last longer than it
/// does.
///
/// Durations between moments do not always add up, because each takes the larger clock. To compare
/// end times that were computed from different moments, keep each as a [`Deadline`].
///
/// # In a paused test
///
/// Real time also counts in a paused test: a machine that stalls for a second uses up a second of
/// each ttl.
///
/// With the feature `test-util`, which `lock-testkit` turns on, the system's clock follows tokio's
/// paused clock. All time of a paused test is then virtual, and its outcome does not depend on the
/// machine. Use `suspend` to simulate a suspended system. Where tokio's clock is not paused, the
/// feature changes nothing.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    running: Reading,
    /// The clock that counts suspended time, in nanoseconds; zero on systems without one.
    boot: u64,
}

/// A moment in the future, reached as soon as either clock reaches it.
///
/// [`later`](Self::later) and [`earlier`](Self::earlier) compare each clock separately, so the
/// order of two deadlines never changes.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    running: Reading,
    boot: u64,
}

/// A reading of tokio's clock alone: for timers and for display, not for decisions about a lease.
///
/// In nanoseconds since [`START`]; negative if a paused clock was stopped before that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reading(i64);

impl Moment {
    /// Reads both clocks. It never panics, so a destructor may call it.
    #[must_use]
    pub fn now() -> Self {
        let (running, boot) = cfg_select! {
            feature = "test-util" => in_a_test(),
            _ => (tokio_now(), since_boot()),
        };
        Self {
            running: Reading::of(running),
            boot,
        }
    }

    /// The time from this moment until `later`; zero if `later` is earlier.
    #[must_use]
    #[inline]
    pub fn until(&self, later: &Self) -> Duration {
        let running = later.running.nanos_since(self.running);
        Duration::from_nanos(running.max(later.boot.saturating_sub(self.boot)))
    }

    /// The time since this moment.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.until(&Self::now())
    }

    /// The deadline `time` after this moment; at most 30 years.
    #[must_use]
    #[inline]
    pub fn after(&self, time: Duration) -> Deadline {
        let time = nanos(time);
        Deadline {
            running: Reading(self.running.0.saturating_add_unsigned(time)),
            boot: self.boot.saturating_add(time),
        }
    }

    /// This moment on tokio's clock alone.
    pub(crate) fn reading(&self) -> Reading {
        self.running
    }
}

impl Deadline {
    /// The time left until the deadline; zero once it is reached.
    #[must_use]
    #[inline]
    pub fn left(&self, now: &Moment) -> Duration {
        let running = self.running.nanos_since(now.running);
        let left = if HAS_BOOT_CLOCK || cfg!(feature = "test-util") {
            running.min(self.boot.saturating_sub(now.boot))
        } else {
            running
        };
        Duration::from_nanos(left)
    }

    /// The deadline on tokio's clock alone.
    pub(crate) fn reading(&self) -> Reading {
        self.running
    }

    /// The time since the deadline; zero until it is reached.
    #[must_use]
    pub fn past(&self, now: &Moment) -> Duration {
        let running = now.running.nanos_since(self.running);
        Duration::from_nanos(running.max(now.boot.saturating_sub(self.boot)))
    }

    /// The later of both deadlines: reached once both are.
    #[must_use]
    pub fn later(self, other: Self) -> Self {
        Self {
            running: self.running.max(other.running),
            boot: self.boot.max(other.boot),
        }
    }

    /// The earlier of both deadlines: reached once one of them is.
    #[must_use]
    pub fn earlier(self, other: Self) -> Self {
        Self {
            running: self.running.min(other.running),
            boot: self.boot.min(other.boot),
        }
    }
}

impl Reading {
    fn of(instant: Instant) -> Self {
        let (start, instant) = (*START, instant.into_std());
        let signed = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
        Self(match instant.checked_duration_since(start) {
            Some(since) => signed(since),
            None => signed(start.saturating_duration_since(instant)).saturating_neg(),
        })
    }

    /// The corresponding instant of tokio's clock.
    pub(crate) fn instant(self) -> Instant {
        let from_start = Duration::from_nanos(self.0.unsigned_abs());
        let instant = if self.0 < 0 {
            START.checked_sub(from_start)
        } else {
            START.checked_add(from_start)
        };
        Instant::from_std(instant.unwrap_or(*START))
    }

    /// The reading `time` later; at most 30 years.
    #[inline]
    pub(crate) fn after(self, time: Duration) -> Self {
        Self(self.0.saturating_add_unsigned(nanos(time)))
    }

    /// The reading `time` earlier; at most 30 years.
    pub(crate) fn before(self, time: Duration) -> Self {
        Self(self.0.saturating_sub_unsigned(nanos(time)))
    }

    /// The time from this reading until `later`; zero if `later` is earlier.
    pub(crate) fn until(self, later: Self) -> Duration {
        Duration::from_nanos(later.nanos_since(self))
    }

    #[inline]
    fn nanos_since(self, earlier: Self) -> u64 {
        u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or_default()
    }
}

/// Reads tokio's clock. Once a test has paused that clock, tokio looks it up in a thread-local, and
/// panics while the thread is being destroyed. Guards are dropped then, and get the real time.
#[allow(clippy::disallowed_methods, reason = "this is the clock module")]
fn tokio_now() -> Instant {
    catch_unwind(Instant::now).unwrap_or_else(|_| std::time::Instant::now().into())
}

/// Whether [`since_boot`] has a clock, which also counts time that the system is suspended.
const HAS_BOOT_CLOCK: bool = cfg!(any(target_os = "linux", target_vendor = "apple"));

#[cfg(any(target_os = "linux", target_vendor = "apple"))]
fn since_boot() -> u64 {
    #[cfg(target_os = "linux")]
    const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Boottime;
    // `std::time::Instant` reads `CLOCK_UPTIME_RAW` there, which stops during sleep.
    #[cfg(target_vendor = "apple")]
    const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;
    let time = rustix::time::clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    let rest = u64::try_from(time.tv_nsec).unwrap_or_default();
    seconds.saturating_mul(1_000_000_000).saturating_add(rest)
}

#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
fn since_boot() -> u64 {
    0
}

#[cfg(feature = "test-util")]
thread_local! {
    /// Nanoseconds that tests added with [`suspend`].
    static SUSPENDED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Pretends that the system was suspended for `time`, as seen by this thread: tokio's clock stands
/// still, and the time of leases goes on. At most 30 years. For tests.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use std::time::Duration;
/// use fencelock::{Moment, suspend};
///
/// let start = Moment::now();
/// suspend(Duration::from_secs(60));
/// assert!(start.elapsed() >= Duration::from_secs(60));
/// ```
#[cfg(feature = "test-util")]
pub fn suspend(time: Duration) {
    SUSPENDED.with(|suspended| suspended.set(suspended.get().saturating_add(nanos(time))));
}

/// Whether the clock of the current runtime is not the real one, because a test has paused it.
#[allow(clippy::disallowed_methods, reason = "this is the clock module")]
pub(crate) fn is_virtual() -> bool {
    let differs = || {
        let before = std::time::Instant::now();
        let now = tokio_now().into_std();
        !(before..=std::time::Instant::now()).contains(&now)
    };
    // Real time can pass a paused clock during one comparison, but not during two.
    differs() || cfg!(feature = "test-util") && differs()
}

/// Moves `time` by as much as the paused clock of a test is ahead of the real one, or behind it,
/// and by the time of `suspend`. A test with a fixed date counts from that date instead.
#[cfg(feature = "calendar")]
#[allow(clippy::disallowed_methods, reason = "this is the clock module")]
pub(crate) fn in_virtual_time(time: std::time::SystemTime) -> std::time::SystemTime {
    let (real, paused) = (std::time::Instant::now(), tokio_now().into_std());
    #[cfg(feature = "test-util")]
    let (time, real) = match super::seed::start_date() {
        Some(date) => (date, super::seed::begin_test(paused.into()).into_std()),
        None => (time, real),
    };
    #[cfg(feature = "test-util")]
    let time = time
        .checked_add(Duration::from_nanos(SUSPENDED.get()))
        .unwrap_or(time);
    let moved = match paused.checked_duration_since(real) {
        Some(ahead) => time.checked_add(ahead),
        None => time.checked_sub(real.saturating_duration_since(paused)),
    };
    moved.unwrap_or(time)
}

/// Reads both clocks in a build for tests. If tokio's clock is paused, the second clock follows it.
#[cfg(feature = "test-util")]
#[allow(clippy::disallowed_methods, reason = "this is the clock module")]
fn in_a_test() -> (Instant, u64) {
    /// Both clocks at the same moment.
    static BOTH: LazyLock<(std::time::Instant, u64)> =
        LazyLock::new(|| (std::time::Instant::now(), since_boot()));
    let (start, boot_then) = *BOTH;
    let suspended = SUSPENDED.get();
    for _ in 0..100 {
        let before = std::time::Instant::now();
        let running = tokio_now();
        let real = running.into_std();
        if !(before..=std::time::Instant::now()).contains(&real) {
            super::seed::begin_test(running);
            let boot = boot_then
                .saturating_add(nanos(real.saturating_duration_since(start)))
                .saturating_sub(nanos(start.saturating_duration_since(real)));
            return (running, boot.saturating_add(suspended));
        }
        let boot = since_boot();
        // If tokio's clock has not moved, real time may just have passed a paused clock.
        if tokio_now() != running {
            return (running, boot.saturating_add(suspended));
        }
    }
    (tokio_now(), since_boot().saturating_add(suspended))
}

/// The time in nanoseconds, limited to 30 years.
#[inline]
fn nanos(time: Duration) -> u64 {
    u64::try_from(time.min(FARTHEST).as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn later(moment: Moment, running: Duration, boot: Duration) -> Moment {
        Moment {
            running: moment.running.after(running),
            boot: moment.boot + nanos(boot),
        }
    }

    #[test]
    fn elapsed_time_is_the_larger_of_both_clocks() {
        let start = Moment::now();
        assert_eq!(start.until(&later(start, SECOND, Duration::ZERO)), SECOND);
        // Suspended for ten seconds, while tokio's clock stood still.
        assert_eq!(start.until(&later(start, SECOND, 11 * SECOND)), 11 * SECOND);
        // Time never elapses backwards.
        assert_eq!(later(start, SECOND, SECOND).until(&start), Duration::ZERO);
    }

    #[test]
    fn a_deadline_is_reached_when_either_clock_gets_there() {
        let start = Moment::now();
        let deadline = start.after(3 * SECOND);
        for (running, boot, left, past) in [
            (0, 0, 3, 0),
            (2, 1, 1, 0),
            (1, 2, 1, 0),
            (0, 4, 0, 1),
            (9, 0, 0, 6),
        ] {
            let now = later(start, running * SECOND, boot * SECOND);
            assert_eq!(
                (deadline.left(&now), deadline.past(&now)),
                (left * SECOND, past * SECOND),
                "{running} {boot}"
            );
        }
        assert_eq!(start.after(Duration::MAX).left(&start), FARTHEST);
    }

    #[test]
    fn the_order_of_deadlines_does_not_depend_on_the_clocks() {
        let start = Moment::now();
        let moments: Vec<_> = (0..6)
            .flat_map(|running| {
                (0..6).map(move |boot| later(start, running * SECOND, boot * SECOND))
            })
            .collect();
        for one in &moments {
            for other in &moments {
                let (one, other) = (one.after(4 * SECOND), other.after(SECOND));
                let (late, early) = (one.later(other), one.earlier(other));
                for now in &moments {
                    let lefts = (one.left(now), other.left(now));
                    assert!(late.left(now) >= lefts.0.max(lefts.1));
                    assert!(early.left(now) == lefts.0.min(lefts.1));
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    #[allow(clippy::disallowed_methods, reason = "this is the clock module")]
    async fn a_reading_converts_back_to_its_instant() {
        let now = Instant::now();
        for instant in [now, now + 3600 * SECOND, now - SECOND, now - 60 * SECOND] {
            assert_eq!(Reading::of(instant).instant(), instant);
        }
        let (early, late) = (Reading::of(now - SECOND), Reading::of(now + SECOND));
        assert!(early < late);
        assert_eq!(early.until(late), 2 * SECOND);
        assert_eq!(late.until(early), Duration::ZERO);
        assert_eq!(early.after(2 * SECOND), late);
        assert_eq!(late.before(2 * SECOND), early);
    }

    #[tokio::test(start_paused = true)]
    async fn elapsed_time_is_virtual_in_a_paused_test() {
        let start = Moment::now();
        tokio::time::sleep(3600 * SECOND).await;
        assert!(start.elapsed() >= 3600 * SECOND);
    }

    #[cfg(all(
        any(target_os = "linux", target_vendor = "apple"),
        not(feature = "test-util")
    ))]
    #[tokio::test(start_paused = true)]
    async fn real_time_counts_while_tokios_clock_is_paused() {
        let start = Moment::now();
        std::thread::sleep(Duration::from_millis(20));
        assert!(start.elapsed() >= Duration::from_millis(20));
    }

    #[cfg(feature = "test-util")]
    #[tokio::test(start_paused = true)]
    async fn only_suspended_time_counts_while_tokios_clock_is_paused() {
        let start = Moment::now();
        let deadline = start.after(2 * SECOND);
        std::thread::sleep(Duration::from_millis(20));
        assert_eq!(start.elapsed(), Duration::ZERO);
        tokio::time::advance(SECOND).await;
        assert_eq!(start.elapsed(), SECOND);
        suspend(SECOND);
        assert_eq!(start.elapsed(), 2 * SECOND);
        assert_eq!(deadline.left(&Moment::now()), Duration::ZERO);
        assert_eq!(start.reading().until(Moment::now().reading()), SECOND);
    }

    #[cfg(feature = "test-util")]
    #[tokio::test]
    async fn both_clocks_are_real_unless_paused() {
        let (boot, start) = (since_boot(), Moment::now());
        std::thread::sleep(Duration::from_millis(20));
        let elapsed = start.elapsed();
        assert!(elapsed >= Duration::from_millis(20));
        if HAS_BOOT_CLOCK {
            let all = Duration::from_nanos(since_boot() - boot);
            assert!(
                elapsed <= all + Duration::from_millis(1),
                "{elapsed:?} of {all:?}"
            );
        }
    }
}
