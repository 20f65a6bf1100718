//! An operator sees since when a lock is held and who waits, and force-releases only the intended
//! holder. Tests [`ForceRelease::details`] and [`ForceRelease::force_release_if`]. Only for
//! fixtures that declare [`Ability::Mending`](crate::Ability::Mending).

use std::sync::Arc;

use lock_core::backend::force::{ForceCondition, ForceOutcome, ForcedHolders, LockDetails};
use lock_core::{ForceRelease, LockKey, Moment, Ownership, Renew};
use tokio::time::sleep;

use super::force::operator;
use super::waiting::{start_waiter, subscribe, woken};
use super::{
    EARLY, HOLD, SHORT, assert_lasts, eventually, inspect, is_free, key, labelled, owner, release,
    renew, take,
};
use crate::fixture::Fixture;

/// A renewal does not make a holder younger, and the next holder does not inherit its age.
pub async fn the_age_of_a_holder_counts_from_its_grant<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    for label in ["first", "second"] {
        let (me, asked) = (labelled(label), Moment::now());
        take(&fixture, &client, &key, &me, HOLD).await;
        sleep(SHORT).await;
        renew(&fixture, &client, &key, &me, HOLD, Renew::AtLeast).await;
        let seen = details(&*operator, &key).await;
        let [one] = &seen.holders[..] else {
            panic!("the lock has one holder: {seen:?}");
        };
        assert_eq!(one.holder.label.as_deref(), Some(label));
        let age = one
            .age
            .expect("the store knows the age of an exclusive holder");
        let (least, most) = (SHORT - EARLY, asked.elapsed() + EARLY);
        assert!(age.time >= least, "{age:?} does not count from the grant");
        assert!(age.time <= most, "{age:?} counts from before the grant");
        release(&client, &key, &me).await;
        assert_eq!(details(&*operator, &key).await.holders, []);
    }
}

/// The details list each waiter of the store's queue, until it is served.
pub async fn details_list_the_waiters<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let (key, me, served) = (key(&fixture, "k"), owner(), Arc::default());
    let count = async || details(&*operator, &key).await.waiters.map(|all| all.len());
    take(&fixture, &client, &key, &me, HOLD).await;
    assert_eq!(count().await, Some(0), "no client waits yet");
    let mut waiters = Vec::new();
    for place in 0..2 {
        waiters.push(start_waiter(&fixture, &key, 1, place, &served).await);
    }
    eventually("both waiters are listed", async || count().await == Some(2)).await;
    release(&client, &key, &me).await;
    for waiter in waiters {
        waiter.await.expect("the task did not panic");
    }
    eventually("no waiter is listed", async || count().await == Some(0)).await;
}

/// A forced release with the token of a former holder does not affect another holder, even one with
/// the same label.
pub async fn force_with_a_token_spares_the_next_holder<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let (key, old, next) = (key(&fixture, "k"), labelled("web"), labelled("web"));
    let present = async || {
        let token = inspect(&client, &key).await.and_then(|it| it.fencing);
        ForceCondition::new().with_token(token.expect("a holder has a token"))
    };
    take(&fixture, &client, &key, &old, HOLD).await;
    let stale = present().await;
    release(&client, &key, &old).await;
    assert_eq!(force_if(&*operator, &key, &stale).await, ForceOutcome::Free);

    let asked = Moment::now();
    take(&fixture, &client, &key, &next, HOLD).await;
    let right = present().await;
    for wrong in [stale.clone(), stale.with_label("web")] {
        let outcome = force_if(&*operator, &key, &wrong).await;
        let is_spared = matches!(outcome, ForceOutcome::NoMatch(_));
        assert!(
            is_spared,
            "an old token matches the next holder: {outcome:?}"
        );
    }
    assert_lasts(&fixture, &client, &key, HOLD, asked).await;
    ended(&*operator, &key, &right).await;
    assert_eq!(release(&client, &key, &next).await, Ownership::Absent);
}

/// Neither a part of the label nor a pattern matches.
pub async fn force_with_a_label_compares_the_whole_label<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let (key, me) = (key(&fixture, "k"), labelled("wéb:12"));
    take(&fixture, &client, &key, &me, HOLD).await;
    for label in ["wéb:1", "12", "wéb:123", "Wéb:12", "", "*", "%", ".*"] {
        let outcome = force_if(&*operator, &key, &with_label(label)).await;
        let ForceOutcome::NoMatch(holder) = outcome else {
            panic!("the label {label:?} matches another one: {outcome:?}");
        };
        assert_eq!(holder.label.as_deref(), me.label());
    }
    let forced = ended(&*operator, &key, &with_label("wéb:12")).await;
    assert_eq!((forced.holders.len(), forced.others), (1, 0));
    assert_eq!(forced.holders[0].label.as_deref(), me.label());
    assert!(is_free(&client, &key).await, "the lock is still held");
}

/// The reserved token is between those of the old and the next holder.
pub async fn tokens_rise_across_force_with_a_condition<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let (key, mut reserved) = (key(&fixture, "k"), None);
    for _ in 0..3 {
        let grant = take(&fixture, &client, &key, &labelled("old"), HOLD).await;
        let tokens = grant.fencing.expect("a grant has tokens");
        assert!(
            Some(tokens.first()) > reserved,
            "{tokens:?} after {reserved:?}"
        );
        reserved = ended(&*operator, &key, &with_label("old")).await.fencing;
        let is_greater = reserved > Some(tokens.last());
        assert!(is_greater, "{reserved:?} does not fence {tokens:?}");
    }
}

/// A conditional forced release wakes subscribers, like an ordinary release.
pub async fn force_with_a_condition_wakes_the_waiters<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    take(&fixture, &client, &key, &labelled("old"), HOLD).await;
    let mut wakeup = subscribe(&client, &key).await;
    ended(&*operator, &key, &with_label("old")).await;
    woken(&mut wakeup).await;
}

pub(super) fn with_label(label: &str) -> ForceCondition {
    ForceCondition::new().with_label(label)
}

pub(super) async fn details(operator: &dyn ForceRelease, key: &LockKey) -> LockDetails {
    let details = operator.details(key).await;
    details.expect("an operator's request gets a response")
}

async fn force_if(
    operator: &dyn ForceRelease,
    key: &LockKey,
    condition: &ForceCondition,
) -> ForceOutcome {
    let outcome = operator.force_release_if(key, condition).await;
    outcome.expect("an operator's request gets a response")
}

/// Forces a release that must end a holder.
pub(super) async fn ended(
    operator: &dyn ForceRelease,
    key: &LockKey,
    condition: &ForceCondition,
) -> ForcedHolders {
    match force_if(operator, key, condition).await {
        ForceOutcome::Released(forced) => forced,
        outcome => panic!("{condition:?} should end a holder: {outcome:?}"),
    }
}
