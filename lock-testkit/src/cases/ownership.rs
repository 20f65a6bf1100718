//! Only the owner releases its entry. Tests [`release`](lock_core::LockBackend::release).

use std::thread;

use lock_core::{Moment, Owner, Ownership, Renew};
use tokio::runtime::Handle;

use super::{
    HOLD, assert_lasts, eventually, hold, is_free, key, labelled, locks, owner, refused, release,
    renew, take, take_and_let_end, unrenewed,
};
use crate::fixture::Fixture;

/// After a release, the key is immediately free for all clients.
pub async fn a_release_frees_the_key<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let holder = owner();
    assert_eq!(
        release(&a, &key, &holder).await,
        Ownership::Absent,
        "never held"
    );
    let other = super::key(&fixture, "other");
    take(&fixture, &a, &other, &holder, HOLD).await;
    take(&fixture, &a, &key, &holder, HOLD).await;
    // Through another client: the owner counts, not the connection.
    assert_eq!(release(&b, &key, &holder).await, Ownership::Held);
    assert!(is_free(&a, &key).await);
    refused(&a, &other, &owner()).await;
    take(&fixture, &b, &key, &owner(), HOLD).await;
}

/// A second release finds no entry, or another owner's, which it leaves alone.
pub async fn releasing_twice_is_harmless<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let holder = owner();
    take(&fixture, &a, &key, &holder, HOLD).await;
    assert_eq!(release(&a, &key, &holder).await, Ownership::Held);
    assert_eq!(release(&a, &key, &holder).await, Ownership::Absent);
    let asked = Moment::now();
    let next = owner();
    take(&fixture, &b, &key, &next, HOLD).await;
    assert_eq!(release(&a, &key, &holder).await, Ownership::Taken);
    assert_lasts(&fixture, &b, &key, HOLD, asked).await;
    assert_eq!(release(&b, &key, &next).await, Ownership::Held);
}

/// A release by another owner changes nothing.
pub async fn a_stranger_cannot_release<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let holder = owner();
    let asked = Moment::now();
    take(&fixture, &a, &key, &holder, HOLD).await;
    assert_eq!(release(&b, &key, &owner()).await, Ownership::Taken);
    assert_lasts(&fixture, &a, &key, HOLD, asked).await;
    refused(&b, &key, &owner()).await;
}

/// Owners with similar texts or the same label are different owners.
pub async fn the_whole_owner_is_compared<F: Fixture>(fixture: F) {
    let client = fixture.client().await;
    let key = key(&fixture, "k");
    let holder = labelled("web-1");
    take(&fixture, &client, &key, &holder, HOLD).await;
    let token = &holder.expose()[..32];
    let others = [
        Owner::from_exposed(""),
        Owner::from_exposed(token),
        Owner::from_exposed(format!("{token}:web-12")),
        Owner::from_exposed(format!("{token}:web")),
        Owner::from_exposed(holder.expose().to_uppercase()),
        labelled("web-1"),
    ];
    for other in others {
        for how in [Renew::AtLeast, Renew::Exactly] {
            let renewed = renew(&fixture, &client, &key, &other, HOLD, how).await;
            assert_eq!(renewed, Ownership::Taken);
        }
        assert_eq!(release(&client, &key, &other).await, Ownership::Taken);
        refused(&client, &key, &other).await;
    }
    assert_eq!(release(&client, &key, &holder).await, Ownership::Held);
}

/// After its ttl has expired, a holder does not release the next holder's entry, even if both use
/// one client.
pub async fn a_late_release_leaves_the_next_holder_alone<F: Fixture>(fixture: F) {
    let (client, key, late, next) = (fixture.client().await, key(&fixture, "k"), owner(), owner());
    take_and_let_end(&fixture, &client, &key, &late).await;
    assert_eq!(release(&client, &key, &late).await, Ownership::Absent);
    assert_eq!(release(&client, &key, &next).await, Ownership::Absent);
    let asked = Moment::now();
    take(&fixture, &client, &key, &next, HOLD).await;
    assert_eq!(release(&client, &key, &late).await, Ownership::Taken);
    assert_lasts(&fixture, &client, &key, HOLD, asked).await;
    assert_eq!(release(&client, &key, &next).await, Ownership::Held);
}

/// A guard can be released by a task other than the one that took it, or dropped on a thread
/// without a runtime.
pub async fn a_guard_may_go_to_other_tasks_and_threads<F: Fixture>(fixture: F) {
    let (locks, oracle) = (locks(&fixture).await, fixture.client().await);
    let lock = unrenewed(&locks, &key(&fixture, "k"));
    let guard = hold(&lock).await;
    let released = Handle::current().spawn(async move {
        assert!(guard.is_held());
        guard.release().await
    });
    let found = released.await.expect("the task did not panic");
    found.expect("the release succeeds");
    assert!(is_free(&oracle, lock.key()).await);

    let guard = hold(&lock).await;
    let dropped = thread::spawn(move || {
        assert!(guard.is_held());
        drop(guard);
    });
    dropped.join().expect("the task did not panic");
    eventually("the lock is released", async || {
        is_free(&oracle, lock.key()).await
    })
    .await;
}
