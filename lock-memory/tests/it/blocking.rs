//! Blocking locks. These tests run in real time, so ttls are long enough for a busy machine.
#![allow(clippy::disallowed_methods, reason = "a test")]

use std::assert_matches;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use lock_core::{
    BackendCall, BackendError, Capabilities, GuardPolicy, LocalHandoff, LockError, LockOptions,
    LossReason, MockLockBackend, Observed, RenewalPolicy, blocking,
};
use lock_memory::MemoryBackend;
use lock_memory::lock_core;
use lock_testkit::{Op, Scripted, eventually_blocking, stall};

const SECOND: Duration = Duration::from_secs(1);

/// How long a test waits before it fails, and the ttl of locks that must not be lost.
const PATIENCE: Duration = Duration::from_secs(60);

fn memory() -> (MemoryBackend, blocking::Locks) {
    let backend = MemoryBackend::new();
    let locks = blocking::Locks::new(lock_core::Locks::new(backend.clone())).unwrap();
    (backend, locks)
}

/// Locks of another client, as another process has them.
fn on(backend: &MemoryBackend) -> blocking::Locks {
    blocking::Locks::new(lock_core::Locks::new(backend.client())).unwrap()
}

/// `lock` with a long ttl, renewed every 600 ms.
fn renewed_often(lock: blocking::DistributedLock) -> blocking::DistributedLock {
    lock.with_ttl(PATIENCE)
        .with_renewal(RenewalPolicy::per_ttl(100))
}

/// Waits until renewals have moved `deadline`, without calling the store.
fn wait_until_renewed(deadline: impl Fn() -> Instant) {
    let before = deadline();
    eventually_blocking("it is renewed", || deadline() > before + SECOND);
}

fn is_free(locks: &blocking::Locks, name: &str) -> bool {
    locks.lock(name).status().unwrap().is_none()
}

#[test]
fn a_thread_acquires_extends_and_releases_a_lock() {
    let (backend, locks) = memory();
    let lock = locks.lock(("order", 7)).with_ttl(60 * SECOND);
    assert_eq!(lock.key().as_str(), "order:7");
    let guard = lock.acquire().unwrap();
    assert!(guard.is_held() && guard.check().is_ok());
    assert!(guard.remaining() > 50 * SECOND && guard.deadline() > Instant::now());
    assert_eq!(guard.lost_within(Duration::ZERO), None);
    guard.checkpoint();

    assert!(
        on(&backend)
            .lock("order:7")
            .try_acquire()
            .unwrap_err()
            .is_busy()
    );
    let holder = lock.status().unwrap().unwrap();
    assert_eq!(holder.fencing, guard.fencing_token());
    guard.extend(60 * SECOND).unwrap();
    assert!(guard.remaining() > 100 * SECOND);
    guard.renew_for(90 * SECOND).unwrap();
    assert!((80 * SECOND..90 * SECOND).contains(&guard.remaining()));
    assert!(guard.renew_for(Duration::ZERO).is_err());

    guard.release().unwrap();
    assert!(backend.is_empty());
    assert_matches!(locks.lock("").acquire(), Err(LockError::Invalid { .. }));
}

#[test]
fn threads_exclude_each_other_and_wait() {
    const THREADS: u32 = 4;
    const TURNS: u32 = 25;
    let (backend, _locks) = memory();
    let counter = AtomicU32::new(0);
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                let locks = on(&backend);
                let lock = locks.lock("counter").with_wait(PATIENCE);
                for _ in 0..TURNS {
                    lock.with(|_| {
                        let before = counter.load(Ordering::SeqCst);
                        thread::yield_now();
                        counter.store(before + 1, Ordering::SeqCst);
                        Ok::<_, LockError>(())
                    })
                    .unwrap();
                }
            });
        }
    });
    assert_eq!(counter.into_inner(), THREADS * TURNS);
    assert!(backend.is_empty());
}

