//! A request reaches the server after its connection broke, and after the client has moved on. Such
//! a late copy never creates a second holder, and an entry without a holder expires within one ttl.
//!
//! Each case runs over a connection that is in use, and over one that was idle for some seconds.
//! There is no case for [`ForceRelease`](lock_core::ForceRelease), which names no owner: its late
//! copy takes the lock from any holder.

use lock_core::{AcquireRequest, Capabilities, LockBackend as _, Moment, RenewalPolicy};

use super::Servers;
use super::steps::*;
use crate::cases::steps::{SECOND, hold, owner, refused};
use crate::cases::waiting::subscribe;
use crate::skip::not_applicable;
use stage::{LABEL, busy_and_idle, each_kind_of_attempt, is_kept};

mod stage;

const NO_ANY_TTL: &str = "the store has no renewals with any ttl";

/// The process gets the lock after all, and extends it. Then the copy of its first attempt arrives.
pub async fn a_late_attempt_does_not_shorten_an_extended_entry(servers: Servers) {
    each_kind_of_attempt(&servers, async |stage, locks| {
        let (mut late, mut guards) = stage.cut_off_attempts(&locks).await;
        for lock in &locks {
            if guards.iter().all(|guard| guard.key() != lock.key()) {
                guards.push(hold(lock).await);
            }
        }
        if stage.our_client.capabilities().any_ttl {
            for guard in &guards {
                let extended = guard.extend(LASTING).await;
                extended.expect("an extension gets a response");
            }
        }
        late.deliver().await;
        for guard in guards {
            stage.assert_holds(guard).await;
        }
    })
    .await;
}

/// The copy of an attempt arrives while another process holds the lock.
pub async fn a_late_attempt_leaves_the_next_holder_alone(servers: Servers) {
    each_kind_of_attempt(&servers, async |stage, locks| {
        let (mut late, mut guards) = stage.cut_off_attempts(&locks).await;
        guards.clear();
        for lock in &locks {
            guards.push(hold(&stage.theirs.lock(lock.key().name())).await);
        }
        late.deliver().await;
        for guard in guards {
            stage.assert_holds(guard).await;
        }
    })
    .await;
}

/// The copy of an attempt arrives while the lock is free. It may create an entry that nobody
/// releases, so that entry must expire.
pub async fn a_late_attempt_for_a_free_lock_ends_with_its_ttl(servers: Servers) {
    each_kind_of_attempt(&servers, async |stage, locks| {
        let (mut late, guards) = stage.cut_off_attempts(&locks).await;
        for guard in guards {
            guard.release().await.expect("a release gets a response");
        }
        late.deliver().await;
        for lock in &locks {
            let left = remaining(&stage.their_client, lock.key()).await;
            let ends = left.is_none_or(|left| left <= LASTING + ROUNDING);
            assert!(ends, "the entry lasts {left:?}, longer than its ttl");
        }
    })
    .await;
}

/// A process uses a ticket and is cut off. If it does not get the lock, another process uses the
/// ticket. Then the copy arrives.
pub async fn a_late_hand_over_takes_the_lock_from_no_holder(servers: Servers) {
    if !declared(&servers).await.hand_over {
        return not_applicable("the store has no hand-over");
    }
    busy_and_idle(&servers, async |stage| {
        let guard = hold(&new_lock(&stage.theirs)).await;
        let ticket = guard.into_ticket().await.expect("the lock is held");
        let resume = async || stage.ours.resume(&ticket).await;
        let (mut late, resumed) = stage.cut_off(LABEL, resume).await;
        let guard = match resumed {
            Ok(guard) => guard,
            Err(_) => stage.theirs.resume(&ticket).await.expect("it is unused"),
        };
        late.deliver().await;
        let again = stage.theirs.resume(&ticket).await;
        stage.assert_holds(guard).await;
        assert!(again.is_err(), "the ticket works twice");
    })
    .await;
}

/// A waiter leaves the store's queue. The copy of that request arrives when its process holds the
/// lock.
pub async fn a_late_request_to_leave_the_queue_changes_no_held_lock(servers: Servers) {
    let declared = declared(&servers).await;
    if !(declared.order && declared.wakeups) {
        return not_applicable("the store has no order among waiters");
    }
    busy_and_idle(&servers, async |stage| {
        let (guard, client) = (hold(&new_lock(&stage.theirs)).await, &stage.our_client);
        let (key, waiter) = (guard.key().clone(), owner());
        let _wakeup = subscribe(client, &key).await;
        let place = refused(client, &key, &waiter).await.place;
        let place = place.expect("a waiter gets a place in the queue");
        // It is queued after its second attempt at the latest.
        let again = AcquireRequest::new(&key, &waiter, LASTING).with_place(Some(&place));
        let _ = client.try_acquire(again).await;
        let wakeups = client.wakeups().expect("the store declares wake-ups");
        let leave = async || wakeups.leave(&key, &place).await;
        let (mut late, _) = stage.cut_off(key.as_str(), leave).await;
        guard.release().await.expect("a release gets a response");
        let next = hold(&stage.ours.lock(key.name())).await;
        late.deliver().await;
        stage.assert_holds(next).await;
    })
    .await;
}

