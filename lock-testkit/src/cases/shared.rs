//! Readers hold a lock together, and never with a writer. Tests
//! [`try_acquire`](lock_core::LockBackend::try_acquire) with the limit
//! [`UNLIMITED`]. Only for fixtures that declare
//! [`Ability::Shared`](crate::Ability::Shared).
//!
//! A reader is a holder with that limit, and a writer has the lock alone.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::UNLIMITED;
use lock_core::{
    AcquireRequest, Attempt, FencingRange, Grant, LockBackend, LockError, LockKey, Moment, Owner,
    Ownership, Renew,
};
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::force::{force, operator};
use super::waiting::{assert_order, patient, record, start_waiter};
use super::{
    ANSWER, BOUND, HOLD, LEASE, MILLISECOND, SHORT, affordable, answered, assert_lasts, eventually,
    hold, is_free, key, labelled, locks, owner, refused, release, renew, renewed, rounds, take,
};
use crate::fixture::Fixture;

/// Any number of readers hold the lock together. A writer gets it only after the last of them, and
/// no reader gets it while a writer holds it.
pub async fn readers_hold_it_together_and_never_with_a_writer<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let readers = [owner(), owner(), owner()];
    for reader in &readers {
        read(&a, &key, reader, HOLD).await;
    }
    for reader in &readers {
        refused(&b, &key, &owner()).await;
        assert_eq!(release(&b, &key, reader).await, Ownership::Held);
    }
    let writer = owner();
    take(&fixture, &b, &key, &writer, HOLD).await;
    let answer = join(&a, &key, &owner(), UNLIMITED, HOLD).await;
    assert_matches!(
        answer,
        Attempt::Busy(_),
        "a reader got the lock while a writer held it"
    );
    assert_eq!(release(&a, &key, &writer).await, Ownership::Held);
    read(&b, &key, &owner(), HOLD).await;
}

/// Of readers and writers that try at the same time, either all readers get the lock, or one
/// writer.
pub async fn concurrent_readers_and_writers_do_not_meet<F: Fixture>(fixture: F) {
    let mut clients = Vec::new();
    for _ in 0..16 {
        clients.push(Arc::new(fixture.client().await));
    }
    for round in rounds(affordable(&fixture, 24)) {
        let (key, mut attempts) = (key(&fixture, "k"), JoinSet::new());
        for (place, client) in clients.iter().enumerate() {
            let is_writer = (place + round) % 4 == 0;
            let (client, key) = (Arc::clone(client), key.clone());
            attempts.spawn(async move {
                let at_most = if is_writer { 1 } else { UNLIMITED };
                let answer = join(&*client, &key, &owner(), at_most, HOLD).await;
                (is_writer, matches!(answer, Attempt::Granted(_)))
            });
        }
        let answers = attempts.join_all().await;
        let granted = |is_writer: bool| {
            let granted = answers.iter().filter(|one| **one == (is_writer, true));
            granted.count()
        };
        let (writers, readers) = (granted(true), granted(false));
        assert_matches!(
            (writers, readers),
            (1, 0) | (0, 12),
            "{writers} writers and {readers} readers hold the lock together"
        );
    }
}

/// A reader with a short ttl expires independently, whether it came before or after one with a long
/// ttl. The renewal of one reader does not extend the other.
pub async fn each_reader_has_its_own_ttl<F: Fixture>(fixture: F) {
    let client = fixture.client().await;
    for is_short_first in [true, false] {
        let (key, short, long) = (key(&fixture, "k"), owner(), owner());
        let mut readers = [(&short, SHORT), (&long, HOLD)];
        if !is_short_first {
            readers.reverse();
        }
        let asked = Moment::now();
        for (reader, ttl) in readers {
            read(&client, &key, reader, ttl).await;
        }
        let renewed = renew(&fixture, &client, &key, &long, HOLD, Renew::AtLeast).await;
        assert_eq!(renewed, Ownership::Held);
        let has_ended = async || count(&client, &key).await < 2;
        eventually("the reader with the short ttl expires", has_ended).await;
        let since = asked.elapsed();
        assert!(
            since >= SHORT,
            "a reader expired after {since:?} of {SHORT:?}"
        );
        assert_lasts(&fixture, &client, &key, HOLD, asked).await;
        let renewed = renew(&fixture, &client, &key, &short, HOLD, Renew::AtLeast).await;
        assert_eq!(renewed, Ownership::Taken);
        assert_eq!(release(&client, &key, &long).await, Ownership::Held);
        assert!(is_free(&client, &key).await);
    }
}