#[test]
fn a_lock_is_renewed_while_its_thread_is_busy() {
    let (backend, locks) = memory();
    let guard = renewed_often(locks.lock("a")).acquire().unwrap();
    wait_until_renewed(|| guard.deadline());
    assert!(guard.is_held());
    assert!(on(&backend).lock("a").try_acquire().unwrap_err().is_busy());
}

#[test]
fn a_loss_is_reported() {
    let (backend, locks) = memory();
    let lock = renewed_often(locks.lock("a"));
    let guard = lock.acquire().unwrap();
    let loss = guard.loss();
    backend.steal("a", "thief", PATIENCE).unwrap();
    assert_eq!(guard.lost_within(PATIENCE), Some(LossReason::Taken));
    assert!(!guard.is_held() && !loss.is_held());
    assert_matches!(guard.check(), Err(LockError::Lost { .. }));
    assert_matches!(guard.extend(SECOND), Err(LockError::Lost { .. }));
    drop(guard);
    assert_eq!(backend.len(), 1, "the other owner's lock is not released");
    assert!(backend.evict("a"));

    // The body returns without checking the lock.
    let late = lock.with(|_| {
        backend.steal("a", "thief", PATIENCE).unwrap();
        Ok::<_, LockError>("done")
    });
    assert_matches!(late, Err(LockError::Lost { .. }));
}

#[test]
fn with_releases_after_success_error_and_panic() {
    let (backend, locks) = memory();
    let key = locks
        .with("a", |guard| Ok::<_, LockError>(guard.key().clone()))
        .unwrap();
    assert_eq!(key.as_str(), "a");
    assert!(backend.is_empty());

    let own = locks.with("a", |_| Err::<(), _>(std::io::Error::other("mine")));
    assert_eq!(own.unwrap_err().to_string(), "mine");
    assert!(backend.is_empty());

    let panicked = catch_unwind(AssertUnwindSafe(|| {
        locks.with("a", |_| -> Result<(), LockError> { panic!("on purpose") })
    }));
    assert!(panicked.is_err());
    eventually_blocking("it is released", || backend.is_empty());

    let expires = LockOptions::default().with_guard(GuardPolicy::LeaveToExpire);
    locks
        .lock("a")
        .with_options(expires)
        .with(|_| Ok::<_, LockError>(()))
        .unwrap();
    assert!(!is_free(&locks, "a"));
}

#[test]
fn a_guard_is_renewed_after_its_locks_are_dropped() {
    let (backend, locks) = memory();
    let guard = locks.lock("a").acquire().unwrap();
    drop(guard);
    eventually_blocking("it is released", || is_free(&locks, "a"));

    let guard = renewed_often(locks.lock("a")).acquire().unwrap();
    drop(locks);
    // The thread that renews it still runs.
    wait_until_renewed(|| guard.deadline());
    assert!(guard.is_held() && backend.len() == 1);
    // Dropping the last value waits for the release, so the program may end now.
    drop(guard);
    assert!(backend.is_empty());
}

#[test]
fn a_guard_can_be_left_to_expire_or_become_a_ticket() {
    let (backend, locks) = memory();
    locks.lock("a").acquire().unwrap().leave_to_expire();
    assert_eq!(backend.len(), 1);

    const MONTH: Duration = Duration::from_secs(30 * 24 * 60 * 60);
    locks
        .lock("month")
        .acquire()
        .unwrap()
        .keep_for(MONTH)
        .unwrap();
    let left = locks.lock("month").status().unwrap().unwrap().remaining;
    assert!(left.unwrap() > MONTH - PATIENCE);

    let other = on(&backend);
    let guard = locks.lock("b").acquire().unwrap();
    let token = guard.fencing_token();
    let ticket = guard.into_ticket().unwrap();
    let resumed = other.resume(&ticket).unwrap();
    assert!(resumed.is_held() && resumed.fencing_token() > token);
    assert_matches!(locks.resume(&ticket), Err(LockError::Lost { .. }));

    let guard = renewed_often(locks.lock("c")).acquire().unwrap();
    backend.steal("c", "thief", PATIENCE).unwrap();
    assert!(guard.lost_within(PATIENCE).is_some());
    let (guard, error) = guard.into_ticket().unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
    assert!(!guard.is_held());
}

