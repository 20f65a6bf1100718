//! What the engine does after a store has lost its entries.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::{Holders, ReclaimRequest};
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, DistributedLock, Holder, LockBackend,
    LockKey, Locks, LossReason, Moment, Owner, Ownership, RenewRequest, RenewalPolicy, Wakeups,
};
use lock_testkit::HonestStore;
use tokio::time::{sleep, timeout};

use crate::common::*;

const PAUSE: Duration = Duration::from_secs(30);
const LONG_TTL: Duration = Duration::from_secs(600);

/// A store with a recovery pause, which restores each entry that a holder asks for.
#[derive(Debug, Clone, Default)]
struct Restarting {
    inner: HonestStore,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    holders: Vec<Holders>,
    renewals: usize,
    /// The limit of each reclaim, and whether it only asks.
    reclaims: Vec<(u32, bool)>,
    refuses: bool,
    /// Whether renewals fail once there was a reclaim.
    fails_after_reclaim: bool,
    /// Whether a reclaim reports success, and restores nothing.
    pretends: bool,
    reply: Reply,
}

/// What happens to the reply of a reclaim that the store has applied.
#[derive(Debug, Clone, Copy, Default)]
enum Reply {
    #[default]
    Arrives,
    IsLate,
    IsLost,
    NeverComes,
}

impl Restarting {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn lock(&self) -> DistributedLock {
        Locks::new(self.clone()).lock("k").with_ttl(LONG_TTL)
    }

    fn lose_entry(&self) {
        self.inner.with_model(|model| model.evict("k"));
    }

    /// Loses the entry, and tells the engine as a watcher does.
    async fn restart(&self) {
        self.lose_entry();
        let holders = self.state().holders.clone();
        holders.iter().for_each(Holders::check_all);
        sleep(SLACK).await;
    }

    async fn entry_time_left(&self) -> Option<Duration> {
        let holder = self.inner.inspect(&LockKey::new("k").unwrap()).await;
        holder.unwrap()?.remaining
    }
}

#[async_trait]
impl LockBackend for Restarting {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        self.inner.try_acquire(request).await
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        {
            let mut state = self.state();
            state.renewals += 1;
            if state.fails_after_reclaim && !state.reclaims.is_empty() {
                return vec![Err(refused()); renewals.len()];
            }
        }
        self.inner.renew(renewals).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.inner.release(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.inner.inspect(key).await
    }

    fn capabilities(&self) -> Capabilities {
        let capabilities = self.inner.capabilities().with_wakeups(false);
        capabilities
            .with_recovery_pause(Some(PAUSE))
            .with_reclaim(true)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        None
    }