/// A release removes one reader, and the lock is free after the last one. An owner that does not
/// hold the lock, or has released it, can neither renew nor release anything.
pub async fn a_release_ends_one_reader<F: Fixture>(fixture: F) {
    let a = fixture.client().await;
    let b = fixture.client().await;
    let key = key(&fixture, "k");
    let (first, last, asked) = (owner(), owner(), Moment::now());
    read(&a, &key, &first, HOLD).await;
    read(&a, &key, &last, HOLD).await;
    let assert_strange = async |stranger: &Owner| {
        let renewed = renew(&fixture, &b, &key, stranger, 2 * HOLD, Renew::AtLeast).await;
        assert_eq!(renewed, Ownership::Taken);
        assert_eq!(release(&b, &key, stranger).await, Ownership::Taken);
    };
    assert_strange(&owner()).await;
    assert_eq!(count(&a, &key).await, 2);
    assert_eq!(release(&b, &key, &first).await, Ownership::Held);
    assert_eq!(count(&a, &key).await, 1, "one of two readers is left");
    assert_strange(&first).await;
    assert_lasts(&fixture, &a, &key, HOLD, asked).await;
    assert_eq!(release(&b, &key, &last).await, Ownership::Held);
    assert!(is_free(&a, &key).await);
    assert_eq!(release(&b, &key, &last).await, Ownership::Absent);
}

/// A copy of a reader's attempt gets the same grant. It does not count as another reader, and does
/// not change the ttl.
pub async fn a_repeated_attempt_adds_no_reader<F: Fixture>(fixture: F) {
    let (client, key) = (fixture.client().await, key(&fixture, "k"));
    let (readers, asked) = ([owner(), owner()], Moment::now());
    let mut grants = Vec::new();
    for reader in &readers {
        grants.push(read(&client, &key, reader, HOLD).await);
    }
    for (reader, grant) in readers.iter().zip(grants) {
        assert_eq!(read(&client, &key, reader, LEASE).await, grant);
    }
    assert_eq!(count(&client, &key).await, 2);
    for reader in &readers {
        assert_lasts(&fixture, &client, &key, HOLD, asked).await;
        assert_eq!(release(&client, &key, reader).await, Ownership::Held);
    }
    assert!(is_free(&client, &key).await);
}

/// Readers that hold the lock together have the same fencing token, even if they did not all come
/// at the same time. It is greater than that of the writer before, and smaller than that of the
/// next.
pub async fn readers_share_a_token_and_the_next_writer_gets_a_greater_one<F: Fixture>(fixture: F) {
    let (client, key) = (fixture.client().await, key(&fixture, "k"));
    let mut newest = None;
    for _ in 0..3 {
        let writer = owner();
        let alone = tokens(take(&fixture, &client, &key, &writer, HOLD).await);
        assert!(Some(alone.first()) > newest, "{alone:?} after {newest:?}");
        assert_eq!(release(&client, &key, &writer).await, Ownership::Held);

        let [first, second, third] = [owner(), owner(), owner()];
        let shared = tokens(read(&client, &key, &first, HOLD).await);
        assert!(shared.first() > alone.last(), "{shared:?} after {alone:?}");
        let same = tokens(read(&client, &key, &second, HOLD).await);
        assert_eq!(same, shared, "readers share a token");
        assert_eq!(release(&client, &key, &first).await, Ownership::Held);
        let same = tokens(read(&client, &key, &third, HOLD).await);
        assert_eq!(same, shared, "readers share a token");
        for reader in [second, third] {
            assert_eq!(release(&client, &key, &reader).await, Ownership::Held);
        }
        newest = Some(shared.last());
    }
}

/// A reader that comes after a waiting writer is served after it, although other readers have the
/// lock.
pub async fn a_waiting_writer_is_served_before_later_readers<F: Fixture>(fixture: F) {
    let holder = fixture.client().await;
    assert_order(&fixture, &[0, 1], async |key, served| {
        let me = owner();
        read(&holder, &key, &me, HOLD).await;
        let writer = start_waiter(&fixture, &key, 1, 0, &served).await;
        let late = locks(&fixture).await.lock(key.name()).shared();
        if let Ok(_guard) = late.try_acquire().await {
            record(&served, 2);
        }
        let reader = start_waiter(&fixture, &key, UNLIMITED, 1, &served).await;
        assert_eq!(release(&holder, &key, &me).await, Ownership::Held);
        for waiter in [writer, reader] {
            let ended = timeout(BOUND, waiter).await;
            let ended = ended.expect("every waiter is served");
            ended.expect("the task did not panic");
        }
    })
    .await;
}