#[test]
fn every_call_ends_if_the_store_does_not_answer() {
    let (backend, locks) = memory();
    let guard = locks.lock("a").acquire().unwrap();
    backend.partition();
    let start = Instant::now();
    assert_matches!(
        locks.lock("b").try_acquire(),
        Err(LockError::Unknown { .. })
    );
    assert_matches!(guard.release(), Err(LockError::Unknown { .. }));
    assert!(start.elapsed() < PATIENCE / 2);
    // Waits for two releases in the background, for at most 5 s.
    let start = Instant::now();
    drop(locks);
    assert!(start.elapsed() < PATIENCE / 2);
}

#[test]
fn after_a_shutdown_calls_are_refused() {
    let (backend, locks) = memory();
    let guard = locks.lock("a").acquire().unwrap();
    assert!(locks.shutdown());
    assert_eq!(guard.lost_within(PATIENCE), Some(LossReason::ShutDown));
    assert_matches!(locks.lock("a").acquire(), Err(LockError::Closed { .. }));
    assert!(backend.is_empty());
}

#[test]
fn blocking_locks_work_in_spawn_blocking() {
    for runtime in [
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap(),
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_time()
            .build()
            .unwrap(),
    ] {
        let backend = MemoryBackend::new();
        let shared = lock_core::Locks::new(backend.clone());
        let locks = blocking::Locks::new(shared.clone()).unwrap();
        let taken = runtime.block_on(async {
            let computing = tokio::task::spawn_blocking(move || {
                locks.with("a", |guard| {
                    thread::sleep(SECOND / 10);
                    guard.check().map(|()| 7)
                })
            });
            computing.await.unwrap()
        });
        assert_eq!(taken.unwrap(), 7);
        // The async lock was released too, because both are one lock.
        assert!(runtime.block_on(shared.lock("a").try_acquire()).is_ok());
    }
}

/// Tasks and threads use the same locks, each renewed by a runtime of its own.
#[test]
fn a_lock_that_a_thread_hands_to_a_task_is_renewed_by_the_tasks_runtime() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_time()
        .build()
        .unwrap();
    let shared = lock_core::Locks::new(MemoryBackend::new())
        .with_ttl(PATIENCE)
        .with_renewal(RenewalPolicy::per_ttl(100));
    let locks = blocking::Locks::new(shared.clone()).unwrap();
    let guard = locks.lock("a").acquire().unwrap();
    let waiting = runtime.spawn(async move { shared.lock("a").acquire().await });
    thread::sleep(SECOND / 5);
    guard.release().unwrap();
    let taken = runtime.block_on(waiting).unwrap().unwrap();
    drop(locks);
    wait_until_renewed(|| taken.deadline());
    assert!(taken.is_held());
}

/// The store grants the lock to the first holder and to the first waiter. The others get it by
/// hand-off.
#[test]
fn a_lock_is_handed_off_between_threads_and_tasks() {
    let (backend, stall) = stall::measure_blocking(|| hand_a_lock_off(SECOND / 10), || ());
    let calls = [Op::Acquire, Op::Release].map(|op| backend.calls_of(op).len());
    if calls.iter().any(|calls| *calls >= 6) {
        // After a stall, a waiter may come too late for a hand-off.
        let failure = format!("the store gets a request for most holders: {calls:?}");
        stall::fail_unless_stalled(stall, SECOND / 10, failure);
    }
}

