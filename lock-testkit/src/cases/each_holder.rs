//! An operator sees each holder of a semaphore, and force-releases one of them. Only for fixtures
//! that declare [`Ability::EachHolder`](crate::Ability::EachHolder).

use lock_core::{Attempt, Grant, LockBackend, LockKey, Owner, Ownership, Renew};
use tokio::time::sleep;

use super::force::operator;
use super::mending::{details, ended, with_label};
use super::shared::join;
use super::{EARLY, HOLD, SHORT, is_free, key, labelled, release, renew};
use crate::fixture::Fixture;

/// Each holder has its own label and remaining time. Its age is its own, or marked as a bound.
pub async fn details_list_each_holder<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let (key, holders) = (key(&fixture, "k"), ["a", "b", "c"].map(labelled));
    join(&client, &key, &holders[0], 4, 4 * HOLD).await;
    enter(&client, &key, &holders[1]).await;
    sleep(SHORT).await;
    let asked = lock_core::Moment::now();
    enter(&client, &key, &holders[2]).await;
    release(&client, &key, &holders[1]).await;

    let mut seen = details(&*operator, &key).await;
    seen.holders.sort_by_key(|one| one.holder.label.clone());
    let labels: Vec<_> = seen
        .holders
        .iter()
        .map(|one| one.holder.label.as_deref())
        .collect();
    assert_eq!(labels, [Some("a"), Some("c")], "each holder is listed");
    assert_eq!(seen.more_holders, 0);
    let (first, last) = (&seen.holders[0], &seen.holders[1]);
    assert!(first.holder.remaining > Some(2 * HOLD), "{first:?}");
    assert!(last.holder.remaining < Some(2 * HOLD), "{last:?}");
    assert!(
        first.age.is_none_or(|age| age.time >= SHORT - EARLY),
        "{first:?}"
    );
    let is_true = last
        .age
        .is_none_or(|age| !age.is_exact || age.time <= asked.elapsed() + EARLY);
    assert!(is_true, "a holder has the age of an earlier one: {last:?}");
}

/// All holders with the label are force-released, which makes room. The others keep their entries
/// and their token. Force-releasing the last holder reserves a greater one.
pub async fn force_with_a_label_leaves_the_other_holders<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let key = key(&fixture, "k");
    let [stuck, twin, alive, next] = ["stuck", "stuck", "alive", "next"].map(labelled);
    let grant = enter(&client, &key, &stuck).await;
    enter(&client, &key, &twin).await;
    enter(&client, &key, &alive).await;

    let forced = ended(&*operator, &key, &with_label("stuck")).await;
    let renewed = renew(&fixture, &client, &key, &alive, HOLD, Renew::AtLeast).await;
    assert_eq!(renewed, Ownership::Held, "another holder was ended too");
    assert_eq!(
        (forced.holders.len(), forced.others, forced.fencing),
        (2, 1, None)
    );
    for old in [&stuck, &twin] {
        let renewed = renew(&fixture, &client, &key, old, HOLD, Renew::AtLeast).await;
        assert_eq!(renewed, Ownership::Taken);
    }
    let joined = enter(&client, &key, &next).await;
    assert_eq!(joined.fencing, grant.fencing, "holders share their token");

    assert_eq!(release(&client, &key, &alive).await, Ownership::Held);
    let forced = ended(&*operator, &key, &with_label("next")).await;
    assert!(is_free(&client, &key).await, "the lock is still held");
    let is_fenced = grant
        .fencing
        .is_none_or(|tokens| forced.fencing > Some(tokens.last()));
    assert!(is_fenced, "{forced:?} after {grant:?}");
}

/// Makes the attempt of one of three holders, which must be granted.
async fn enter(client: &impl LockBackend, key: &LockKey, owner: &Owner) -> Grant {
    match join(client, key, owner, 3, HOLD).await {
        Attempt::Granted(grant) => grant,
        Attempt::Busy(busy) => panic!("{key} should have room: {busy:?}"),
    }
}
