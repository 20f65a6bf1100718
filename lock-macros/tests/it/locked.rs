//! What a `#[locked]` function does: it takes the lock, runs the body, stops the body if the lock
//! is lost, and releases the lock. In virtual time.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fencelock::{LockError, LockSetGuard, Locks, LossReason, MemoryBackend, Moment, locked};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// How much longer than expected something may take in virtual time.
const SLACK: Duration = Duration::from_millis(50);

#[locked("report:{id}", ttl = "10s", wait = "1m30s", locks = locks)]
async fn report(locks: &Locks, id: u64, work: Duration) -> Result<&'static str, LockError> {
    sleep(work).await;
    Ok("done")
}

#[locked("report:{id}", wait = "0s", on_busy = "skip", locks = locks)]
async fn skipped(locks: &Locks, id: u64) -> Result<Option<u64>, LockError> {
    Ok(Some(id))
}

#[locked("report:{id}", wait = "5s", on_busy = "skip", locks = locks)]
async fn skipped_later(locks: &Locks, id: u64) -> Result<Option<u64>, LockError> {
    Ok(Some(id))
}

#[locked("short", ttl = "1s", renew = false, locks = locks)]
async fn without_renewal(locks: &Locks, work: Duration) -> Result<(), LockError> {
    sleep(work).await;
    Ok(())
}

