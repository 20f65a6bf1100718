//! Waiting for the lock.

use std::assert_matches;
use std::sync::Mutex;
use std::time::Duration;

use super::*;
use lock_core::{Attempt, BackendError, Holder, Moment, Ownership, RenewRequest, Wakeups};
use lock_testkit::{Effect, History, HonestStore, Op};
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn a_release_wakes_a_waiter_through_any_store() {
    for heard in 0..3 {
        let stores = stores(3);
        for (index, store) in stores.iter().enumerate() {
            store.lose_wakeups(index != heard);
        }
        let guard = lock_over(&stores).acquire().await.unwrap();
        let waiting = waiter(&patient(lock_over(&stores)));
        sleep(SECOND).await;
        assert!(!waiting.is_finished());
        guard.release().await.unwrap();
        let next = soon("the waiter", waiting).await.unwrap();
        assert!(next.is_ok(), "woken by store {heard}");
    }
}

/// Each wake-up costs time in all processes that wait.
#[tokio::test(start_paused = true)]
async fn a_waiter_listens_to_one_store_until_it_is_silent() {
    let stores = stores(3);
    let subscriptions = || [0, 1, 2].map(|store: usize| stores[store].subscriptions());
    let guard = lock_over(&stores).acquire().await.unwrap();
    let waiting = waiter(&patient(lock_over(&stores)));
    sleep(10 * MS).await;
    assert_eq!(subscriptions(), [1, 0, 0]);
    sleep(SECOND).await;
    assert_eq!(subscriptions(), [1, 1, 1]);
    guard.release().await.unwrap();
    assert!(soon("the waiter", waiting).await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_first_store_is_down_listens_to_another() {
    for effect in [Effect::FailBefore(refused()), Effect::HangBefore] {
        let stores = stores(3);
        stores[0].on(Op::Subscribe).always(effect);
        let guard = lock_over(&stores).acquire().await.unwrap();
        let waiting = waiter(&patient(lock_over(&stores)));
        sleep(SECOND).await;
        guard.release().await.unwrap();
        assert!(soon("the waiter", waiting).await.unwrap().is_ok());
    }
}

/// Nothing else knows its place, and those behind it would wait for it in vain.
#[tokio::test(start_paused = true)]
async fn an_attempt_that_is_dropped_after_a_refusal_leaves_the_queue() {
    let in_order = Scripted::honest().capabilities().with_order(true);
    let stores = [0, 1, 2].map(|_| Scripted::honest().with_capabilities(in_order));
    let _guard = lock_over(&stores).acquire().await.unwrap();
    let (quorum, key) = (quorum(&stores), LockKey::new("k").unwrap());
    let owner = Owner::fresh(None).unwrap();
    let request = AcquireRequest::new(&key, &owner, TTL);
    // After this refusal, an attempt begins with one store.
    let refused = quorum.try_acquire(request.without_waiting()).await;
    assert_matches!(refused, Ok(Attempt::Busy(_)));
    for store in &stores {
        store.on(Op::Inspect).always(Effect::HangBefore);
    }
    assert!(timeout(MS, quorum.try_acquire(request)).await.is_err());
    sleep(MS).await;
    assert_eq!(count(&stores[0], Op::Leave), 1);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_attempt_of_the_holder_is_granted_although_the_gate_refuses() {
    let stores = stores(3);
    stores[0].steal("k", TTL);
    let (quorum, key) = (quorum(&stores), LockKey::new("k").unwrap());
    let owner = Owner::fresh(None).unwrap();
    for _ in 0..3 {
        let answer = quorum
            .try_acquire(AcquireRequest::new(&key, &owner, TTL))
            .await;
        assert_matches!(answer, Ok(Attempt::Granted(_)));
        // Its refusal makes the lock count as contended.
        let other = Owner::fresh(None).unwrap();
        let refused = quorum
            .try_acquire(AcquireRequest::new(&key, &other, TTL))
            .await;
        assert_matches!(refused, Ok(Attempt::Busy(_)));
    }
}

/// The waiters behind it would wait for it in vain.
#[tokio::test(start_paused = true)]
async fn an_attempt_that_the_other_stores_grant_leaves_the_queue() {
    let in_order = Scripted::honest().capabilities().with_order(true);
    let stores = [0, 1, 2].map(|_| Scripted::honest().with_capabilities(in_order));
    let guard = lock_over(&stores).acquire().await.unwrap();
    let (quorum, key) = (quorum(&stores), LockKey::new("k").unwrap());
    let owner = Owner::fresh(None).unwrap();
    let request = AcquireRequest::new(&key, &owner, TTL);
    let refused = quorum.try_acquire(request.without_waiting()).await;
    assert_matches!(refused, Ok(Attempt::Busy(_)));
    guard.release().await.unwrap();
    stores[0].steal("k", 5 * MS);
    let granted = quorum.try_acquire(request).await;
    assert_matches!(granted, Ok(Attempt::Granted(_)));
    sleep(MS).await;
    assert_eq!(count(&stores[0], Op::Leave), 1);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_the_lock_of_a_holder_that_has_gone() {
    let stores = stores(3);
    lock_over(&stores)
        .acquire()
        .await
        .unwrap()
        .leave_to_expire();
    let (guard, took) = timed(patient(lock_over(&stores)).acquire()).await;
    assert!(guard.is_ok() && took < TTL + SECOND, "{took:?}");
}

/// Asking all stores at once, 32 clients would split them again and again.
#[tokio::test(start_paused = true)]
async fn many_clients_take_turns() {
    const TURNS: usize = 4;
    for clients in [2, 32] {
        let stores: [_; 3] = std::array::from_fn(|_| HonestStore::new());
        let (history, start) = (History::in_paused_time(), Moment::now());
        let (mut tasks, mut connections) = (Vec::new(), Vec::new());
        for client in 0..clients {
            let own = stores
                .clone()
                .map(|store| Scripted::around(store).with_latency(MS));
            let lock = lock_over(&own).with_wait(HOUR);
            let history = history.clone();
            connections.extend(own);
            tasks.push(spawn(async move {
                for _ in 0..TURNS {
                    let attempt = history.attempt("k", client.to_string());
                    let guard = lock.acquire().await.unwrap();
                    let hold = attempt.granted(&guard);
                    sleep(MS).await;
                    hold.released();
                    guard.release().await.unwrap();
                }
            }));
        }
        for task in tasks {
            task.await.unwrap();
        }
        history.assert_sound();
        let grants = history.holds().len();
        assert_eq!(grants, clients * TURNS);
        let each = start.elapsed() / u32::try_from(grants).unwrap();
        // A request takes 2 ms.
        assert!(each < 30 * MS, "{each:?} for each grant");
        let calls = connections.iter().map(|one| one.calls().len());
        let requests = calls.sum::<usize>() / grants;
        assert!(requests < 200, "{requests} requests for each grant");
    }
}

/// A store that records the `max_silence` of the attempts that may get a place.
#[derive(Debug)]
struct Recorder(Scripted, Mutex<Vec<Duration>>);

#[async_trait::async_trait]
impl LockBackend for Recorder {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        if request.waits {
            self.1.lock().unwrap().push(request.max_silence);
        }
        self.0.try_acquire(request).await
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        self.0.renew(renewals).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.0.release(key, owner).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.0.inspect(key).await
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.0.wakeups()
    }
}

#[tokio::test(start_paused = true)]
async fn the_store_with_the_queue_learns_how_long_a_waiter_may_be_silent() {
    let stores = stores(3);
    let _guard = lock_over(&stores).acquire().await.unwrap();
    let members = [0, 1, 2].map(|it: usize| Arc::new(Recorder(stores[it].clone(), vec![].into())));
    let quorum = Quorum::new(members.clone().map(|it| it as Arc<dyn LockBackend>)).unwrap();
    let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
    let mut request = AcquireRequest::new(&key, &owner, TTL);
    request.max_silence = 17 * SECOND;
    // The first refusal makes the next attempt begin with one store.
    for _ in 0..2 {
        let refused = quorum.try_acquire(request).await;
        assert_matches!(refused, Ok(Attempt::Busy(_)));
    }
    assert_eq!(*members[0].1.lock().unwrap(), [17 * SECOND]);
}
