//! Every key is a lock of its own, compared byte for byte.

use std::assert_matches;

use lock_core::{LockError, LockKey, MAX_KEY_BYTES, Ownership};
use tokio::time::timeout;

use super::waiting::{patient, subscribe, woken};
use super::{
    ANSWER, BOUND, HOLD, is_free, key, labelled, locks, owner, refused, release, take, unrenewed,
    watched_locks,
};
use crate::cases::steps::loss_of;
use crate::fixture::Fixture;

/// Endings that a careless store does not treat as plain bytes.
const ODD: [&str; 20] = [
    "\0",
    "a\0b",
    "\r\n",
    "\r\nDEL k\r\n",
    "\n",
    " ",
    " k ",
    "\t",
    "\"",
    "'",
    "\\",
    "*",
    "?",
    "[a-z]",
    "%s%n",
    "../..",
    "🔒",
    "\u{202e}abc",
    "e\u{301}",
    "{tag}:k",
];

/// A key with any name can be acquired, found busy, inspected and released.
pub async fn keys_with_unusual_characters_work<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    for odd in ODD {
        let (key, holder) = (key(&fixture, odd), labelled("me"));
        take(&fixture, &a, &key, &holder, HOLD).await;
        let busy = refused(&b, &key, &owner()).await;
        assert_eq!(busy.holder.label.as_deref(), Some("me"), "{key}");
        assert_eq!(release(&a, &key, &holder).await, Ownership::Held, "{key}");
        assert!(is_free(&b, &key).await, "{key}");
    }
}

/// A key with any name can be waited for.
pub async fn keys_with_unusual_characters_get_wakeups<F: Fixture>(fixture: F) {
    let (a, b) = (fixture.client().await, fixture.client().await);
    for odd in ODD {
        let (key, holder) = (key(&fixture, odd), owner());
        take(&fixture, &a, &key, &holder, HOLD).await;
        let mut wakeup = subscribe(&b, &key).await;
        assert_eq!(release(&a, &key, &holder).await, Ownership::Held, "{key}");
        woken(&mut wakeup).await;
    }
}

/// Names that look alike, begin alike, or match each other as patterns are different locks.
pub async fn nearly_equal_names_are_different_locks<F: Fixture>(fixture: F) {
    let client = fixture.client().await;
    let base = key(&fixture, "k");
    let name = base.name();
    let (upper, braced) = (name.to_uppercase(), format!("{{{name}}}"));
    let mut names = vec![name.to_owned(), upper, braced, format!(" {name}")];
    let endings = [
        "k", "\0", " ", ":", "/", "*", "?", "[k]", "\\", "\n", "\r", "\r\n", "\u{e9}", "e\u{301}",
        "\u{200b}", "%00", "\\0", "%", "_",
    ];
    names.extend(endings.iter().map(|ending| format!("{name}{ending}")));
    let locks: Vec<_> = names
        .iter()
        .map(|name| {
            (
                LockKey::with_prefix(fixture.prefix(), name).expect("a valid key"),
                owner(),
            )
        })
        .collect();
    for (key, owner) in &locks {
        take(&fixture, &client, key, owner, HOLD).await;
    }
    // A store that confuses two keys has already released the wrong one.
    for (key, owner) in &locks {
        assert_eq!(release(&client, key, owner).await, Ownership::Held, "{key}");
    }
}

/// Only prefix and name together matter, not where the prefix ends.
pub async fn prefix_and_name_together_are_the_key<F: Fixture>(fixture: F) {
    let (client, holder) = (fixture.client().await, owner());
    let whole = key(&fixture, "k");
    let (head, tail) = whole.as_str().split_at(whole.as_str().len() - 1);
    let split = LockKey::with_prefix(head, tail).expect("a valid key");
    take(&fixture, &client, &whole, &holder, HOLD).await;
    refused(&client, &split, &owner()).await;
    assert_eq!(release(&client, &split, &holder).await, Ownership::Held);
    assert!(is_free(&client, &whole).await);
}

/// One name under two prefixes is two locks.
pub async fn the_same_name_under_two_prefixes_is_two_locks<F: Fixture>(fixture: F) {
    let (locks, base) = (locks(&fixture).await, key(&fixture, "k"));
    let prefixes = ["a:", "b:", "ab:", ""].map(|tail| {
        let prefix = format!("{}{tail}", fixture.prefix());
        unrenewed(&locks.clone().with_prefix(prefix), &base)
    });
    let mut guards = Vec::new();
    for lock in &prefixes {
        let guard = lock.try_acquire().await;
        guards.push(guard.unwrap_or_else(|error| panic!("{}: {error}", lock.key())));
    }
    for guard in guards {
        guard.release().await.expect("the release succeeds");
    }
}