/// The same process takes the lock again before the copy of its release arrives.
pub async fn a_late_release_leaves_the_next_holder_alone(servers: Servers) {
    busy_and_idle(&servers, async |stage| {
        let (lock, mut late) = stage.cut_off_release().await;
        let next = hold(&lock).await;
        late.deliver().await;
        stage.assert_holds(next).await;
    })
    .await;
}

/// One copy of an automatic renewal arrives after a later renewal, and one after the release.
pub async fn a_late_renewal_neither_shortens_nor_creates_an_entry(servers: Servers) {
    busy_and_idle(&servers, async |stage| {
        // Every 2 s, or every 8 s, which is more than the idle time.
        let renewal = RenewalPolicy::per_ttl(if stage.idle.is_zero() { 100 } else { 25 });
        let lock = new_lock(&stage.ours).with_renewal(renewal);
        let guard = hold(&lock).await;
        let mut copies = [(); 2].map(|()| stage.network.first().keep_next(LABEL));
        is_kept(&mut copies[1]).await;
        is_renewed(&guard).await;
        copies[0].deliver().await;
        stage.assert_holds(guard).await;
        copies[1].deliver().await;
        let left = remaining(&stage.their_client, lock.key()).await;
        assert_eq!(left, None, "a renewal has created an entry");
    })
    .await;
}

/// The holder shortens its lock, and then asks for more time. The copy of the first request arrives
/// last, and shortens the entry again. So the guard must not trust the second response.
///
/// A client fails this if it sends the first request again and reports success, but does not
/// declare [`Capabilities::resends`].
pub async fn a_late_renew_for_ends_no_entry_before_its_guard(servers: Servers) {
    if !declared(&servers).await.any_ttl {
        return not_applicable(NO_ANY_TTL);
    }
    busy_and_idle(&servers, async |stage| {
        let guard = hold(&new_lock(&stage.ours)).await;
        let shorten = async || guard.renew_for(LASTING / 2).await;
        let (mut late, _) = stage.cut_off(LABEL, shorten).await;
        let _ = guard.renew_for(LASTING).await;
        late.deliver().await;
        stage.assert_holds(guard).await;
    })
    .await;
}

/// The copy of a short extension arrives after a long one.
pub async fn a_late_extension_does_not_undo_a_later_one(servers: Servers) {
    if !declared(&servers).await.any_ttl {
        return not_applicable(NO_ANY_TTL);
    }
    busy_and_idle(&servers, async |stage| {
        let guard = hold(&new_lock(&stage.ours)).await;
        let extend = async |by| guard.extend(by).await.expect("lock-core retries it");
        let (mut late, ()) = stage
            .cut_off(LABEL, async || extend(20 * SECOND).await)
            .await;
        extend(LASTING).await;
        late.deliver().await;
        stage.assert_holds(guard).await;
    })
    .await;
}

/// The copy of a `keep_for` arrives after the call has succeeded. The entry lasts for the period.
pub async fn a_late_keep_for_keeps_the_entry_for_its_period(servers: Servers) {
    if !declared(&servers).await.any_ttl {
        return not_applicable(NO_ANY_TTL);
    }
    busy_and_idle(&servers, async |stage| {
        let (lock, period, start) = (new_lock(&stage.ours), LASTING / 2, Moment::now());
        let guard = hold(&lock).await;
        let keep = async || guard.keep_for(period).await;
        let (mut late, kept) = stage.cut_off(LABEL, keep).await;
        kept.expect("lock-core retries it");
        late.deliver().await;
        let left = remaining(&stage.their_client, lock.key()).await;
        let left = left.unwrap_or_default();
        let least = period.saturating_sub(start.elapsed() + ROUNDING);
        let is_right = (least..=period + ROUNDING).contains(&left);
        assert!(
            is_right,
            "the entry lasts {left:?} of a period of {period:?}"
        );
    })
    .await;
}

async fn declared(servers: &Servers) -> Capabilities {
    servers.direct().await.capabilities()
}
