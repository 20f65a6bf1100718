//! An operator takes a lock from its holder: the entry is gone, the holder is reported, and no
//! other entry is touched. Tests [`ForceRelease`].

use std::sync::Arc;

use lock_core::{
    AcquireRequest, Attempt, BackendErrorKind, ForceRelease, Forced, LockBackend, LockKey,
    LossReason, Moment, Ownership, Renew,
};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::waiting::{patient, subscribe, woken};
use super::{
    BOUND, HOLD, LEASE, MILLISECOND, assert_lasts, hold, is_free, key, labelled, locks, loss,
    obstruct, owner, release, renew, renewed, resolution, take, take_and_let_end,
};
use crate::fixture::Fixture;
use crate::gap::Gap;

/// A lock that an operator takes from its holder is free, and the response names the holder without
/// its owner. The old holder can neither renew nor release anything.
pub async fn force_frees_the_lock_and_names_its_holder<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let (key, old, next) = (key(&fixture, "k"), labelled("old"), owner());
    take(&fixture, &client, &key, &old, HOLD).await;
    let forced = force(&*operator, &key).await.expect("the lock is held");
    assert_eq!(forced.holder.label.as_deref(), Some("old"));
    let left = forced.holder.remaining.expect("its entry had an expiry");
    assert!(left <= HOLD + resolution(&fixture), "{left:?} of {HOLD:?}");
    let printed = format!("{forced:?}");
    assert!(
        !printed.contains(&old.expose()[..32]),
        "an owner is printed: {printed}"
    );
    assert_eq!(
        forced.fencing.is_some(),
        client.capabilities().fencing,
        "a token is reserved where the store has any: {forced:?}"
    );

    assert!(is_free(&client, &key).await, "the lock is still held");
    let renewed = renew(&fixture, &client, &key, &old, HOLD, Renew::AtLeast).await;
    assert_eq!(renewed, Ownership::Absent);
    assert_eq!(release(&client, &key, &old).await, Ownership::Absent);
    let asked = Moment::now();
    take(&fixture, &client, &key, &next, HOLD).await;
    let renewed = renew(&fixture, &client, &key, &old, 2 * HOLD, Renew::AtLeast).await;
    assert_eq!(renewed, Ownership::Taken);
    assert_eq!(release(&client, &key, &old).await, Ownership::Taken);
    assert_lasts(&fixture, &client, &key, HOLD, asked).await;
    assert_eq!(release(&client, &key, &next).await, Ownership::Held);
}

/// Taking a free lock by force reports no holder, and the lock stays free: whether it was never
/// taken, released, expired or already taken by force.
pub async fn force_on_a_free_lock_reports_no_holder<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let (key, me) = (key(&fixture, "k"), owner());
    let assert_no_holder = async || {
        let forced = force(&*operator, &key).await;
        assert_eq!(forced, None, "a free lock has no holder");
        assert!(is_free(&client, &key).await, "a free lock stays free");
    };
    assert_no_holder().await;
    take(&fixture, &client, &key, &me, HOLD).await;
    release(&client, &key, &me).await;
    assert_no_holder().await;
    take_and_let_end(&fixture, &client, &key, &owner()).await;
    assert_no_holder().await;
    take(&fixture, &client, &key, &owner(), HOLD).await;
    assert!(force(&*operator, &key).await.is_some());
    assert_no_holder().await;
}

/// The token that is reserved is greater than all earlier ones and smaller than all later ones. A
/// resource that has seen it rejects the old holder.
pub async fn tokens_rise_across_force<F: Fixture>(fixture: F) {
    let operator = operator(&fixture).await;
    let client = fixture.client().await;
    let key = key(&fixture, "k");
    let mut newest = None;
    for tokens in [1, 7, 1] {
        let me = owner();
        let request = AcquireRequest::new(&key, &me, HOLD).with_tokens(tokens);
        let granted = client.try_acquire(request).await;
        let Attempt::Granted(grant) = granted.expect("an attempt gets a response") else {
            panic!("{key} should be free");
        };
        let range = grant
            .fencing
            .expect("a store that declares fencing gives tokens");
        assert!(Some(range.first()) > newest, "{newest:?}, then {range:?}");
        let forced = force(&*operator, &key).await.expect("the lock is held");
        newest = forced.fencing;
        assert!(newest > Some(range.last()), "{range:?}, then {newest:?}");
    }
}

