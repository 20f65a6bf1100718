//! An operator takes a lock from a live holder without an overlap. Tests [`ForceRelease::revoke`].
//! Only for fixtures that declare [`Ability::Revoking`](crate::Ability::Revoking).

use std::assert_matches;

use lock_core::backend::UNLIMITED;
use lock_core::backend::force::{ForceCondition, ForceOutcome, ForcedHolders};
use lock_core::{
    AcquireRequest, Attempt, BackendErrorKind, DistributedLock, ForceRelease, LockBackend, LockKey,
    MAX_LABEL_BYTES, Moment, Ownership, Renew,
};
use tokio::time::sleep;

use super::force::operator;
use super::mending::{details, with_label};
use super::shared::join;
use super::{
    BOUND, HOLD, LEASE, MILLISECOND, assert_lasts, hold, inspect, is_paused, key, labelled, locks,
    loss, owner, refused, release, remaining, renew, renewed, resolution, take, unrenewed,
};
use crate::fixture::Fixture;
use crate::skip::not_applicable;

/// A holder that renews learns of the loss. Neither its lock nor that of a frozen holder goes to
/// the next one before the old deadline, and the next one gets a greater token.
pub async fn the_next_holder_starts_after_the_deadline_of_a_revoked_one<F: Fixture>(fixture: F) {
    let operator = operator(&fixture).await;
    let (ours, theirs) = (locks(&fixture).await, locks(&fixture).await);
    let revoke_and_follow = async |lock: DistributedLock, renews: bool| {
        let asked = Moment::now();
        let guard = hold(&lock).await;
        revoked(&*operator, lock.key(), &ForceCondition::new()).await;
        if renews {
            loss(&guard).await;
        }
        let next = hold(&unrenewed(&theirs, lock.key()).with_wait(6 * BOUND)).await;
        let waited = asked.elapsed();
        assert!(waited >= LEASE, "the lock was free after {waited:?}");
        assert!(!guard.is_held(), "the lock has two holders");
        let (old, new) = (guard.fencing_token(), next.fencing_token());
        assert!(old.is_none() || new > old, "{new:?} follows {old:?}");
    };
    let live = renewed(&fixture, &ours, &key(&fixture, "live"));
    let frozen = unrenewed(&ours, &key(&fixture, "frozen")).with_ttl(LEASE);
    tokio::join!(
        revoke_and_follow(live, true),
        revoke_and_follow(frozen, false)
    );
}

/// Each renewal asks for more than the one before, so the entry's remaining time shows a renewal
/// that the revocation has undone.
pub async fn a_revocation_keeps_the_last_renewal<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    for round in 0..4 {
        let (key, me) = (key(&fixture, "k"), owner());
        let mut asked = Moment::now();
        let mut ttl = HOLD;
        take(&fixture, &client, &key, &me, ttl).await;
        let renewals = async {
            for longer in (2..10).map(|times| times * HOLD) {
                let now = Moment::now();
                if renew(&fixture, &client, &key, &me, longer, Renew::AtLeast).await
                    != Ownership::Held
                {
                    break;
                }
                asked = now;
                ttl = longer;
                sleep(MILLISECOND).await;
            }
        };
        let revocation = async {
            sleep(round * MILLISECOND).await;
            revoked(&*operator, &key, &ForceCondition::new()).await;
        };
        tokio::join!(renewals, revocation);
        let left = inspect(&client, &key).await.and_then(|it| it.remaining);
        let least = ttl.saturating_sub(asked.elapsed() + resolution(&fixture));
        assert!(
            left >= Some(least),
            "the entry lasts {left:?}, not {least:?}"
        );
        let renewal = renew(&fixture, &client, &key, &me, HOLD, Renew::AtLeast).await;
        assert_eq!(renewal, Ownership::Taken, "the holder can still renew");
    }
}

