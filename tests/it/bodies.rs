//! A future stores the application's body once, and drops it as soon as the lock is lost.
#![allow(clippy::large_futures, reason = "the subject of these tests")]

use std::future::{pending, poll_fn};
use std::hint::black_box;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use fencelock::{Lock, LockError, LockProvider, Locks, MemoryBackend, Per, locked};
use futures_util::FutureExt as _;
use tokio::runtime::{Builder, Handle};
use tokio::task::yield_now;

const LARGE: usize = 200_000;

async fn work<const BYTES: usize>() -> Result<(), LockError> {
    let buffer = [0_u8; BYTES];
    yield_now().await;
    black_box(&buffer);
    Ok(())
}

/// An election around a job around a lock.
async fn nested<const BYTES: usize>(locks: &Locks) -> Result<Option<()>, LockError> {
    let job = locks.lock("job").once_per(Per::Day);
    let election = locks.election("leader");
    let lead = async |_| {
        job.with(async |_| locks.with("k", async |_| work::<BYTES>().await).await)
            .await
    };
    election.run(lead).await?
}

#[locked("k", locks = locks)]
async fn with_one_lock(locks: &Locks) -> Result<(), LockError> {
    work::<LARGE>().await
}

#[locked("a", "b", locks = locks)]
async fn with_two_locks(locks: &Locks) -> Result<(), LockError> {
    work::<LARGE>().await
}

#[locked("job", once_per = "day", locks = locks)]
async fn daily(locks: &Locks) -> Result<Option<()>, LockError> {
    work::<LARGE>().await.map(Some)
}

/// The size of the future that `call` would return.
fn size<F: Future>(_call: impl FnOnce() -> F) -> usize {
    size_of::<F>()
}

#[tokio::test(start_paused = true)]
async fn each_call_stores_its_body_once() {
    let locks = Locks::new(MemoryBackend::new());
    let set = locks.all(["a", "b"]);
    let job = locks.lock("job").once_per(Per::Day);
    let guard = locks.lock("k").acquire().await.unwrap();
    let guards = set.acquire().await.unwrap();
    let election = locks.election("leader");
    let term = election.run(async |term| term).await.unwrap();
    let lock: &dyn Lock = &locks.lock("k");
    let provider: &dyn LockProvider = &locks;
    let work = work::<LARGE>;
    let sizes = [
        size(|| nested::<LARGE>(&locks)),
        size(|| locks.run("k", async |_| work().await)),
        size(|| locks.try_run("k", async |_| work().await)),
        size(|| locks.try_with("k", async |_| work().await)),
        size(|| lock.run(async |_| work().await)),
        size(|| lock.try_with(async |_| work().await)),
        size(|| provider.with("k", async |_| work().await)),
        size(|| set.run(async |_| work().await)),
        size(|| set.with(async |_| work().await)),
        size(|| job.try_run(async |_| work().await)),
        size(|| job.repeat(pending::<()>(), async |_| work().await)),
        size(|| guard.run(work())),
        size(|| guards.run(work())),
        size(|| term.run(work())),
        size(|| with_one_lock(&locks)),
        size(|| with_two_locks(&locks)),
        size(|| daily(&locks)),
    ];
    println!("{sizes:?}");
    let allowed = LARGE..=LARGE * 13 / 10;
    assert!(sizes.iter().all(|size| allowed.contains(size)));
}

#[test]
fn a_nested_body_of_64_kb_runs_on_the_stack_of_a_tokio_worker() {
    let worker = std::thread::Builder::new().stack_size(2 << 20).spawn(|| {
        let mut runtime = Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async { nested::<64_000>(&Locks::new(MemoryBackend::new())).await })
    });
    assert_eq!(worker.unwrap().join().unwrap().unwrap(), Some(()));
}

#[tokio::test(start_paused = true)]
async fn six_nested_calls_compile_in_a_spawned_task() {
    macro_rules! nest {
        ($locks:ident) => { work::<1>().await };
        ($locks:ident $name:literal $($rest:literal)*) => {
            $locks.with($name, async |_| nest!($locks $($rest)*)).await
        };
    }
    let locks = Locks::new(MemoryBackend::new());
    let task = Handle::current().spawn(async move { nest!(locks "a" "b" "c" "d" "e" "f") });
    task.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_loss_drops_the_body_although_the_caller_keeps_the_future() {
    let locks = Locks::new(MemoryBackend::new());
    let guard = locks.lock("k").acquire().await.unwrap();
    let resource = Arc::new(());
    let used = Arc::clone(&resource);
    let mut run = pin!(guard.run(async move {
        pending::<()>().await;
        drop(used);
    }));
    assert!(run.as_mut().now_or_never().is_none());
    assert_eq!(Arc::strong_count(&resource), 2);
    assert!(locks.shutdown().await);
    assert!(run.as_mut().await.unwrap_err().is_lost());
    assert_eq!(Arc::strong_count(&resource), 1);
}

#[tokio::test(start_paused = true)]
async fn a_panic_drops_the_body_while_it_unwinds() {
    let locks = Locks::new(MemoryBackend::new());
    let guard = locks.lock("k").acquire().await.unwrap();
    let mutex = Mutex::new(0);
    let value = mutex.lock().unwrap();
    let body = poll_fn::<(), _>(move |_| panic!("at {value}"));
    let mut run = pin!(AssertUnwindSafe(guard.run(body)).catch_unwind());
    assert!(run.as_mut().now_or_never().unwrap().is_err());
    assert!(mutex.is_poisoned());
}