/// The holder learns of the loss with its next renewal. It does not recreate the entry and does not
/// affect the next holder.
pub async fn a_holder_loses_its_lock_at_the_next_renewal_after_force<F: Fixture>(fixture: F) {
    let (operator, locks) = (operator(&fixture).await, locks(&fixture).await);
    let (oracle, key, next) = (fixture.client().await, key(&fixture, "k"), owner());
    let guard = hold(&renewed(&fixture, &locks, &key)).await;
    assert!(force(&*operator, &key).await.is_some(), "the lock is held");
    assert_eq!(loss(&guard).await, LossReason::Absent);
    assert!(!guard.is_held());
    sleep(LEASE / 50).await;
    assert!(is_free(&oracle, &key).await, "the entry was recreated");
    let asked = Moment::now();
    take(&fixture, &oracle, &key, &next, HOLD).await;
    drop(guard);
    sleep(100 * MILLISECOND).await;
    assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
    assert_eq!(release(&oracle, &key, &next).await, Ownership::Held);
}

/// Taking a lock by force wakes its waiters, like a release.
pub async fn force_wakes_all_waiters<F: Fixture>(fixture: F) {
    let operator = operator(&fixture).await;
    let client = fixture.client().await;
    let key = key(&fixture, "k");
    let mut all = [
        subscribe(&client, &key).await,
        subscribe(&fixture.client().await, &key).await,
    ];
    take(&fixture, &client, &key, &owner(), HOLD).await;
    let waiter = locks(&fixture).await.lock(key.name());
    let waiter = waiter.with_options(patient());
    let waiter = Handle::current().spawn(async move { waiter.acquire().await });
    sleep(50 * MILLISECOND).await;
    assert!(force(&*operator, &key).await.is_some(), "the lock is held");
    for wakeup in &mut all {
        woken(wakeup).await;
    }
    let next = timeout(BOUND, waiter).await;
    let next = next
        .expect("the waiter is served")
        .expect("the task did not panic");
    assert!(next.expect("the lock is free").is_held());
}

/// Only the named lock is taken, however similar the names of others are.
pub async fn force_takes_one_lock_and_no_other<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let (forced, me) = (key(&fixture, "k"), owner());
    let names = ["", "k", ":", "*", "?"].map(|more| format!("{}{more}", forced.name()));
    let asked = Moment::now();
    let mut others = Vec::new();
    for name in [names.as_slice(), &[forced.name().replace(":k", ":K")]].concat() {
        let key = LockKey::with_prefix(fixture.prefix(), name).expect("a valid key");
        take(&fixture, &client, &key, &me, HOLD).await;
        if key != forced {
            others.push(key);
        }
    }
    assert!(
        force(&*operator, &forced).await.is_some(),
        "the lock is held"
    );
    for key in &others {
        assert_lasts(&fixture, &client, key, HOLD, asked).await;
        assert_eq!(release(&client, key, &me).await, Ownership::Held, "{key}");
    }
    assert!(is_free(&client, &forced).await);
}

/// A key that holds something else is a conflict for an operator too, and is not changed.
pub async fn force_does_not_delete_a_value_that_is_not_a_lock<F: Fixture>(fixture: F) {
    let operator = operator(&fixture).await;
    let client = fixture.client().await;
    let key = key(&fixture, "k");
    obstruct(&fixture, &key).await;
    for _ in 0..2 {
        let error = operator.force_release(&key).await;
        let error = error.expect_err("something that is not a lock was taken by force");
        assert_eq!(error.kind(), BackendErrorKind::Conflict, "{error}");
    }
    let me = owner();
    let answer = client
        .try_acquire(AcquireRequest::new(&key, &me, HOLD))
        .await;
    let error = answer.expect_err("the obstacle is still there");
    assert_eq!(error.kind(), BackendErrorKind::Conflict, "{error}");
}

/// The operator of the fixture, which can take locks from their holders.
pub(super) async fn operator<F: Fixture>(fixture: &F) -> Arc<dyn ForceRelease> {
    let operator = fixture.operator().await;
    operator.unwrap_or_else(|| panic!("{}", Gap::ForceRelease.advice()))
}

pub(super) async fn force(operator: &dyn ForceRelease, key: &LockKey) -> Option<Forced> {
    let forced = operator.force_release(key).await;
    forced.expect("an operator's request gets a response")
}