/// A key of the greatest length works, and differs from one that differs only in the last byte.
pub async fn the_longest_key_works<F: Fixture>(fixture: F) {
    let client = fixture.client().await;
    let start = key(&fixture, "");
    let fill = MAX_KEY_BYTES - start.as_str().len() - 1;
    for last in ["a", "b"] {
        let name = format!("{}{}{last}", start.name(), "x".repeat(fill));
        let key = LockKey::with_prefix(fixture.prefix(), name).expect("a valid key");
        assert_eq!(key.as_str().len(), MAX_KEY_BYTES);
        take(&fixture, &client, &key, &owner(), HOLD).await;
        refused(&client, &key, &owner()).await;
    }
}

/// An empty name, or one that is too long, is rejected before anything is sent. The longest allowed
/// name works.
pub async fn an_empty_or_too_long_name_is_refused_before_it_is_sent<F: Fixture>(fixture: F) {
    let ((client, locks), start) = (watched_locks(&fixture).await, key(&fixture, ""));
    let locks = locks.with_op_timeout(ANSWER);
    let most = MAX_KEY_BYTES - fixture.prefix().len();
    let of_length = |bytes: usize, last: &str| {
        let fill = bytes - start.name().len() - last.len();
        format!("{}{}{last}", start.name(), "x".repeat(fill))
    };
    let too_long = [most + 1, 2 * MAX_KEY_BYTES, 64 << 20];
    let too_long = too_long.map(|bytes| of_length(bytes, ""));
    for name in [""].into_iter().chain(too_long.iter().map(String::as_str)) {
        let lock = locks.lock(name);
        let errors = [
            lock.try_acquire().await.err(),
            lock.acquire().await.err(),
            lock.status().await.err(),
            lock.with(async |_| Ok::<_, LockError>(())).await.err(),
        ];
        for error in errors {
            let error = error.expect("such a name is rejected");
            assert_matches!(error, LockError::Invalid { .. }, "{error}");
            assert!(!error.is_retryable());
        }
    }
    assert!(
        client.calls().is_empty(),
        "the store was asked: {:?}",
        client.calls()
    );
    let first = locks.lock(of_length(most, "a")).try_acquire().await;
    let second = locks.lock(of_length(most, "b")).try_acquire().await;
    for guard in [first, second] {
        let released = guard.expect("the lock is free").release().await;
        released.expect("a release gets a response");
    }
}

/// A lock with any name can be taken, waited for and released by guards, and no name can inject a
/// line into a message.
pub async fn guards_work_for_names_with_unusual_characters<F: Fixture>(fixture: F) {
    let a = locks(&fixture).await.with_label("me");
    let b = locks(&fixture).await;
    let (a, b) = (a.with_op_timeout(ANSWER), b.with_op_timeout(ANSWER));
    for odd in ODD {
        let key = key(&fixture, odd);
        let (here, there) = (a.lock(key.name()), b.lock(key.name()));
        let guard = here.acquire().await.expect("the lock is free");
        let error = there.try_acquire().await.expect_err("the lock is held");
        let holder = error.holder().and_then(|holder| holder.label.as_deref());
        assert_eq!(holder, Some("me"), "{error}");
        assert!(!error.to_string().contains(['\n', '\r', '\0']), "{error}");
        let found = there.status().await.expect("the call gets a response");
        assert!(found.is_some(), "{key} is held");
        let waiter = there.with_options(patient());
        let next = async { timeout(BOUND, waiter.acquire()).await };
        let (next, released) = tokio::join!(next, guard.release());
        released.expect("a release gets a response");
        let next = next.unwrap_or_else(|_| panic!("the waiter for {key} was not woken"));
        next.expect("the lock is free")
            .release()
            .await
            .expect("the call gets a response");
        let found = b
            .lock(key.name())
            .status()
            .await
            .expect("the call gets a response");
        assert_eq!(found, None, "{key} is free");
    }
}

/// Guards of nearly equal names are held at the same time.
pub async fn guards_of_nearly_equal_names_are_held_side_by_side<F: Fixture>(fixture: F) {
    let (all, base) = (locks(&fixture).await, key(&fixture, ""));
    let all = all.with_op_timeout(ANSWER);
    let mut guards = Vec::new();
    let endings = [
        "a", "ab", "a:b", "A", "a ", "a\0", "a\r\n", "*", "\u{e9}", "e\u{301}",
    ];
    for ending in endings {
        let lock = all.lock(format!("{}{ending}", base.name()));
        guards.push(
            lock.try_acquire()
                .await
                .unwrap_or_else(|error| panic!("{error}")),
        );
    }
    for guard in guards {
        let key = guard.key().clone();
        assert_eq!(loss_of(guard.release().await), None, "{key}");
    }
}
