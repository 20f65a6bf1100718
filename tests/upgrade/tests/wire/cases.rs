//! What holds between a released process and today's, on any deployment.

use std::time::Duration;

use fencelock::{DistributedLock, LockError, LockGuard, LockKey, LossReason, Ticket};
use tokio::time::{sleep, timeout};

use crate::released::{Released, granted, word};
use crate::{SOON, Stage, Store, TTL};

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(SOON, future).await.expect("it should come soon")
}

fn token(guard: &LockGuard) -> i64 {
    i64::try_from(guard.fencing_token().unwrap().get()).unwrap()
}

/// Waits for the lock in today's process, and runs `free` while that sleeps until a wake-up.
async fn woken_by(lock: &DistributedLock, old: &Released<'_>, free: impl FnOnce()) -> LockGuard {
    let freed = async {
        while old.subscribers() == 0 {
            sleep(Duration::from_millis(10)).await;
        }
        // Leave time for the attempt that follows a subscription: the next one needs a wake-up.
        sleep(Duration::from_millis(300)).await;
        free();
    };
    let (guard, ()) = soon(async { tokio::join!(lock.acquire(), freed) }).await;
    guard.unwrap()
}

pub(crate) async fn a_lock_of_a_released_process_is_busy(stage: &Stage) {
    let (lock, old) = stage.lock("busy-today");
    // Until its first grant a client sends other attempts than later.
    for _ in 0..2 {
        let number = granted(&old.first_attempt(TTL));
        let error = lock.try_acquire().await.unwrap_err();
        let LockError::Busy { holder, .. } = error else {
            panic!("{error}")
        };
        assert_eq!(holder.label.as_deref(), Some("old-1"));
        let remaining = holder.remaining.unwrap();
        assert!(TTL / 2 < remaining && remaining <= TTL, "{remaining:?}");
        assert_eq!(holder.fencing.unwrap().to_string(), number.to_string());
        let status = lock.status().await.unwrap().unwrap();
        assert_eq!(status.label, holder.label);
        assert_eq!(status.fencing, holder.fencing);

        assert_eq!(old.release(), "held");
        lock.acquire().await.unwrap().release().await.unwrap();
    }
}

pub(crate) async fn a_lock_of_todays_process_is_busy_for_a_released_one(stage: &Stage) {
    let (lock, old) = stage.lock("busy-released");
    let guard = lock.try_acquire().await.unwrap();
    for reply in [old.first_attempt(TTL), old.attempt(TTL, "")] {
        let [busy, owner, remaining, last] = reply.array() else {
            panic!("{reply:?}")
        };
        assert_eq!(busy.text(), "busy");
        // Released processes show what is behind 32 hexadecimal digits and a colon.
        let owner = owner.text();
        let (random, label) = owner.split_at(32);
        assert!(
            random
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        );
        assert_eq!(label, ":today-1");
        assert!(remaining.integer() <= TTL.as_millis().try_into().unwrap());
        assert_eq!(last.integer(), token(&guard));
    }
    assert!(guard.is_held());
}

pub(crate) async fn a_release_by_a_released_process_wakes_todays_waiter(stage: &Stage) {
    let (lock, old) = stage.lock("wake-today");
    let number = old.acquire(TTL);
    let guard = woken_by(&lock, &old, || assert_eq!(old.release(), "held")).await;
    assert!(token(&guard) > number);
}

pub(crate) async fn a_release_by_todays_process_wakes_a_released_waiter(stage: &Stage) {
    let (lock, old) = stage.lock("wake-released");
    let guard = lock.acquire().await.unwrap();
    let number = token(&guard);
    let mut subscription = old.subscribe();
    assert_eq!(word(&old.attempt(TTL, "")), "busy");
    guard.release().await.unwrap();
    assert_eq!(subscription.next()[1], old.wake);
    assert!(old.acquire(TTL) > number);
}

pub(crate) async fn fencing_tokens_grow_across_versions(stage: &Stage) {
    let (lock, old) = stage.lock("tokens");
    // Ahead of the server's clock, so that the next token depends on the counter alone.
    let mut newest = 8_000_000_000_000_000;
    old.server.cli(&["SET", &old.fence, &newest.to_string()]);
    for _ in 0..20 {
        let number = old.acquire(TTL);
        assert!(number > newest);
        assert_eq!(old.release(), "held");
        let guard = lock.acquire().await.unwrap();
        newest = token(&guard);
        assert!(newest > number);
        guard.release().await.unwrap();
    }
}

