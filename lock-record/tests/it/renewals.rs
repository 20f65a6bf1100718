//! Each confirmed renewal writes the record, so that a late shortening misses its version.

use std::sync::Arc;

use lock_core::{
    AcquireRequest, BackendError, LockBackend, LockGuard, LockKey, Locks, Owner, Ownership, Quorum,
    Renew, RenewRequest, RenewalPolicy,
};
use lock_testkit::{Effect, Faulty, Op};
use tokio::time::sleep;

use crate::sim::{MS, SECOND, Sim, USUAL};

async fn hold_for_ten_minutes(locks: Locks) -> LockGuard {
    let locks = locks.with_renewal(RenewalPolicy::never());
    let lock = locks.lock("k").with_ttl(600 * SECOND);
    lock.try_acquire().await.unwrap()
}

async fn assert_excludes(guard: &LockGuard, rival: Locks) {
    let attempt = rival.lock("k").try_acquire().await;
    guard.check().unwrap();
    assert!(attempt.is_err(), "a second holder");
    assert!(attempt.unwrap_err().is_busy());
}

/// A gateway delivers the first copy of a write late, and the store refuses the client's retry.
#[tokio::test(start_paused = true)]
async fn a_refused_shortening_that_arrives_late_does_not_undo_a_renewal() {
    let sim = Sim::new(USUAL, 1);
    let guard = hold_for_ten_minutes(sim.process()).await;
    sim.state().late_write = Some((BackendError::permanent("forbidden"), 5 * SECOND));
    guard.renew_for(9 * SECOND).await.unwrap_err();
    guard.renew_for(60 * SECOND).await.unwrap();
    sleep(27 * SECOND).await;
    assert_excludes(&guard, sim.process()).await;
}

#[tokio::test(start_paused = true)]
async fn a_shortening_that_stalls_in_one_member_of_a_quorum_takes_its_vote_away() {
    let sims = [1, 2, 3].map(|seed| Sim::new(USUAL, seed));
    let process = || {
        let members = sims.each_ref().map(|sim| Faulty::around(sim.backend(0)));
        let stores = members
            .clone()
            .map(|it| Arc::new(it) as Arc<dyn LockBackend>);
        (Locks::new(Quorum::new(stores).unwrap()), members)
    };
    let (locks, members) = process();
    let guard = hold_for_ten_minutes(locks).await;
    sleep(SECOND).await;
    sims[0].state().late_write = Some((BackendError::unknown("no answer"), 16_500 * MS));
    guard.renew_for(9 * SECOND).await.unwrap();
    for op in Op::ALL {
        let unreachable = Effect::FailBefore(BackendError::transient("no route"));
        members[1].on(op).always(unreachable);
    }
    // On etcd, for example, a renewal does not stop the shortening.
    sleep(3 * SECOND).await;
    guard.renew_for(9 * SECOND).await.unwrap_err();
    assert!(guard.remaining() < 6 * SECOND);
    assert_excludes(&guard, process().0).await;
}

#[tokio::test(start_paused = true)]
async fn short_renewals_let_a_long_entry_run_down() {
    let backend = Sim::new(USUAL, 1).backend(0);
    let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
    let request = AcquireRequest::new(&key, &owner, 600 * SECOND);
    let _ = backend.try_acquire(request).await.unwrap();
    let renewal = [RenewRequest::new(&key, &owner, 30 * SECOND, Renew::AtLeast)];
    for seconds in (0..600).step_by(10).rev() {
        sleep(10 * SECOND).await;
        let answer = backend.renew(&renewal).await.remove(0);
        assert_eq!(answer.unwrap(), Ownership::Held);
        let left = backend.inspect(&key).await.unwrap().unwrap().remaining;
        assert!(left.unwrap() <= seconds.max(30) * SECOND, "{left:?}");
    }
}