/// Ten threads and tasks hold one lock in turn. They start one after the other, with a `pause`
/// between them.
fn hand_a_lock_off(pause: Duration) -> Scripted {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_time()
        .build()
        .unwrap();
    let backend = Scripted::honest();
    let endless = LocalHandoff::at_most(1000).within(PATIENCE);
    let shared = lock_core::Locks::new(backend.clone())
        .with_local_handoff(endless)
        .with_wait(PATIENCE);
    let locks = blocking::Locks::new(shared.clone()).unwrap();
    let first = locks.lock("a").acquire().unwrap();
    let tokens = Arc::new(Mutex::new(vec![first.fencing_token().unwrap()]));
    let inside = Arc::new(AtomicU32::new(0));
    let (mut threads, mut tasks) = (Vec::new(), Vec::new());
    for n in 0..10 {
        let (tokens, inside) = (Arc::clone(&tokens), Arc::clone(&inside));
        let enter = move |token| {
            assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
            tokens.lock().unwrap().push(token);
            inside.fetch_sub(1, Ordering::SeqCst);
        };
        if n % 2 == 0 {
            let lock = locks.lock("a");
            threads.push(thread::spawn(move || {
                let guard = lock.acquire().unwrap();
                enter(guard.fencing_token().unwrap());
                match n % 4 {
                    0 => drop(guard),
                    _ => guard.release().unwrap(),
                }
            }));
        } else {
            let lock = shared.lock("a");
            tasks.push(runtime.spawn(async move {
                let guard = lock.acquire().await.unwrap();
                enter(guard.fencing_token().unwrap());
                match n % 4 {
                    1 => drop(guard),
                    _ => guard.release().await.unwrap(),
                }
            }));
        }
        thread::sleep(pause);
    }
    first.release().unwrap();
    threads
        .into_iter()
        .for_each(|thread| thread.join().unwrap());
    for task in tasks {
        runtime.block_on(task).unwrap();
    }
    eventually_blocking("it is free", || is_free(&locks, "a"));
    let tokens = tokens.lock().unwrap();
    assert_eq!(tokens.len(), 11);
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
    backend
}

#[test]
fn blocking_locks_block_async_code_without_a_panic() {
    #[allow(clippy::unused_async, reason = "async code must run it")]
    async fn use_it() {
        let (backend, locks) = memory();
        let guard = locks.lock("a").acquire().unwrap();
        assert!(locks.lock("a").try_acquire().is_err());
        drop(locks);
        assert!(guard.is_held());
        drop(guard);
        assert!(backend.is_empty());
    }
    let single = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    single.block_on(use_it());
    single.block_on(async { tokio::task::LocalSet::new().run_until(use_it()).await });
    let multi = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .build()
        .unwrap();
    multi.block_on(use_it());
    multi.block_on(async { tokio::spawn(use_it()).await.unwrap() });
}

/// Locks that call `act` on their own thread, during the next request to the store after a test has
/// put a value into the slot. The receiver gets the result.
fn observed<T: Send + 'static, U: Send + 'static>(
    act: impl Fn(T) -> U + Send + Sync + 'static,
) -> (blocking::Locks, Arc<Mutex<Option<T>>>, mpsc::Receiver<U>) {
    let slot = Arc::new(Mutex::new(None));
    let (sender, results) = mpsc::channel();
    let observed = Observed::new(MemoryBackend::new(), {
        let slot = Arc::clone(&slot);
        move |_: &BackendCall<'_>| {
            let taken = slot.lock().unwrap().take();
            if let Some(taken) = taken {
                let _ = sender.send(act(taken));
            }
        }
    });
    let locks = blocking::Locks::new(lock_core::Locks::new(observed)).unwrap();
    (locks, slot, results)
}

#[test]
fn a_call_on_the_locks_own_thread_is_refused_because_it_would_wait_for_itself() {
    let take = |locks: blocking::Locks| locks.lock("b").try_acquire().map(drop);
    let (locks, slot, results) = observed(take);
    *slot.lock().unwrap() = Some(locks.clone());
    let guard = locks.lock("a").acquire().unwrap();
    let refused = results.recv_timeout(PATIENCE).unwrap();
    assert_matches!(refused, Err(LockError::Invalid { .. }));
    guard.release().unwrap();
}