/// Today's counters end earlier than those of a released process. Then tokens follow the clock.
pub(crate) async fn fencing_tokens_grow_across_versions_after_the_counter_has_ended(stage: &Stage) {
    let (lock, old) = stage.lock("ended");
    let end = || assert_eq!(old.server.cli(&["DEL", &old.fence]).integer(), 1);
    let mut newest = 0;
    for _ in 0..20 {
        let number = old.acquire(TTL);
        assert!(number > newest);
        assert_eq!(old.release(), "held");
        end();
        let guard = lock.acquire().await.unwrap();
        newest = token(&guard);
        assert!(newest > number);
        guard.release().await.unwrap();
        end();
    }
}

/// Today's counters end earlier, but that of a released holder is left alone.
pub(crate) async fn a_released_holder_keeps_its_counter(stage: &Stage) {
    let (lock, old) = stage.lock("counter");
    let number = old.acquire(TTL);
    let before = old.server.cli(&["PEXPIRETIME", &old.fence]).integer();
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    assert!(lock.status().await.unwrap().is_some());
    assert_eq!(old.renew(TTL), "h");
    let after = old.server.cli(&["PEXPIRETIME", &old.fence]).integer();
    assert_eq!(after, before);
    let last = old.server.cli(&["GET", &old.fence]).text();
    assert_eq!(last, number.to_string());
    assert_eq!(old.release(), "held");
}

pub(crate) async fn neither_version_changes_a_lock_of_the_other(stage: &Stage) {
    let (lock, old) = stage.lock("ownership");
    let guard = lock.acquire().await.unwrap();
    assert_eq!(
        (old.renew(TTL), old.release()),
        ("t".to_owned(), "taken".to_owned())
    );
    guard.renew_for(TTL).await.unwrap();
    guard.release().await.unwrap();
    assert_eq!(
        (old.renew(TTL), old.release()),
        ("a".to_owned(), "absent".to_owned())
    );

    // The lock of this guard has ended, and a released process has taken it since.
    let guard = lock.acquire().await.unwrap();
    old.server.cli(&["DEL", &old.key]);
    old.acquire(TTL);
    let error = guard.renew_for(TTL).await.unwrap_err();
    assert!(
        matches!(
            error,
            LockError::Lost {
                reason: LossReason::Taken,
                ..
            }
        ),
        "{error}"
    );
    drop(guard);
    assert_eq!(
        (old.renew(TTL), old.release()),
        ("h".to_owned(), "held".to_owned())
    );
}

pub(crate) async fn a_lock_that_is_held_during_an_upgrade_stays_held(stage: &Stage) {
    let (lock, old) = stage.lock("upgrade");
    let number = old.acquire(TTL);
    // A process of today's version reads the lock, tries to take it, and waits for a while.
    assert!(lock.status().await.unwrap().is_some());
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    let waiting = lock.clone().with_wait(Duration::from_millis(500));
    assert!(waiting.acquire().await.unwrap_err().is_busy());
    assert_eq!(old.server.cli(&["GET", &old.key]).text(), old.owner);
    assert_eq!(old.renew(2 * TTL), "h");
    let remaining = old.server.cli(&["PTTL", &old.key]).integer();
    assert!(remaining > TTL.as_millis().try_into().unwrap());
    assert_eq!(old.release(), "held");
    assert!(token(&lock.try_acquire().await.unwrap()) > number);
}

