//! The steps that cases consist of.

use std::cell::Cell;
use std::future::poll_fn;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::task::Poll;
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, Busy, DistributedLock, Grant, Holder,
    LockBackend, LockError, LockGuard, LockKey, Locks, LossReason, MAX_TTL, Moment, Owner,
    Ownership, Renew, RenewRequest, RenewalPolicy, RetryPolicy,
};
use tokio::time::{sleep, timeout};

pub(crate) use crate::cases::progress::{is_out_of_time, report_progress};
pub(crate) use crate::cases::timeouts::BOUND;
use crate::cases::timeouts::time_out;
use crate::checks::sweep::cancel_sweep;
use crate::doubles::faulty::Faulty;
use crate::eventually::happens_within;
use crate::fixture::Fixture;
use crate::gap::Gap;
use crate::strict::is_strict;

/// A ttl that does not expire during a case.
pub(crate) const HOLD: Duration = Duration::from_secs(30);

/// A ttl that is short enough to wait for.
pub(crate) const SHORT: Duration = Duration::from_millis(300);

/// An op timeout that a case can wait for. A busy or high-latency server still responds within it.
pub(crate) const OP: Duration = Duration::from_secs(1);

/// The op timeout of calls that must get a response, however busy the machine is.
pub(crate) const ANSWER: Duration = Duration::from_secs(5);

/// The ttl of a guard that is renewed.
pub(crate) const LEASE: Duration = Duration::from_secs(10);

/// The ttl of a guard that expires during a case.
pub(crate) const BRIEF: Duration = Duration::from_secs(1);

/// The ttl of a guard that is renewed first, and may expire later in the case. A request may take a
/// fifth of it.
pub(crate) const TERM: Duration = Duration::from_secs(3);

/// How much too short a wait may seem. Time is the larger of two clocks, and one of them may stand
/// still meanwhile.
pub(crate) const EARLY: Duration = Duration::from_millis(50);

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) const MILLISECOND: Duration = Duration::from_millis(1);

/// The maximum number of concurrent requests of one client. A store may process them one by one.
pub(crate) const AT_ONCE: usize = 16;

/// A key that no other case uses, ending in `name`.
pub(crate) fn key<F: Fixture>(fixture: &F, name: &str) -> LockKey {
    thread_local! {
        static NEXT: Cell<u64> = const { Cell::new(0) };
    }
    let number = NEXT.replace(NEXT.get() + 1);
    let unique = match std::thread::current().name() {
        // The hash of a key affects the order of events, so a repeated run needs the same keys.
        Some(test) if is_paused(fixture) && is_strict() => {
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(test);
            format!("{hash:016x}")
        }
        _ => owner().expose()[..16].to_owned(),
    };
    let name = format!("case-{unique}-{number}:{name}");
    LockKey::with_prefix(fixture.prefix(), name).expect("a valid key")
}

