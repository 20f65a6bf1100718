//! A request reaches the server after its connection broke, and after the client has gone on. No
//! such copy gives a second holder, and an entry without a holder ends within one ttl.
//!
//! Each case runs over both protocols, and over a busy and an idle connection: the client repeats
//! more requests after an idle time.

use futures_util::future::join_all;
use lock_testkit::tcp_proxy::{LateCopy, TcpProxy};

use crate::suite::support::*;

/// After this time the client expects that its connection may be closed. The time must really pass,
/// because updates are sent from the library's thread.
const IDLE: Duration = Duration::from_millis(5200);

/// Each protocol, with the idle time of the connection before the request.
pub const VARIANTS: [(&str, Duration); 4] = [
    ("resp2", Duration::ZERO),
    ("resp2", IDLE),
    ("resp3", Duration::ZERO),
    ("resp3", IDLE),
];

/// The label of our owners. All requests about our entries contain it.
const LABEL: &str = "late-owner";

/// Our process behind a proxy, and another process that reaches the server directly.
pub struct Stage<'a> {
    server: &'a RedisServer,
    proxy: TcpProxy,
    backend: Backend,
    ours: Locks,
    theirs: Locks,
    idle: Duration,
}

impl<'a> Stage<'a> {
    async fn new(
        server: &'a RedisServer,
        (protocol, idle): (&str, Duration),
        connect: &impl AsyncFn(String) -> Backend,
    ) -> Self {
        let proxy = TcpProxy::start(server.port());
        let backend = connect(format!("redis://{}?protocol={protocol}", proxy.address())).await;
        let prefix = format!("{protocol}:{}:", idle.as_secs());
        let options = lasting().with_renewal(RenewalPolicy::never());
        let ours = Locks::new(backend.clone()).with_options(options.with_label(LABEL));
        let ours = ours.with_prefix(&prefix);
        // The server learns the scripts, so that it can run a late copy. All connections are open.
        let guard = ours.lock("warm").try_acquire().await.unwrap();
        if backend.capabilities().any_ttl {
            guard.extend(SECOND).await.unwrap();
        }
        guard.release().await.unwrap();
        for _ in 0..2 {
            let several = (0..8).map(|n| ours.lock(("warm", n))).collect::<Vec<_>>();
            join_all(several.iter().map(works)).await;
        }
        let theirs = locks(server).await.with_prefix(&prefix);
        Self {
            server,
            proxy,
            backend,
            ours,
            theirs,
            idle,
        }
    }

    /// After the idle time, keeps the next request that contains `needle`.
    async fn keep_next(&self, needle: &str) -> LateCopy {
        sleep(self.idle).await;
        self.proxy.keep_next(needle)
    }

    /// The guard is the only holder, for as long as it believes.
    async fn assert_holds(&self, guard: LockGuard) {
        assert!(guard.is_held(), "{:?}", guard.check());
        assert_deadline_is_before_expiry(self.server, &guard);
        let other = self.theirs.lock(guard.key().name()).try_acquire().await;
        assert!(other.unwrap_err().is_busy());
        assert_eq!(guard.release().await.unwrap(), Released::Released);
    }

    /// There is no entry, or it ends within one ttl.
    fn assert_ends(&self, key: &LockKey) {
        let left = pttl(self.server, key.as_str());
        // The server rounds the end of a shared entry up.
        let ttl = i64::try_from(LASTING.as_millis()).unwrap() + 1;
        assert!(left == -2 || (0..=ttl).contains(&left), "{key}: {left}");
    }

    /// Tries all `locks` at once, and keeps the attempt for the last one.
    async fn attempts(&self, locks: &[DistributedLock]) -> (LateCopy, Vec<LockGuard>) {
        let late = self.keep_next(locks.last().unwrap().key().as_str()).await;
        let answers = join_all(locks.iter().map(DistributedLock::try_acquire)).await;
        assert!(late.is_kept());
        let guards = answers.into_iter().filter_map(|answer| {
            let failed = |error: &LockError| assert!(!error.is_busy() && error.is_retryable());
            answer.inspect_err(failed).ok()
        });
        (late, guards.collect())
    }
}