#[test]
fn the_last_guard_and_locks_can_be_dropped_on_their_own_thread() {
    let (locks, slot, results) =
        observed(|last: (blocking::Locks, blocking::LockGuard)| drop(last));
    let guard = renewed_often(locks.lock("a")).acquire().unwrap();
    // The next renewal drops them.
    *slot.lock().unwrap() = Some((locks, guard));
    results.recv_timeout(PATIENCE).unwrap();
}

#[test]
fn connect_runs_on_the_locks_own_thread() {
    let locks = blocking::Locks::connect(async {
        // Client libraries spawn tasks, which need a runtime that keeps running.
        let (ready, connected) = tokio::sync::oneshot::channel();
        tokio::spawn(async move { ready.send(MemoryBackend::new()) });
        let backend = connected
            .await
            .map_err(|_| BackendError::transient("gone"))?;
        assert_eq!(thread::current().name(), Some("fencelock"));
        Ok(lock_core::Locks::new(backend).with_prefix("shop:"))
    });
    let guard = locks.unwrap().lock("a").acquire().unwrap();
    assert_eq!(guard.key().as_str(), "shop:a");

    let refused = blocking::Locks::connect(async { Err(BackendError::permanent("no such user")) });
    assert_eq!(refused.unwrap_err().to_string(), "no such user");
}

#[test]
fn a_panic_of_the_backend_reaches_only_the_caller() {
    let mut backend = MockLockBackend::new();
    backend.expect_capabilities().returning(Capabilities::new);
    backend.expect_wakeups().returning(|| None);
    backend
        .expect_try_acquire()
        .once()
        .returning(|_| panic!("on purpose"));
    backend
        .expect_release()
        .returning(|_, _| Ok(lock_core::Ownership::Absent));
    backend.expect_inspect().returning(|_| Ok(None));
    let locks = blocking::Locks::new(lock_core::Locks::new(backend)).unwrap();
    let panicked = catch_unwind(AssertUnwindSafe(|| locks.lock("a").try_acquire()));
    assert_eq!(
        *panicked.unwrap_err().downcast::<&str>().unwrap(),
        "on purpose"
    );
    assert_eq!(locks.lock("a").status().unwrap(), None);
}

#[test]
fn a_lock_can_have_several_holders() {
    let (backend, locks) = memory();
    let (reader, writer) = (locks.lock("a").shared(), locks.lock("a"));
    let readers = [reader.acquire(), reader.try_acquire()].map(Result::unwrap);
    assert_eq!(writer.status().unwrap().unwrap().others, 1);
    assert!(writer.try_acquire().unwrap_err().is_busy());
    for reader in readers {
        reader.release().unwrap();
    }
    let writing = writer.acquire().unwrap();
    assert!(reader.try_acquire().unwrap_err().is_busy());
    writing.release().unwrap();

    let two = locks.lock("b").permits(2);
    let permits = [two.acquire(), two.acquire()].map(Result::unwrap);
    assert!(two.try_acquire().unwrap_err().is_busy());
    for permit in permits {
        permit.release().unwrap();
    }
    assert!(backend.is_empty());
}

#[test]
fn closures_run_under_the_lock_and_their_try_forms_do_not_wait() {
    let (backend, locks) = memory();
    let other = on(&backend);
    let is_held = |_: &blocking::LockGuard| !is_free(&other, "k");
    assert!(locks.run("k", is_held).unwrap() && is_free(&other, "k"));
    assert!(locks.try_run("k", is_held).unwrap() && is_free(&other, "k"));
    let failed = locks.try_with("k", |_| lock_core::LockKey::new(""));
    assert_matches!(failed, Err(LockError::Invalid { .. }));
    assert!(is_free(&other, "k"));

    let _guard = other.lock("k").acquire().unwrap();
    let refused = locks.try_run("k", |_| panic!("has run"));
    assert_matches!(refused, Err(LockError::Busy { .. }));
    let refused = locks.try_with("k", blocking::LockGuard::check);
    assert_matches!(refused, Err(LockError::Busy { .. }));
}