/// The text of a ticket passes between processes, too.
pub(crate) async fn a_ticket_passes_a_lock_to_the_other_version(stage: &Stage) {
    let (lock, old) = stage.lock("ticket");
    let number = old.acquire(TTL);
    let (owner, key) = (&old.owner, &old.key);
    let ticket = format!("fencelock-ticket-1 600000 0 {} {owner} {key}", owner.len());
    let ticket: Ticket = ticket.parse().unwrap();
    let guard = stage.locks().resume(&ticket).await.unwrap();
    assert!(token(&guard) > number);
    assert_eq!(old.renew(TTL), "t");

    let number = token(&guard);
    let ticket = guard.into_ticket().await.unwrap().expose();
    let [header, _, prefix, length, rest] = ticket.splitn(5, ' ').collect::<Vec<_>>()[..] else {
        panic!("a ticket has five parts")
    };
    assert_eq!((header, prefix), ("fencelock-ticket-1", "0"));
    let (owner, key) = rest.split_at(length.parse().unwrap());
    assert_eq!(key, " ticket");
    assert!(granted(&old.attempt(TTL, owner)) > number);
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
}

pub(crate) async fn a_forced_release_reaches_the_other_version(stage: &Stage) {
    let (lock, old) = stage.lock("force");
    let number = old.acquire(TTL);
    let mut subscription = old.subscribe();
    let key = LockKey::new("force").unwrap();
    let forced = stage.today.force_release(&key).await.unwrap().unwrap();
    assert_eq!(forced.holder.label.as_deref(), Some("old-1"));
    assert_eq!(subscription.next()[1], old.wake);
    assert_eq!(old.renew(TTL), "a");
    drop(subscription);

    let guard = lock.acquire().await.unwrap();
    assert!(token(&guard) > number);
    let number = old.force();
    assert!(number > token(&guard));
    assert!(guard.renew_for(TTL).await.is_err());
    assert!(old.acquire(TTL) > number);
}

/// Each row of `keys.tsv` has a prefix, a name, the fencing counter's key and the wake-up channel,
/// and `one server` if a cluster refuses the key.
pub(crate) async fn every_released_key_has_the_same_counter_and_channel(stage: &Stage) {
    let rows = include_str!("keys.tsv").lines();
    for row in rows.filter(|row| !row.starts_with('#')) {
        let cells: Vec<_> = row.split('\t').collect();
        if matches!(stage.store, Store::Cluster(_)) && cells.len() > 4 {
            continue;
        }
        let (_, mut old) = stage.lock(&cells[..2].concat());
        (old.fence, old.wake) = (cells[2].to_owned(), cells[3].to_owned());
        let mut subscription = old.subscribe();
        let lock = stage.locks().with_prefix(cells[0]).lock(cells[1]);
        let guard = lock.acquire().await.unwrap();
        let last = old.server.cli(&["GET", &old.fence]).text();
        assert_eq!(last, token(&guard).to_string(), "{row}");
        guard.release().await.unwrap();
        assert_eq!(subscription.next()[1], old.wake, "{row}");
    }
}

pub(crate) async fn a_shared_lock_is_a_conflict_for_a_released_process(stage: &Stage) {
    let (lock, old) = stage.lock("shared");
    let reader = lock.shared().acquire().await.unwrap();
    let (number, entry) = (token(&reader), old.server.cli(&["DUMP", &old.key]));
    for reply in [old.first_attempt(TTL), old.attempt(TTL, "")] {
        assert_eq!(word(&reply), "conflict");
    }
    assert_eq!(
        (old.renew(TTL), old.release()),
        ("?".to_owned(), "conflict".to_owned())
    );
    assert_eq!(old.server.cli(&["DUMP", &old.key]), entry);
    reader.release().await.unwrap();
    assert!(old.acquire(TTL) > number);
}

/// A released process does not know the queue, and would wait for ever beside it.
pub(crate) async fn a_released_waiter_is_woken_although_todays_waiters_are_queued(stage: &Stage) {
    let (lock, old) = stage.lock("window");
    let next = stage.locks().lock("window");
    let queue = "{window}:fencelock:queue";
    // On a busy machine, a waiter can count as dead before the release.
    for _ in 0..10 {
        let guard = lock.acquire().await.unwrap();
        let mut subscription = old.subscribe();
        let release = async {
            while old.server.cli(&["ZCARD", queue]).integer() < 2 {
                sleep(Duration::from_millis(10)).await;
            }
            guard.release().await.unwrap();
        };
        let (guard, ()) = soon(async { tokio::join!(next.acquire(), release) }).await;
        guard.unwrap().release().await.unwrap();
        if subscription.next()[2] == "window" {
            return;
        }
    }
    panic!("only today's waiters are woken");
}