fn memory() -> (MemoryBackend, Locks) {
    let backend = MemoryBackend::new();
    (backend.clone(), Locks::new(backend))
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_held_while_the_body_runs_and_no_longer() {
    let (backend, locks) = memory();
    // The work takes three times the ttl, so the lock must be renewed.
    let running = report(&locks, 7, 30 * SECOND);
    let watching = async {
        sleep(29 * SECOND).await;
        let remaining = locks
            .lock("report:7")
            .status()
            .await
            .unwrap()
            .unwrap()
            .remaining;
        assert!(remaining.unwrap() <= 10 * SECOND, "{remaining:?}");
        assert!(locks.lock("report:8").status().await.unwrap().is_none());
    };
    let (done, ()) = tokio::join!(running, watching);
    assert_eq!(done.unwrap(), "done");
    assert!(backend.is_empty());
}

#[tokio::test(start_paused = true)]
async fn calls_with_the_same_key_wait_for_each_other() {
    let (_, locks) = memory();
    let start = Moment::now();
    let (one, two, other) = tokio::join!(
        report(&locks, 1, 60 * SECOND),
        report(&locks, 1, 60 * SECOND),
        async {
            report(&locks, 2, 60 * SECOND).await.unwrap();
            start.elapsed()
        }
    );
    assert_eq!((one.unwrap(), two.unwrap()), ("done", "done"));
    assert!(start.elapsed() >= 120 * SECOND && other < 60 * SECOND + SLACK);
}

#[tokio::test(start_paused = true)]
async fn a_busy_lock_is_an_error_when_the_wait_is_over() {
    let (_, locks) = memory();
    let _held = locks
        .lock(("report", 7))
        .with_label("other")
        .acquire()
        .await
        .unwrap();
    let start = Moment::now();
    let error = report(&locks, 7, SECOND).await.unwrap_err();
    assert_matches!(error, LockError::TimedOut { .. });
    assert_eq!(error.holder().unwrap().label.as_deref(), Some("other"));
    assert!((90 * SECOND..90 * SECOND + SLACK).contains(&start.elapsed()));
}

#[tokio::test(start_paused = true)]
async fn on_busy_skip_skips_the_call() {
    let (backend, locks) = memory();
    assert_eq!(skipped(&locks, 7).await.unwrap(), Some(7));

    let held = locks.lock(("report", 7)).acquire().await.unwrap();
    let start = Moment::now();
    assert_eq!(skipped(&locks, 7).await.unwrap(), None);
    assert!(start.elapsed() < SLACK);
    assert_eq!(skipped_later(&locks, 7).await.unwrap(), None);
    assert!(start.elapsed() >= 5 * SECOND);
    assert_eq!(skipped(&locks, 8).await.unwrap(), Some(8));

    let (later, ()) = tokio::join!(skipped_later(&locks, 7), async {
        sleep(SECOND).await;
        held.release().await.unwrap();
    });
    assert_eq!(later.unwrap(), Some(7));

    // An unknown outcome or a shutdown does not mean that the lock is busy.
    backend.partition();
    assert_matches!(skipped(&locks, 7).await, Err(LockError::Unknown { .. }));
    let closed = memory().1;
    closed.shutdown().await;
    assert_matches!(skipped(&closed, 7).await, Err(LockError::Closed { .. }));
}

#[tokio::test(start_paused = true)]
async fn with_every_the_body_runs_once_per_period() {
    #[locked("weekly", ttl = "10s", wait = "0s", every = "7d", on_busy = "skip", locks = locks)]
    async fn weekly(locks: &Locks, fails: bool) -> Result<Option<()>, LockError> {
        sleep(60 * SECOND).await;
        if fails {
            return Err(fencelock::LockKey::new("").unwrap_err());
        }
        Ok(Some(()))
    }

    let (backend, locks) = memory();
    assert!(weekly(&locks, true).await.is_err());
    assert!(backend.is_empty(), "a body that failed did not do the work");
    assert!(weekly(&locks, false).await.unwrap().is_some());
    assert!(weekly(&locks, false).await.unwrap().is_none());
    let week = 7 * 24 * 3600 * SECOND;
    sleep(week - 62 * SECOND).await;
    assert!(weekly(&locks, false).await.unwrap().is_none());
    sleep(2 * SECOND).await;
    assert!(weekly(&locks, false).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn readers_run_together_and_a_writer_alone() {
    #[locked("prices", shared, locks = locks)]
    async fn read(locks: &Locks) -> Result<(), LockError> {
        sleep(10 * SECOND).await;
        Ok(())
    }
    #[locked("prices", locks = locks)]
    async fn write(locks: &Locks) -> Result<(), LockError> {
        sleep(10 * SECOND).await;
        Ok(())
    }

    let (backend, locks) = memory();
    let start = Moment::now();
    let (one, two, writer, late) = tokio::join!(
        read(&locks),
        read(&locks),
        async {
            sleep(SECOND).await;
            write(&locks).await.map(|()| start.elapsed())
        },
        async {
            sleep(2 * SECOND).await;
            read(&locks).await.map(|()| start.elapsed())
        }
    );
    one.and(two).unwrap();
    for (end, seconds) in [(writer, 20), (late, 30)] {
        let (end, expected) = (end.unwrap(), seconds * SECOND);
        assert!((expected..expected + SLACK).contains(&end), "{end:?}");
    }
    assert!(backend.is_empty());
}

#[tokio::test(start_paused = true)]
async fn at_most_limits_the_calls_that_run_at_the_same_time() {
    #[locked("export", at_most = 2, wait = "0s", on_busy = "skip", locks = locks)]
    async fn export(locks: &Locks) -> Result<Option<()>, LockError> {
        sleep(SECOND).await;
        Ok(Some(()))
    }

    let (backend, locks) = memory();
    for _ in 0..2 {
        let calls = tokio::join!(export(&locks), export(&locks), export(&locks));
        let ran = <[_; 3]>::from(calls).map(|call| call.unwrap().is_some());
        assert_eq!(ran.into_iter().filter(|ran| *ran).count(), 2);
        assert!(backend.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn with_permits_and_every_the_body_runs_so_often_per_period() {
    #[locked("mail", permits = 2, wait = "0s", every = "1h", on_busy = "skip", locks = locks)]
    async fn mail(locks: &Locks) -> Result<Option<()>, LockError> {
        Ok(Some(()))
    }

    let (_, locks) = memory();
    for _ in 0..2 {
        for expected in [Some(()), Some(()), None] {
            assert_eq!(mail(&locks).await.unwrap(), expected);
        }
        sleep(3600 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_function_with_several_keys_holds_all_locks_or_none() {
    #[locked(
        "account:{from}",
        "account:{to}",
        wait = "0s", on_busy = "skip", locks = locks, guard
    )]
    async fn transfer(locks: &Locks, from: u64, to: u64) -> Result<Option<usize>, LockError> {
        sleep(SECOND).await;
        let held: &LockSetGuard = guard;
        Ok(Some(held.guards().len()))
    }

    let (backend, locks) = memory();
    assert_eq!(transfer(&locks, 7, 3).await.unwrap(), Some(2));
    assert_eq!(transfer(&locks, 7, 7).await.unwrap(), Some(1));
    assert!(backend.is_empty());

    let busy = locks.lock(("account", 7)).acquire().await.unwrap();
    assert_eq!(transfer(&locks, 7, 3).await.unwrap(), None);
    sleep(SECOND).await;
    assert_eq!(backend.len(), 1, "only the busy one");
    busy.release().await.unwrap();

    let evicting = async {
        sleep(SECOND / 2).await;
        backend.steal("account:7", "thief", 60 * SECOND).unwrap();
    };
    let (lost, ()) = tokio::join!(transfer(&locks, 7, 3), evicting);
    assert_matches!(lost, Err(LockError::Lost { .. }));
    assert_eq!(backend.len(), 1, "the other lock is released");
}

#[tokio::test(start_paused = true)]
async fn several_locks_are_kept_for_a_period() {
    #[locked("a", "b", wait = "0s", every = "1h", on_busy = "skip", locks = locks)]
    async fn hourly(locks: &Locks) -> Result<Option<()>, LockError> {
        Ok(Some(()))
    }

    let (backend, locks) = memory();
    for expected in [Some(()), None] {
        assert_eq!(hourly(&locks).await.unwrap(), expected);
        assert_eq!(backend.len(), 2);
    }
    sleep(3600 * SECOND).await;
    assert_eq!(hourly(&locks).await.unwrap(), Some(()));
}

#[tokio::test(start_paused = true)]
async fn the_body_is_dropped_when_its_lock_is_lost() {
    struct Stopped(Arc<AtomicBool>);
    impl Drop for Stopped {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    #[locked("job", locks = locks)]
    async fn job(locks: &Locks, on_stop: Stopped) -> Result<(), LockError> {
        let _on_stop = on_stop;
        pending().await
    }

    let (backend, locks) = memory();
    let stopped = Arc::new(AtomicBool::new(false));
    let stealing = async {
        sleep(SECOND).await;
        backend.steal("job", "thief", 60 * SECOND).unwrap();
    };
    let (lost, ()) = tokio::join!(job(&locks, Stopped(Arc::clone(&stopped))), stealing);
    match lost.unwrap_err() {
        LockError::Lost { reason, .. } => assert_eq!(reason, LossReason::Taken),
        other => panic!("{other:?}"),
    }
    assert!(stopped.load(Ordering::SeqCst));
    assert_eq!(backend.len(), 1, "the other owner's lock is not released");
}

#[tokio::test(start_paused = true)]
async fn a_body_that_ends_after_the_deadline_is_an_error() {
    #[locked("job", ttl = "1s", renew = false, locks = locks)]
    async fn job(locks: &Locks, late: bool) -> Result<&'static str, LockError> {
        if late {
            // The function is not polled in between, so it cannot stop the body.
            tokio::time::advance(2 * SECOND).await;
        }
        Ok("done")
    }

    let (_, locks) = memory();
    assert_eq!(job(&locks, false).await.unwrap(), "done");
    assert_matches!(job(&locks, true).await, Err(LockError::Lost { .. }));
}

#[tokio::test(start_paused = true)]
async fn without_renewal_the_body_ends_with_the_ttl() {
    let (_, locks) = memory();
    without_renewal(&locks, SECOND / 2).await.unwrap();
    let start = Moment::now();
    let lost = without_renewal(&locks, 60 * SECOND).await.unwrap_err();
    assert_matches!(lost, LockError::Lost { .. });
    assert!(start.elapsed() < SECOND + SLACK);
}

#[tokio::test(start_paused = true)]
async fn arguments_are_dropped_before_the_lock_is_released() {
    struct Witness(MemoryBackend, Arc<AtomicBool>);
    impl Drop for Witness {
        fn drop(&mut self) {
            self.1.store(self.0.len() == 1, Ordering::SeqCst);
        }
    }

    #[locked("job", locks = locks)]
    async fn job(locks: Locks, witness: Witness, fail: bool) -> Result<(), LockError> {
        if fail {
            return Err(fencelock::LockKey::new("").unwrap_err());
        }
        let _ = witness.0.len();
        Ok(())
    }

    for fail in [false, true] {
        let (backend, locks) = memory();
        let held = Arc::new(AtomicBool::new(false));
        let witness = Witness(backend.clone(), Arc::clone(&held));
        assert_eq!(job(locks, witness, fail).await.is_err(), fail);
        assert!(held.load(Ordering::SeqCst) && backend.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_a_call_or_a_panic_releases_the_lock() {
    #[locked("job", locks = locks)]
    async fn job(locks: Locks, panics: bool) -> Result<(), LockError> {
        assert!(!panics, "on purpose");
        pending().await
    }

    let (backend, locks) = memory();
    assert!(timeout(SECOND, job(locks.clone(), false)).await.is_err());
    sleep(SECOND).await;
    assert!(backend.is_empty());

    let panicked = tokio::spawn(job(locks, true)).await;
    assert!(panicked.unwrap_err().is_panic());
    sleep(SECOND).await;
    assert!(backend.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_the_ttl_are_those_of_lock_core() {
    #[locked("short", ttl = "10ms", locks = locks)]
    async fn shortest(locks: &Locks) -> Result<(), LockError> {
        Ok(())
    }
    #[locked("long", ttl = "24h", locks = locks)]
    async fn longest(locks: &Locks) -> Result<(), LockError> {
        Ok(())
    }

    let (_, locks) = memory();
    shortest(&locks).await.unwrap();
    longest(&locks).await.unwrap();
    assert_eq!(fencelock::MIN_TTL, Duration::from_millis(10));
    assert_eq!(fencelock::MAX_TTL, Duration::from_secs(24 * 3600));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_key_is_an_error() {
    #[locked("{name}", locks = locks)]
    async fn named(locks: &Locks, name: &str) -> Result<(), LockError> {
        Ok(())
    }

    let (_, locks) = memory();
    assert_matches!(named(&locks, "").await, Err(LockError::Invalid { .. }));
    assert_matches!(
        named(&locks, &"x".repeat(600)).await,
        Err(LockError::Invalid { .. })
    );
    named(&locks, "x").await.unwrap();
}

#[locked("job:{name}", once_per = "month", wait = "forever", locks = locks, guard)]
async fn monthly(locks: &Locks, name: &str, fails: bool) -> std::io::Result<Option<String>> {
    if fails {
        return Err(std::io::Error::other("disk full"));
    }
    Ok(Some(guard.period().to_string()))
}

#[locked("mail", once_per = "month", any_result, wait = "0", on_busy = "skip", locks = locks)]
async fn mail(locks: &Locks) -> std::io::Result<Option<()>> {
    Err(std::io::Error::other("no such address"))
}

#[tokio::test(start_paused = true)]
async fn once_per_runs_the_body_until_it_succeeds_or_once_with_any_result() {
    let (_, locks) = memory();
    monthly(&locks, "a", true).await.unwrap_err();
    for name in ["a", "b"] {
        let period = monthly(&locks, name, false).await.unwrap().unwrap();
        assert!(period.starts_with("month 2"), "{period}");
        assert_eq!(monthly(&locks, name, true).await.unwrap(), None);
    }
    mail(&locks).await.unwrap_err();
    assert_eq!(mail(&locks).await.unwrap(), None);
}