/// The entry gets the label of [`Owner::revoked`](lock_core::Owner::revoked), also if the old one
/// is missing or too long. It lasts no longer than before. A second revocation and the holder's
/// release change nothing.
pub async fn a_revocation_marks_the_label<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let all = ForceCondition::new();
    let longest = "é".repeat((MAX_LABEL_BYTES - "(revoked) ".len()) / 2);
    for (me, expected) in [
        (labelled("web-1"), "(revoked) web-1".to_owned()),
        (owner(), "(revoked)".to_owned()),
        (labelled(&longest), format!("(revoked) {longest}")),
        (labelled(&format!("{longest}x")), "(revoked)".to_owned()),
    ] {
        let key = key(&fixture, "k");
        assert_eq!(revoke(&*operator, &key, &all).await, ForceOutcome::Free);
        let asked = Moment::now();
        take(&fixture, &client, &key, &me, HOLD).await;
        if is_paused(&fixture) {
            sleep(HOLD / 2).await;
        }
        let before = remaining(&client, &key).await;
        let spared = revoke(&*operator, &key, &with_label("web")).await;
        assert_matches!(spared, ForceOutcome::NoMatch(_), "another label matches");
        let first = revoked(&*operator, &key, &all).await;
        assert_eq!(first.holders[0].label.as_deref(), me.label());
        assert_eq!((first.others, first.fencing), (0, None));
        revoked(&*operator, &key, &all).await;
        assert_eq!(release(&client, &key, &me).await, Ownership::Taken);
        refused(&client, &key, &owner()).await;
        let holder = inspect(&client, &key).await.expect("the entry stays");
        assert!(holder.is_revoked(), "{holder}");
        assert_eq!(holder.label, Some(expected));
        assert_eq!(holder.label.as_deref(), me.revoked().label());
        assert_lasts(&fixture, &client, &key, HOLD, asked).await;
        let after = remaining(&client, &key).await;
        assert!(
            after <= before + resolution(&fixture),
            "the entry had {before:?}, and now lasts {after:?}"
        );
    }
}

/// The entry of the revoked reader keeps writers out, also after the other reader has left.
pub async fn a_revocation_leaves_the_other_readers<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    let [stuck, alive] = ["stuck", "alive"].map(labelled);
    // A store can declare readers before the migration that they need.
    let request = AcquireRequest::new(&key, &stuck, HOLD).with_at_most(UNLIMITED);
    let has_readers = client.capabilities().shared
        && !matches!(
            client.try_acquire(request).await,
            Err(error) if error.kind() == BackendErrorKind::Unsupported
        );
    if !has_readers {
        return not_applicable("the store has no shared lock");
    }
    for reader in [&stuck, &alive] {
        let attempt = join(&client, &key, reader, UNLIMITED, HOLD).await;
        assert_matches!(attempt, Attempt::Granted(_));
    }
    let outcome = revoked(&*operator, &key, &with_label("stuck")).await;
    let renewal = renew(&fixture, &client, &key, &alive, HOLD, Renew::AtLeast).await;
    assert_eq!(renewal, Ownership::Held, "another reader was revoked too");
    assert_eq!((outcome.holders.len(), outcome.others), (1, 1));
    let renewal = renew(&fixture, &client, &key, &stuck, HOLD, Renew::AtLeast).await;
    assert_eq!(renewal, Ownership::Taken);
    assert_eq!(release(&client, &key, &alive).await, Ownership::Held);
    refused(&client, &key, &owner()).await;
    let seen = details(&*operator, &key).await.holders;
    assert_matches!(&seen[..], [one] if one.holder.is_revoked());
}

async fn revoke(
    operator: &dyn ForceRelease,
    key: &LockKey,
    condition: &ForceCondition,
) -> ForceOutcome {
    let outcome = operator.revoke(key, condition).await;
    outcome.expect("an operator's request gets a response")
}

/// Makes a revocation that must match a holder.
async fn revoked(
    operator: &dyn ForceRelease,
    key: &LockKey,
    condition: &ForceCondition,
) -> ForcedHolders {
    match revoke(operator, key, condition).await {
        ForceOutcome::Released(revoked) => revoked,
        outcome => panic!("{condition:?} should revoke a holder: {outcome:?}"),
    }
}
