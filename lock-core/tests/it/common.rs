//! Helpers for all tests.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, DistributedLock, Holder, LockBackend,
    LockError, LockGuard, LockKey, LockOptions, Locks, Moment, Owner, Ownership, Place,
    RenewRequest, RetryPolicy, Wakeup, Wakeups,
};
pub(crate) use lock_testkit::eventually_blocking as eventually;
use lock_testkit::{LeakCheck, Op, Record, Scripted};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::timeout;

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// The default ttl.
pub(crate) const TTL: Duration = Duration::from_secs(30);

/// The default op timeout of the default ttl.
pub(crate) const OP: Duration = Duration::from_secs(2);

/// How much longer than expected something may take in virtual time: timers round up, and retries
/// have short delays.
pub(crate) const SLACK: Duration = Duration::from_millis(50);

/// How long a cleanup may take.
pub(crate) const CLEAN: Duration = Duration::from_millis(4200);

pub(crate) fn locks(backend: &Scripted) -> Locks {
    Locks::new(backend.clone())
}

/// The lock that the tests are about.
pub(crate) fn lock(backend: &Scripted) -> DistributedLock {
    locks(backend).lock("k")
}

/// An error of unknown outcome.
pub(crate) fn cut() -> BackendError {
    BackendError::unknown("cut")
}

/// An error without an effect, after which a retry may succeed.
pub(crate) fn refused() -> BackendError {
    BackendError::transient("refused")
}

pub(crate) fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    Handle::current().spawn(future)
}

pub(crate) fn is_free(backend: &Scripted) -> bool {
    backend.entries().is_empty()
}

/// When the calls of `op` were made, counted from `start`.
pub(crate) fn times(backend: &Scripted, op: Op) -> Vec<Duration> {
    let start = backend.calls().first().expect("a call").at;
    let records = backend.calls_of(op);
    records.iter().map(|record| record.at - start).collect()
}

/// Whether `actual` is `expected`, or more by up to the slack. A loss is signalled up to a
/// millisecond early.
pub(crate) fn is_about(actual: Duration, expected: Duration) -> bool {
    (expected.saturating_sub(MS)..expected + SLACK).contains(&actual)
}

pub(crate) async fn timed<F: Future>(future: F) -> (F::Output, Duration) {
    let start = Moment::now();
    let output = future.await;
    (output, start.elapsed())
}

/// Checks that no entry, subscription or task remains after `within`.
pub(crate) async fn assert_quiet(backend: &Scripted, leaks: &LeakCheck, within: Duration) {
    let start = Moment::now();
    while !is_free(backend) || backend.subscriptions() > 0 {
        let elapsed = start.elapsed();
        let (entries, subscriptions) = (backend.entries(), backend.subscriptions());
        assert!(
            elapsed < within,
            "after {elapsed:?}: {entries:?}, {subscriptions} subscriptions"
        );
        tokio::time::sleep(MS).await;
    }
    // The schedule's task wakes up once more before it ends.
    leaks.assert_none(TTL).await;
    assert!(is_free(backend), "the entry exists again");
}

/// An attempt every `delay`, without a time limit.
pub(crate) fn every(delay: Duration) -> RetryPolicy {
    RetryPolicy::every(delay).wait_forever()
}

pub(crate) fn owners(records: &[Record]) -> Vec<Owner> {
    records
        .iter()
        .map(|record| record.owner.clone().expect("an owner"))
        .collect()
}

/// How long an offer is reserved for one waiter: `OFFER_TIMEOUT` in `engine/queue/mod.rs`.
pub(crate) const OFFER: Duration = Duration::from_millis(250);

/// A task that waits for a lock.
pub(crate) type Waiting = JoinHandle<Result<LockGuard, LockError>>;

pub(crate) type Acquiring = Pin<Box<dyn Future<Output = Result<LockGuard, LockError>> + Send>>;

pub(crate) fn acquiring(lock: &DistributedLock) -> Acquiring {
    let lock = lock.clone();
    Box::pin(async move { lock.acquire().await })
}

pub(crate) fn waiter(lock: &DistributedLock) -> Waiting {
    spawn(acquiring(lock))
}

/// Waiters that are in the queue in this order.
pub(crate) async fn waiters(lock: &DistributedLock, count: usize) -> Vec<Waiting> {
    let mut waiters = Vec::new();
    for _ in 0..count {
        waiters.push(waiter(lock));
        yield_now().await;
    }
    waiters
}

pub(crate) async fn soon<F: Future>(what: &str, future: F) -> F::Output {
    match timeout(10 * MS, future).await {
        Ok(output) => output,
        Err(_) => panic!("not soon: {what}"),
    }
}

pub(crate) async fn poll_once<F: Future + ?Sized>(future: &mut Pin<Box<F>>) {
    let polled = poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await;
    assert!(polled.is_pending());
}