/// Calls `each` with all `items`, [`AT_ONCE`] at a time, because one by one takes long with a slow
/// store. All calls run in one task, which is then the one that panics.
pub(crate) async fn with_all<T, Fut: Future>(
    items: impl IntoIterator<Item = T>,
    mut each: impl FnMut(T) -> Fut,
) -> Vec<Fut::Output> {
    let (mut items, mut done) = (items.into_iter(), Vec::new());
    loop {
        let some = items.by_ref().take(AT_ONCE);
        let mut some: Vec<_> = some.map(|item| Box::pin(each(item))).collect();
        if some.is_empty() {
            return done;
        }
        poll_fn(|context| {
            some.retain_mut(|one| match one.as_mut().poll(context) {
                Poll::Ready(output) => {
                    report_progress();
                    done.push(output);
                    false
                }
                Poll::Pending => true,
            });
            if some.is_empty() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}

/// Whether the fixture lives in virtual time.
pub(crate) fn is_paused(fixture: &impl Fixture) -> bool {
    fixture.constants().paused
}

/// The unit to which the fixture's store rounds up a ttl.
pub(crate) fn resolution(fixture: &impl Fixture) -> Duration {
    fixture.constants().resolution
}

fn configured<F: Fixture>(fixture: &F, locks: Locks) -> Locks {
    locks
        .with_prefix(fixture.prefix())
        .with_local_handoff(fixture.constants().passing_on)
}

/// `Locks` with a client of their own, as an application has them. `lock(key.name())` is the lock
/// of a [`key`].
pub(crate) async fn locks<F: Fixture>(fixture: &F) -> Locks {
    configured(fixture, Locks::new(fixture.client().await))
}

/// Like [`locks`], with a client that records its calls and applies the effects that the case sets.
pub(crate) async fn watched_locks<F: Fixture>(fixture: &F) -> (Faulty<F::Backend>, Locks) {
    let client = Faulty::around(fixture.client().await);
    let locks = configured(fixture, Locks::new(client.clone()));
    (client, locks)
}

/// Like [`watched_locks`], and each call takes 2 ms in each direction. So it can be dropped halfway
/// with any store.
pub(crate) async fn distant_locks<F: Fixture>(fixture: &F) -> (Faulty<F::Backend>, Locks) {
    let (client, locks) = watched_locks(fixture).await;
    (client.with_latency(2 * MILLISECOND), locks)
}

/// The retry policy for many waiters of a lock that is held for milliseconds. It also works without
/// wake-ups.
pub(crate) fn eager() -> RetryPolicy {
    RetryPolicy::backoff(2 * MILLISECOND, 20 * MILLISECOND).give_up_after(6 * BOUND)
}

/// Other `Locks` of the same client. They ask the store even while a guard of the first `Locks` is
/// held.
pub(crate) fn beside<F: Fixture>(fixture: &F, client: &Faulty<F::Backend>) -> Locks {
    configured(fixture, Locks::new(client.clone()))
}

/// The lock of `key`, with the ttl [`LEASE`] and a renewal every 100 ms. A busy machine may miss
/// many of them.
pub(crate) fn renewed(fixture: &impl Fixture, locks: &Locks, key: &LockKey) -> DistributedLock {
    // Renewals without a pause would keep all other writers from a record.
    let times = if fixture.constants().slow { 10 } else { 100 };
    let renewal = RenewalPolicy::per_ttl(times);
    let lock = locks.lock(key.name()).with_ttl(LEASE);
    lock.with_renewal(renewal).with_op_timeout(ANSWER)
}

/// The lock of `key`, with the ttl [`HOLD`] and without renewals.
pub(crate) fn unrenewed(locks: &Locks, key: &LockKey) -> DistributedLock {
    let renewal = RenewalPolicy::never();
    let lock = locks.lock(key.name()).with_ttl(HOLD);
    lock.with_renewal(renewal).with_op_timeout(ANSWER)
}

/// The lock of `key`, with the ttl [`BRIEF`] and without renewals. Its grants may come late,
/// because a busy machine is slow.
pub(crate) fn brief(locks: &Locks, key: &LockKey) -> DistributedLock {
    unrenewed(locks, key)
        .with_ttl(BRIEF)
        .with_op_timeout(BRIEF * 4 / 5)
        .with_min_validity(MILLISECOND)
}

/// Whether the release of a [`brief`] guard past its deadline, which was sent at `asked`, got no
/// response in time. A busy machine can cause that.
pub(crate) fn is_late(released: &Result<(), LockError>, asked: Moment) -> bool {
    let is_unconfirmed = matches!(
        released,
        Err(LockError::Lost {
            reason: LossReason::Unconfirmed,
            ..
        })
    );
    is_unconfirmed && asked.elapsed() >= BRIEF * 4 / 5
}

/// Returns the loss that a release has reported. The store must have responded.
#[track_caller]
pub(crate) fn loss_of(released: Result<(), LockError>) -> Option<LossReason> {
    match released {
        Err(LockError::Lost { reason, .. }) => Some(reason),
        other => {
            other.expect("a release gets a response");
            None
        }
    }
}

/// Acquires a lock that must be granted. Failures that a busy machine can cause are retried.
pub(crate) async fn hold(lock: &DistributedLock) -> LockGuard {
    let guard = lock.acquire().await;
    guard.unwrap_or_else(|error| {
        let failure = format!("{} should be granted: {error}", lock.key());
        assert!(error.is_retryable(), "{failure}");
        time_out(failure)
    })
}

/// Checks that the entry of `guard` does not expire before the guard's deadline.
pub(crate) async fn assert_outlives<F: Fixture>(
    fixture: &F,
    backend: &impl LockBackend,
    guard: &LockGuard,
) {
    let (asked, believed) = (Moment::now(), guard.remaining());
    let found = inspect(backend, guard.key()).await;
    let left = found.and_then(|holder| holder.remaining);
    assert!(
        left.unwrap_or_default() + asked.elapsed() + resolution(fixture) >= believed,
        "the entry of {} lasts {left:?}, but its guard lasts {believed:?}",
        guard.key()
    );
}

/// Waits until `guard` reports that it is lost, and returns the reason.
pub(crate) async fn loss(guard: &LockGuard) -> LossReason {
    let loss = timeout(BOUND, guard.lost()).await;
    loss.unwrap_or_else(|_| panic!("{guard:?} is not lost within {BOUND:?}"))
}

pub(crate) fn owner() -> Owner {
    Owner::fresh(None).expect("the system has randomness")
}

pub(crate) fn labelled(label: &str) -> Owner {
    Owner::fresh(Some(label)).expect("a valid label")
}

/// Makes an attempt that must get a response. After a transient failure it is retried, because it
/// was not applied. For example, a store waits for its replicas only for a part of the ttl, which
/// may be too short on a busy machine.
pub(crate) async fn attempt(
    backend: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
    ttl: Duration,
) -> Attempt {
    answered(backend, AcquireRequest::new(key, owner, ttl)).await
}

/// Like [`attempt`], with any request.
pub(crate) async fn answered(backend: &impl LockBackend, request: AcquireRequest<'_>) -> Attempt {
    let start = Moment::now();
    // A new or restarted store may grant no lock for one recovery pause.
    let pause = backend.capabilities().recovery_pause.unwrap_or_default();
    loop {
        match backend.try_acquire(request).await {
            Ok(attempt) => return attempt,
            Err(error) => match error.pause_left() {
                Some(left) if start.elapsed() < pause + BOUND => sleep(left).await,
                _ => assert_passes("an attempt", &error, start),
            },
        }
        sleep(MILLISECOND).await;
    }
}

/// Checks that a request that was first made at `start` may be retried after this failure.
fn assert_passes(request: &str, error: &BackendError, start: Moment) {
    let is_transient = error.kind() == BackendErrorKind::Transient;
    let again = is_transient && start.elapsed() < BOUND;
    assert!(again, "{request} gets a response: {error:?}");
}

/// Makes an attempt that must be granted.
pub(crate) async fn take<F: Fixture>(
    fixture: &F,
    backend: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
    ttl: Duration,
) -> Grant {
    match attempt(backend, key, owner, ttl).await {
        Attempt::Granted(grant) => {
            assert_ends(fixture, backend, key, ttl).await;
            grant
        }
        Attempt::Busy(busy) => panic!("{key} should be free and is busy: {busy:?}"),
    }
}

/// Checks that an entry has an expiry time, and that it is not later than requested, apart from
/// rounding. This follows each grant and each renewal, in every case.
async fn assert_ends<F: Fixture>(
    fixture: &F,
    backend: &impl LockBackend,
    key: &LockKey,
    ttl: Duration,
) {
    let Some(holder) = inspect(backend, key).await else {
        // The entry has already expired.
        return;
    };
    let left = holder.remaining;
    let left = left.unwrap_or_else(|| panic!("the entry of {key} has no expiry"));
    assert!(
        left <= ttl + resolution(fixture),
        "the entry of {key} lasts {left:?}, but {ttl:?} was requested"
    );
}

/// Makes an attempt that must be rejected as busy.
pub(crate) async fn refused(backend: &impl LockBackend, key: &LockKey, owner: &Owner) -> Busy {
    match attempt(backend, key, owner, HOLD).await {
        Attempt::Busy(busy) => busy,
        Attempt::Granted(grant) => panic!("{key} is held and was granted again: {grant:?}"),
    }
}

/// Renews one entry, in a batch of its own. After a transient failure, this is retried as in
/// [`attempt`].
pub(crate) async fn renew<F: Fixture>(
    fixture: &F,
    backend: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
    ttl: Duration,
    how: Renew,
) -> Ownership {
    let start = Moment::now();
    let answer = loop {
        let mut answers = backend
            .renew(&[RenewRequest::new(key, owner, ttl, how)])
            .await;
        assert_eq!(answers.len(), 1, "one renewal, one response");
        match answers.remove(0) {
            Ok(answer) => break answer,
            // Also after an unknown outcome, because a second renewal does the same.
            Err(error) if error.may_have_been_applied() && start.elapsed() < BOUND => {}
            Err(error) => assert_passes("a renewal", &error, start),
        }
        sleep(MILLISECOND).await;
    };
    if answer == Ownership::Held {
        // `AtLeast` keeps the remaining time if it is longer.
        let most = if how == Renew::Exactly { ttl } else { MAX_TTL };
        assert_ends(fixture, backend, key, most).await;
    }
    answer
}

pub(crate) async fn release(backend: &impl LockBackend, key: &LockKey, owner: &Owner) -> Ownership {
    backend
        .release(key, owner)
        .await
        .expect("a release gets a response")
}

/// Makes an inspection that must get a response. After a transient failure it is retried: a quorum
/// with a member that is down cannot tell the state while only one other member has the entry.
pub(crate) async fn inspect(backend: &impl LockBackend, key: &LockKey) -> Option<Holder> {
    let start = Moment::now();
    loop {
        match backend.inspect(key).await {
            Ok(holder) => return holder,
            Err(error) => assert_passes("an inspection", &error, start),
        }
        sleep(MILLISECOND).await;
    }
}

pub(crate) async fn is_free(backend: &impl LockBackend, key: &LockKey) -> bool {
    inspect(backend, key).await.is_none()
}

/// The remaining time of the entry of `key`, which must exist and have an expiry time.
pub(crate) async fn remaining(backend: &impl LockBackend, key: &LockKey) -> Duration {
    let holder = backend
        .inspect(key)
        .await
        .expect("an inspection gets a response");
    let holder = holder.unwrap_or_else(|| panic!("{key} should be held and is free"));
    holder
        .remaining
        .unwrap_or_else(|| panic!("the entry of {key} has no expiry"))
}

/// Checks that the entry of `key` lasts at least `ttl` from `asked`, a moment before the request,
/// and at most `ttl` from now, apart from the store's resolution.
pub(crate) async fn assert_lasts<F: Fixture>(
    fixture: &F,
    backend: &impl LockBackend,
    key: &LockKey,
    ttl: Duration,
    asked: Moment,
) {
    let left = remaining(backend, key).await;
    let least = ttl.saturating_sub(asked.elapsed() + resolution(fixture));
    assert!(
        left >= least,
        "the entry of {key} lasts {left:?} and should last {least:?}"
    );
    assert!(
        left <= ttl + resolution(fixture),
        "the entry of {key} lasts {left:?}, but {ttl:?} was requested"
    );
}

/// Runs [`cancel_sweep`]. In real time, repeats it until a complete run has waited, because a
/// server may respond before the client waits.
///
/// If connections can be cut, at least one future must be dropped while it waits.
pub(crate) async fn sweep<F: Fixture, Fut: Future>(
    fixture: &F,
    mut make: impl FnMut(usize) -> Fut,
    mut check: impl AsyncFnMut(usize),
) {
    let may_never_wait = is_paused(fixture) || fixture.constants().has_gap(&Gap::CutConnections);
    let (start, mut rounds, mut most) = (Moment::now(), 0, 0);
    while most < 3 {
        most = cancel_sweep(&mut make, &mut check).await.max(most);
        rounds += 1;
        let is_over = if may_never_wait {
            is_paused(fixture) || rounds == 50
        } else {
            start.elapsed() > BOUND
        };
        if is_over {
            break;
        }
    }
    assert!(
        may_never_wait || most > 1,
        "no future was dropped while it waited"
    );
}

/// Acquires `key` for `owner`, and waits until the entry has expired. It does not use the fixture's
/// hook, which may delete what the store keeps of an expired entry.
pub(crate) async fn take_and_let_end<F: Fixture>(
    fixture: &F,
    backend: &F::Backend,
    key: &LockKey,
    owner: &Owner,
) -> Grant {
    let grant = take(fixture, backend, key, owner, SHORT).await;
    sleep(SHORT).await;
    eventually("the entry expires", async || is_free(backend, key).await).await;
    // Other clients may see the expiry later.
    sleep(resolution(fixture)).await;
    grant
}

/// Measures virtual and real time, and reports the longer one. A blocked thread shows only in real
/// time.
#[derive(Clone, Copy)]
pub(crate) struct Stopwatch(Moment, std::time::Instant);

impl Stopwatch {
    #[allow(
        clippy::disallowed_methods,
        reason = "a blocked thread shows only in real time"
    )]
    pub(crate) fn start() -> Self {
        Self(Moment::now(), std::time::Instant::now())
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.0.elapsed().max(self.1.elapsed())
    }
}

/// Waits until `key` is free.
pub(crate) async fn comes_free(backend: &impl LockBackend, key: &LockKey) {
    let free = async || is_free(backend, key).await;
    eventually(&format!("{key} is free again"), free).await;
}

/// Calls `ask` until it returns true, for at most [`BOUND`].
pub(crate) async fn eventually(what: &str, ask: impl AsyncFnMut() -> bool) {
    eventually_within(BOUND, what, ask).await;
}

/// Like [`eventually()`], with another time limit.
pub(crate) async fn eventually_within(bound: Duration, what: &str, ask: impl AsyncFnMut() -> bool) {
    if !happens_within(bound, ask).await {
        time_out(format_args!("did not happen within {bound:?}: {what}"));
    }
}