    async fn reclaim<'a>(&self, request: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        assert!(request.end.left(&request.confirmed) <= PAUSE + SLACK);
        self.state()
            .reclaims
            .push((request.at_most, request.only_asks));
        if self.state().refuses {
            return Ok(Ownership::Absent);
        }
        if !request.only_asks && !self.state().pretends {
            let ttl = request.end.left(&Moment::now());
            let entry = AcquireRequest::new(request.key, request.owner, ttl);
            self.inner
                .try_acquire(entry.with_at_most(request.at_most))
                .await?;
        }
        let reply = self.state().reply;
        match reply {
            Reply::Arrives => {}
            Reply::IsLate => sleep(SECOND).await,
            Reply::IsLost => return Err(BackendError::unknown("the connection was reset")),
            Reply::NeverComes => std::future::pending().await,
        }
        Ok(Ownership::Held)
    }

    fn add_holders(&self, holders: Holders) {
        self.state().holders.push(holders);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_ttl_is_checked_three_times_in_a_pause() {
    for (renewal, expected) in [
        (RenewalPolicy::default(), 30..33),
        (RenewalPolicy::per_ttl(10), 30..33),
        (RenewalPolicy::per_ttl(2), 20..23),
        (RenewalPolicy::per_ttl(100), 50..54),
        (RenewalPolicy::never(), 0..1),
    ] {
        let store = Restarting::default();
        let _guard = store.lock().with_renewal(renewal).acquire().await.unwrap();
        sleep(10 * PAUSE).await;
        let renewals = store.state().renewals;
        assert!(expected.contains(&renewals), "{renewal:?}: {renewals}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_policy_extends_an_entry() {
    let store = Restarting::default();
    let guard = store.lock().acquire().await.unwrap();
    sleep(180 * SECOND).await;
    let left = store.entry_time_left().await.unwrap();
    assert!(left.abs_diff(420 * SECOND) < SECOND, "{left:?}");
    for _ in 0..1000 {
        sleep(SECOND).await;
        assert!(guard.remaining() > 390 * SECOND, "{:?}", guard.remaining());
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_keeps_its_lock_and_its_deadline_through_restarts() {
    let store = Restarting::default();
    let guard = store.lock().permits(3).acquire().await.unwrap();
    for _ in 0..3 {
        sleep(100 * SECOND).await;
        let before = guard.remaining();
        store.restart().await;
        assert!(guard.remaining() > before - SECOND);
        assert!(store.entry_time_left().await > Some(guard.remaining()));
    }
    // Without a notice, the next renewal finds the loss.
    store.lose_entry();
    sleep(PAUSE / 2).await;
    guard.release().await.unwrap();
    assert_eq!(store.state().reclaims, [(3, false); 4]);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_ends_with_the_restored_entry_until_a_renewal_succeeds() {
    let store = Restarting::default();
    store.state().fails_after_reclaim = true;
    let guard = store.lock().acquire().await.unwrap();
    store.restart().await;
    assert!(store.entry_time_left().await > Some(guard.remaining()));
    let (reason, took) = timed(guard.lost()).await;
    assert_eq!(reason, LossReason::Unconfirmed);
    assert!(took > PAUSE - SECOND && took < PAUSE, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lock_without_renewal_is_checked_and_never_lasts_longer() {
    for (ttl, is_lost_by_store) in [(LONG_TTL, true), (LONG_TTL, false), (20 * SECOND, true)] {
        let store = Restarting::default();
        let lock = store
            .lock()
            .with_ttl(ttl)
            .with_renewal(RenewalPolicy::never());
        let guard = lock.acquire().await.unwrap();
        sleep(10 * SECOND).await;
        let before = guard.remaining();
        let start = Moment::now();
        for _ in 0..10 {
            if is_lost_by_store {
                store.lose_entry();
            }
            store.state().holders[0].check_all();
            sleep(SLACK).await;
        }
        let after = guard.remaining();
        assert_eq!(after + start.elapsed(), before);
        let entry = store.entry_time_left().await.unwrap();
        assert!(after < entry && entry <= ttl - 10 * SECOND, "{entry:?}");
        guard.extend(SECOND).await.unwrap();
        assert!(guard.remaining() > after + 900 * MS);
        let renewals = store.state().renewals;
        guard.lost().await;
        assert_eq!(store.state().renewals, renewals);
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_learns_immediately_that_it_cannot_reclaim() {
    // The store refuses, or the last confirmation is older than the pause, or a reclaim is in vain.
    for (age, refuses, pretends, reclaims) in [
        (SECOND, true, false, 1),
        (PAUSE, false, false, 0),
        (SECOND, false, true, 1),
    ] {
        let store = Restarting::default();
        store.state().refuses = refuses;
        store.state().pretends = pretends;
        let lock = store.lock().with_renewal(RenewalPolicy::never());
        let guard = lock.acquire().await.unwrap();
        sleep(age).await;
        store.restart().await;
        assert!(!guard.is_held());
        assert_eq!(store.state().reclaims.len(), reclaims);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reclaim_without_a_reply_is_a_loss_and_its_entry_ends_with_the_pause() {
    for reply in [Reply::IsLost, Reply::NeverComes] {
        let store = Restarting::default();
        store.state().reply = reply;
        let guard = store.lock().acquire().await.unwrap();
        store.restart().await;
        let (_, took) = timed(guard.lost()).await;
        assert!(took < PAUSE, "{reply:?}: {took:?}");
        sleep(PAUSE - took).await;
        assert_eq!(store.entry_time_left().await, None, "{reply:?}");
        assert_eq!(store.state().reclaims.len(), 1, "{reply:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_ends_during_its_reclaim_leaves_no_entry() {
    for is_dropped in [false, true] {
        let store = Restarting::default();
        store.state().reply = Reply::IsLate;
        let guard = store.lock().acquire().await.unwrap();
        store.restart().await;
        if is_dropped {
            drop(guard);
        } else {
            guard.release().await.unwrap();
        }
        sleep(2 * SECOND).await;
        assert_eq!(store.entry_time_left().await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_dropped_during_its_reclaim_costs_no_lock() {
    let store = Restarting::default();
    store.state().reply = Reply::IsLate;
    let guard = store.lock().acquire().await.unwrap();
    store.lose_entry();
    assert!(timeout(SECOND / 2, guard.extend(SECOND)).await.is_err());
    sleep(LONG_TTL).await;
    guard.release().await.unwrap();
    assert_eq!(store.state().reclaims, [(1, false)]);
}

#[tokio::test(start_paused = true)]
async fn a_release_only_asks() {
    for refuses in [false, true] {
        let store = Restarting::default();
        store.state().refuses = refuses;
        let guard = store.lock().acquire().await.unwrap();
        store.lose_entry();
        assert_eq!(guard.release().await.is_err(), refuses);
        assert_eq!(store.state().reclaims, [(1, true)]);

        let guard = store.lock().acquire().await.unwrap();
        store.lose_entry();
        drop(guard);
        sleep(SLACK).await;
        assert_eq!(store.state().reclaims, [(1, true); 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_expiry_reclaims_and_is_sent_again() {
    let store = Restarting::default();
    let guard = store.lock().acquire().await.unwrap();
    store.lose_entry();
    guard.extend(LONG_TTL).await.unwrap();
    assert!(guard.remaining() > 1180 * SECOND);

    // Renewals go on, because the first request to shorten the entry can no longer arrive.
    store.lose_entry();
    guard.renew_for(20 * SECOND).await.unwrap();
    sleep(LONG_TTL).await;
    assert!(guard.is_held());

    store.lose_entry();
    guard.keep_for(HOUR).await.unwrap();
    let kept = store.entry_time_left().await.unwrap();
    assert!(kept.abs_diff(HOUR - LONG_TTL) < SECOND, "{kept:?}");
}

/// A reader must not come back as a writer.
#[tokio::test(start_paused = true)]
async fn a_resumed_lock_is_lost_if_the_store_has_not_told_its_limit() {
    let store = Restarting::default();
    let ticket = store.lock().acquire().await.unwrap().into_ticket().await;
    let guard = Locks::new(store.clone()).resume(&ticket.unwrap()).await;
    let guard = guard.unwrap();
    store.restart().await;
    assert!(!guard.is_held() && store.state().reclaims.is_empty());
}