/// Only a wake-up or an offer ends the wait.
pub(crate) fn patient(lock: DistributedLock) -> DistributedLock {
    let options = LockOptions::default().with_recheck(HOUR);
    lock.with_options(options.with_wait(24 * HOUR))
}

pub(crate) fn count(backend: &Scripted, op: Op) -> usize {
    backend.calls_of(op).len()
}

/// A runtime on one thread, in real time.
pub(crate) fn single() -> Runtime {
    Builder::new_current_thread().enable_time().build().unwrap()
}

/// A runtime on two threads, in real time.
pub(crate) fn multi() -> Runtime {
    let builder = &mut Builder::new_multi_thread();
    builder.worker_threads(2).enable_time().build().unwrap()
}

/// A runtime on one thread, in virtual time of its own: its clock moves only while the test drives
/// it.
///
/// It skips to the next timer as soon as its tasks wait. So never let it wait for another thread.
pub(crate) fn paused() -> Runtime {
    let builder = &mut Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap()
}

/// A scripted backend that misbehaves in ways that no script has.
#[derive(Debug, Clone)]
pub(crate) struct Odd {
    pub(crate) inner: Scripted,
    /// The next attempt is applied, but panics instead of answering.
    pub(crate) panics_once: Arc<AtomicBool>,
    /// Every subscription wakes its waiter all the time.
    pub(crate) restless: bool,
    /// Every busy answer returns a new place in the store's queue.
    pub(crate) shuffles: bool,
    /// Wake-ups arrive so late that the releasing task can try again first.
    pub(crate) wakes_late: bool,
    /// Every grant has a single fencing token, however many were requested.
    pub(crate) grants_one_token: bool,
}

impl Odd {
    pub(crate) fn new(inner: &Scripted) -> Self {
        Self {
            inner: inner.clone(),
            panics_once: Arc::default(),
            restless: false,
            shuffles: false,
            wakes_late: false,
            grants_one_token: false,
        }
    }
}

#[async_trait]
impl LockBackend for Odd {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let request = match self.grants_one_token {
            true => request.with_tokens(1),
            false => request,
        };
        let answer = self.inner.try_acquire(request).await;
        assert!(
            !self.panics_once.swap(false, Ordering::SeqCst),
            "scripted panic after it was applied"
        );
        match answer {
            Ok(Attempt::Busy(busy)) if self.shuffles => {
                let place = Place::new(self.inner.calls().len().to_string());
                Ok(Attempt::Busy(busy.with_place(place)))
            }
            other => other,
        }
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        self.inner.renew(renewals).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.inner.release(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.inner.inspect(key).await
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        Some(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Wakeups for Odd {
    async fn subscribe(
        &self,
        key: &LockKey,
        place: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        let wakeups = self.inner.wakeups().expect("it has wake-ups");
        let wakeup = wakeups.subscribe(key, place).await?;
        Ok(match (self.restless, self.wakes_late) {
            (true, _) => Box::new(Restless),
            (false, true) => Box::new(Late(wakeup)),
            (false, false) => wakeup,
        })
    }

    async fn leave(&self, key: &LockKey, place: &Place) -> Result<(), BackendError> {
        let wakeups = self.inner.wakeups().expect("it has wake-ups");
        wakeups.leave(key, place).await
    }
}

#[derive(Debug)]
struct Late(Box<dyn Wakeup>);

#[async_trait]
impl Wakeup for Late {
    async fn notified(&mut self) {
        self.0.notified().await;
        for _ in 0..20 {
            yield_now().await;
        }
    }
}

#[derive(Debug)]
struct Restless;

#[async_trait]
impl Wakeup for Restless {
    async fn notified(&mut self) {}
}

/// A runtime in virtual time, for one run of a simulation. The jitter of retries and renewals
/// follows from `seed`.
pub(crate) fn seeded(seed: u64) -> tokio::runtime::Runtime {
    let runtime = paused();
    // A thread's first reading of a paused clock applies `FENCELOCK_SEED`, so it must come first.
    let _ = runtime.block_on(async { lock_core::Moment::now() });
    fastrand::seed(seed);
    runtime
}

/// Sets a flag when it is dropped.
pub(crate) struct Flag(Arc<AtomicBool>);

impl Drop for Flag {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

pub(crate) fn flag() -> (Flag, Arc<AtomicBool>) {
    let seen = Arc::new(AtomicBool::new(false));
    (Flag(Arc::clone(&seen)), seen)
}

/// The reason of the loss that a release has reported.
#[track_caller]
pub(crate) fn loss_of(released: Result<(), lock_core::LockError>) -> lock_core::LossReason {
    match released {
        Err(lock_core::LockError::Lost { reason, .. }) => reason,
        other => panic!("no loss: {other:?}"),
    }
}