/// All readers that wait for a writer get the lock when it is released, and hold it together.
pub async fn readers_that_wait_get_the_lock_together<F: Fixture>(fixture: F) {
    const READERS: usize = 8;
    let ((holder, me), key) = ((fixture.client().await, owner()), key(&fixture, "k"));
    take(&fixture, &holder, &key, &me, HOLD).await;
    let (all, mut waiters) = (Arc::new(Barrier::new(READERS)), JoinSet::new());
    let clients = [locks(&fixture).await, locks(&fixture).await];
    for client in clients.iter().cycle().take(READERS) {
        let lock = client.lock(key.name()).shared();
        let (lock, all) = (lock.with_options(patient()), Arc::clone(&all));
        waiters.spawn(async move {
            let guard = lock.acquire().await.expect("the lock becomes free");
            all.wait().await;
            guard.release().await.expect("a release gets a response");
        });
    }
    sleep(50 * MILLISECOND).await;
    assert_eq!(release(&holder, &key, &me).await, Ownership::Held);
    let served = timeout(BOUND, waiters.join_all()).await;
    assert!(served.is_ok(), "the readers do not hold the lock together");
}

/// A ticket moves one reader to another client, and works once. The other readers keep the lock,
/// and more can come.
pub async fn a_ticket_moves_one_reader<F: Fixture>(fixture: F) {
    let a = locks(&fixture).await.with_op_timeout(ANSWER);
    let b = locks(&fixture).await.with_op_timeout(ANSWER);
    let oracle = fixture.client().await;
    let (key, before, after) = (key(&fixture, "k"), owner(), owner());
    read(&oracle, &key, &before, HOLD).await;
    let guard = hold(&renewed(&fixture, &a, &key).shared()).await;
    let token = guard.fencing_token();
    let ticket = guard.into_ticket().await.expect("the lock is held");
    let guard = b.resume(&ticket).await.expect("the ticket works");
    assert_eq!(guard.fencing_token(), token, "readers share a token");
    let error = a.resume(&ticket).await.expect_err("resumed twice");
    assert_matches!(error, LockError::Lost { .. }, "{error}");
    assert_eq!(release(&oracle, &key, &before).await, Ownership::Held);
    read(&oracle, &key, &after, HOLD).await;
    guard.release().await.expect("the release succeeds");
    assert_eq!(release(&oracle, &key, &after).await, Ownership::Held);
    assert!(is_free(&oracle, &key).await);
}

/// An inspection describes the reader that lasts longest, and counts the others.
pub async fn an_inspection_counts_the_other_readers<F: Fixture>(fixture: F) {
    let (client, key) = (fixture.client().await, key(&fixture, "k"));
    let readers = [("a", HOLD, "a"), ("b", 2 * HOLD, "b"), ("c", HOLD, "b")];
    for (others, (label, ttl, longest)) in (0..).zip(readers) {
        read(&client, &key, &labelled(label), ttl).await;
        let found = client.inspect(&key).await;
        let found = found.expect("an inspection gets a response");
        let holder = found.expect("the lock is held");
        assert_eq!(
            (holder.label.as_deref(), holder.others),
            (Some(longest), others)
        );
    }
}

/// A forced release removes all readers.
pub async fn force_ends_all_readers<F: Fixture>(fixture: F) {
    let (operator, client) = (operator(&fixture).await, fixture.client().await);
    let (key, readers) = (key(&fixture, "k"), [owner(), owner(), owner()]);
    for reader in &readers {
        read(&client, &key, reader, HOLD).await;
    }
    assert!(force(&*operator, &key).await.is_some(), "the lock is held");
    assert!(is_free(&client, &key).await, "a reader still has the lock");
    for reader in &readers {
        let renewed = renew(&fixture, &client, &key, reader, HOLD, Renew::AtLeast).await;
        assert_eq!(renewed, Ownership::Absent);
    }
}

/// Tries once to become one of at most `at_most` holders of `key`.
pub(super) async fn join(
    client: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
    at_most: u32,
    ttl: Duration,
) -> Attempt {
    let request = AcquireRequest::new(key, owner, ttl).with_at_most(at_most);
    answered(client, request.without_waiting()).await
}

/// Makes the attempt of a reader that must be granted.
async fn read(client: &impl LockBackend, key: &LockKey, owner: &Owner, ttl: Duration) -> Grant {
    match join(client, key, owner, UNLIMITED, ttl).await {
        Attempt::Granted(grant) => grant,
        Attempt::Busy(busy) => panic!("{key} should have room for a reader: {busy:?}"),
    }
}

/// The number of holders of `key`.
async fn count(client: &impl LockBackend, key: &LockKey) -> u32 {
    let holder = client.inspect(key).await;
    let holder = holder.expect("an inspection gets a response");
    holder.map_or(0, |holder| 1 + holder.others)
}

fn tokens(grant: Grant) -> FencingRange {
    let tokens = grant.fencing;
    tokens.expect("a store that declares fencing gives tokens")
}