/// Runs a case with clients that `connect` returns for a URL.
pub async fn run_with(
    server: &RedisServer,
    connect: impl AsyncFn(String) -> Backend,
    case: impl AsyncFn(&Stage<'_>),
) {
    join_all(VARIANTS.map(|variant| run_variant(server, variant, &connect, &case))).await;
}

/// As [`run_with`], for one of the [`VARIANTS`].
pub async fn run_variant(
    server: &RedisServer,
    variant: (&str, Duration),
    connect: &impl AsyncFn(String) -> Backend,
    case: &impl AsyncFn(&Stage<'_>),
) {
    let stage = Box::pin(Stage::new(server, variant, connect)).await;
    Box::pin(case(&stage)).await;
}

async fn run(case: impl AsyncFn(&Stage<'_>)) {
    run_with(&RedisServer::start(), connected, case).await;
}

/// The copies of attempts for `count` locks arrive while the second copy's guard lives, while
/// another process holds the lock, and while the lock is free.
pub async fn attempts(stage: &Stage<'_>, count: usize, holders: u32) {
    let locks = |name: &str| -> Vec<_> {
        let locks = (0..count).map(|n| stage.ours.lock((name, n)).at_most(holders));
        locks.collect()
    };
    let (mut late, guards) = stage.attempts(&locks("ours")).await;
    if stage.backend.capabilities().any_ttl {
        for guard in &guards {
            guard.extend(LASTING).await.unwrap();
        }
    }
    late.deliver().await;
    for guard in guards {
        stage.assert_holds(guard).await;
    }

    let taken = locks("theirs");
    let (mut late, guards) = stage.attempts(&taken).await;
    drop(guards);
    let mut guards = Vec::new();
    for lock in &taken {
        let theirs = stage.theirs.lock(lock.key().name());
        guards.push(soon("a grant", theirs.acquire()).await.unwrap());
    }
    late.deliver().await;
    for (lock, guard) in taken.iter().zip(guards) {
        assert!(lock.try_acquire().await.unwrap_err().is_busy());
        stage.assert_holds(guard).await;
    }

    let free = locks("free");
    let (mut late, guards) = stage.attempts(&free).await;
    for guard in guards {
        guard.release().await.unwrap();
    }
    late.deliver().await;
    for lock in &free {
        stage.assert_ends(lock.key());
    }
}

#[tokio::test]
async fn a_late_exclusive_attempt_changes_no_held_lock() {
    run(async |stage| attempts(stage, 1, 1).await).await;
}

#[tokio::test]
async fn a_late_shared_attempt_changes_no_held_lock() {
    run(async |stage| attempts(stage, 1, 3).await).await;
}

#[tokio::test]
async fn a_late_batch_of_attempts_changes_no_held_lock() {
    run(async |stage| attempts(stage, 8, 1).await).await;
}

/// The same process takes the lock again before the copy arrives.
pub async fn release(stage: &Stage<'_>) {
    let lock = stage.ours.lock("k");
    let guard = lock.try_acquire().await.unwrap();
    let mut late = stage.keep_next(LABEL).await;
    if let Err(error) = guard.release().await {
        assert!(is_unknown(&error), "{error}");
    }
    assert!(late.is_kept());
    let next = soon("a grant", lock.acquire()).await.unwrap();
    late.deliver().await;
    stage.assert_holds(next).await;
}

#[tokio::test]
async fn a_late_release_leaves_the_next_holder_alone() {
    run(release).await;
}

/// The copy of an automatic renewal arrives after a later renewal, or after the release.
pub async fn renewal(stage: &Stage<'_>) {
    // More than the idle time passes between two renewals.
    let per_ttl = if stage.idle.is_zero() { 100 } else { 25 };
    let lock = stage.ours.lock("k");
    let lock = lock.with_renewal(RenewalPolicy::per_ttl(per_ttl));
    let guard = lock.try_acquire().await.unwrap();
    is_renewed(&guard).await;
    let mut copies = [(); 2].map(|()| stage.proxy.keep_next(LABEL));
    soon("two renewals", copies[1].kept()).await;
    is_renewed(&guard).await;
    copies[0].deliver().await;
    stage.assert_holds(guard).await;
    copies[1].deliver().await;
    assert!(!exists(stage.server, lock.key().as_str()));
}

#[tokio::test]
async fn a_late_renewal_neither_shortens_nor_creates_an_entry() {
    run(renewal).await;
}

/// The holder asks for more time after the shortening, and may be refused.
pub async fn renew_for(stage: &Stage<'_>) {
    let guard = stage.ours.lock("k").try_acquire().await.unwrap();
    let mut late = stage.keep_next(LABEL).await;
    let _ = guard.renew_for(LASTING / 2).await;
    assert!(late.is_kept());
    let _ = guard.renew_for(LASTING).await;
    late.deliver().await;
    stage.assert_holds(guard).await;
}

#[tokio::test]
async fn a_late_renew_for_ends_no_entry_before_its_guard() {
    run(renew_for).await;
}

#[tokio::test]
async fn a_late_extension_does_not_undo_a_later_one() {
    run(async |stage| {
        let guard = stage.ours.lock("k").try_acquire().await.unwrap();
        let mut late = stage.keep_next(LABEL).await;
        guard.extend(SECOND).await.unwrap();
        assert!(late.is_kept());
        guard.extend(LASTING).await.unwrap();
        late.deliver().await;
        stage.assert_holds(guard).await;
    })
    .await;
}

#[tokio::test]
async fn a_late_keep_for_keeps_the_entry_for_its_period() {
    run(async |stage| {
        let (lock, start) = (stage.ours.lock("k"), Moment::now());
        let guard = lock.try_acquire().await.unwrap();
        let mut late = stage.keep_next(LABEL).await;
        guard.keep_for(LASTING / 2).await.unwrap();
        assert!(late.is_kept());
        late.deliver().await;
        let left = u64::try_from(pttl(stage.server, lock.key().as_str())).unwrap();
        let left = Duration::from_millis(left);
        assert!(left + start.elapsed() + MS >= LASTING / 2, "{left:?}");
        assert!(left <= LASTING / 2, "{left:?}");
    })
    .await;
}

/// If our process does not get the lock, the other process uses the ticket again.
pub async fn hand_over(stage: &Stage<'_>) {
    let guard = stage.theirs.lock("k").try_acquire().await.unwrap();
    let ticket = guard.into_ticket().await.unwrap();
    let mut late = stage.keep_next(LABEL).await;
    let guard = match stage.ours.resume(&ticket).await {
        Ok(guard) => guard,
        Err(_) => stage.theirs.resume(&ticket).await.unwrap(),
    };
    assert!(late.is_kept());
    late.deliver().await;
    assert!(stage.theirs.resume(&ticket).await.is_err());
    stage.assert_holds(guard).await;
}

#[tokio::test]
async fn a_late_hand_over_takes_the_lock_from_no_holder() {
    run(hand_over).await;
}

#[tokio::test]
async fn a_late_request_to_leave_the_queue_changes_no_held_lock() {
    run(async |stage| {
        let guard = stage.theirs.lock("k").try_acquire().await.unwrap();
        let (key, waiter) = (guard.key().clone(), owner());
        let _wakeup = subscribe(&stage.backend, &key).await;
        let mut request = AcquireRequest::new(&key, &waiter, TTL);
        request.waits = true;
        let place = busy(stage.backend.try_acquire(request).await).place;
        let mut late = stage.keep_next(key.as_str()).await;
        let wakeups = stage.backend.wakeups().unwrap();
        let _ = wakeups.leave(&key, &place.unwrap()).await;
        assert!(late.is_kept());
        guard.release().await.unwrap();
        let next = stage.ours.lock("k").acquire().await.unwrap();
        late.deliver().await;
        stage.assert_holds(next).await;
    })
    .await;
}
