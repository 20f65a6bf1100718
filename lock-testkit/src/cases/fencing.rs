//! Fencing tokens grow with every grant of a key. Tests
//! [`try_acquire`](lock_core::LockBackend::try_acquire).

use std::sync::{Arc, Mutex, PoisonError};

use lock_core::{
    AcquireRequest, Attempt, FencingRange, Grant, LockBackend, LockKey, MAX_TOKENS, Moment, Owner,
    Ownership, Renew,
};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{
    ANSWER, HOLD, MILLISECOND, affordable, eager, evict, hold, is_enough, is_paused, key, locks,
    owner, release, renew, report_progress, skip_if_incomplete, take, take_and_let_end, unrenewed,
};
use crate::fixture::Fixture;

/// A thousand grants to ten clients, with renewals in between, get blocks of tokens that grow and
/// never overlap.
///
/// A [slow](Fixture::SLOW) store makes a sixth of them. Outside strict mode, the case ends after
/// forty seconds, checks the grants so far and is reported as skipped.
pub async fn tokens_rise_over_a_thousand_grants<F: Fixture>(fixture: F) {
    // Each task writes while it holds the lock, so this is the order of the grants.
    let (key, blocks) = (key(&fixture, "k"), Arc::new(Mutex::new(Vec::new())));
    let of_each = affordable(&fixture, 100);
    let fixture = Arc::new(fixture);
    let start = Moment::now();
    let mut tasks = JoinSet::new();
    for task in 0..10_u16 {
        let (client, key, blocks) = (fixture.client().await, key.clone(), Arc::clone(&blocks));
        let fixture = Arc::clone(&fixture);
        tasks.spawn(async move {
            let mut grants = 0;
            while usize::from(grants) < of_each && !is_enough(start) {
                let owner = owner();
                let request =
                    AcquireRequest::new(&key, &owner, HOLD).with_tokens(1 + grants % MAX_TOKENS);
                match client
                    .try_acquire(request)
                    .await
                    .expect("an attempt gets a response")
                {
                    Attempt::Busy(_) => sleep(MILLISECOND * u32::from(1 + task % 3)).await,
                    Attempt::Granted(grant) => {
                        let block = block(grant);
                        blocks
                            .lock()
                            .unwrap_or_else(PoisonError::into_inner)
                            .push(block);
                        if grants % 10 == 0 {
                            renew(&*fixture, &client, &key, &owner, HOLD, Renew::AtLeast).await;
                        }
                        assert_eq!(release(&client, &key, &owner).await, Ownership::Held);
                        grants += 1;
                        report_progress();
                    }
                }
            }
        });
    }
    tasks.join_all().await;
    let blocks = blocks.lock().unwrap_or_else(PoisonError::into_inner);
    let granted = blocks.len();
    assert!(
        granted == 10 * of_each || is_enough(start) && granted > 20,
        "{granted} grants"
    );
    for pair in blocks.windows(2) {
        assert!(
            pair[0].last() < pair[1].first(),
            "{:?} came before {:?}",
            pair[0],
            pair[1]
        );
    }
    skip_if_incomplete(granted, 10 * of_each);
}

/// A grant has at least one token, and no more than were asked for.
pub async fn a_grant_has_at_least_one_token_and_no_more_than_requested<F: Fixture>(fixture: F) {
    let client = fixture.client().await;
    let key = key(&fixture, "k");
    let mut newest = 0;
    for tokens in [1, 2, 5, MAX_TOKENS, 1] {
        let block = take_block(&client, &key, &owner(), tokens).await;
        let (first, last) = (block.first().get(), block.last().get());
        assert!(first > newest, "{block:?} after {newest}");
        assert!(
            last - first < u64::from(tokens),
            "{block:?} for {tokens} tokens"
        );
        newest = last;
    }
}

/// The next token is greater after the last entry expired, even for a new client.
pub async fn tokens_rise_across_expiry<F: Fixture>(fixture: F) {
    let (client, key) = (fixture.client().await, key(&fixture, "k"));
    let mut newest = take_block(&client, &key, &owner(), 3).await.last();
    for _ in 0..2 {
        let next = block(take_and_let_end(&fixture, &client, &key, &owner()).await);
        assert!(next.first() > newest, "{next:?} after {newest}");
        newest = next.last();
    }
    let next = take_block(&fixture.client().await, &key, &owner(), 1).await;
    assert!(next.first() > newest, "{next:?} after {newest}");
}

/// The next token is greater after the last entry was deleted.
pub async fn tokens_rise_across_eviction<F: Fixture>(fixture: F) {
    let (client, key) = (fixture.client().await, key(&fixture, "k"));
    let before = block(take(&fixture, &client, &key, &owner(), HOLD).await);
    evict(&fixture, &key).await;
    let after = take_block(&client, &key, &owner(), 1).await;
    assert!(after.first() > before.last(), "{after:?} after {before:?}");
}

/// Tokens stay below 2^53, so that every store and every JSON reader can represent them.
pub async fn tokens_fit_into_53_bits<F: Fixture>(fixture: F) {
    let client = fixture.client().await;
    let block = take_block(&client, &key(&fixture, "k"), &owner(), MAX_TOKENS).await;
    assert!(
        block.first().get() > 0 && block.last().get() < 1 << 53,
        "{block:?}"
    );
}

fn block(grant: Grant) -> FencingRange {
    grant
        .fencing
        .expect("a store that declares fencing gives tokens")
}

/// Takes `key`, which is free, with a block of tokens, and releases it.
async fn take_block(
    client: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
    tokens: u16,
) -> FencingRange {
    let request = AcquireRequest::new(key, owner, HOLD).with_tokens(tokens);
    let answer = client
        .try_acquire(request)
        .await
        .expect("an attempt gets a response");
    let Attempt::Granted(grant) = answer else {
        panic!("{key} is free and was not granted")
    };
    assert_eq!(release(client, key, owner).await, Ownership::Held);
    block(grant)
}

/// Each guard has a greater token than the one before, whichever of ten clients it belongs to.
pub async fn each_guard_carries_a_greater_token<F: Fixture>(fixture: F) {
    let grants = if is_paused(&fixture) {
        100
    } else {
        affordable(&fixture, 20)
    };
    // Each task writes while it holds the lock, so this is the order of the grants.
    let (key, newest) = (key(&fixture, "k"), Arc::new(Mutex::new(None)));
    let (start, mut tasks) = (Moment::now(), JoinSet::new());
    for _ in 0..10 {
        let lock = locks(&fixture).await.lock(key.name());
        // Without an order among waiters, one client may wait for all grants of the others.
        let retry = eager().wait_forever();
        let lock = lock.with_retry(retry).with_op_timeout(ANSWER);
        let newest = Arc::clone(&newest);
        tasks.spawn(async move {
            for round in (0..grants).take_while(|_| !is_enough(start)) {
                report_progress();
                let guard = lock
                    .acquire()
                    .await
                    .expect("the lock is free again and again");
                let token = guard.fencing_token();
                assert!(token.is_some(), "a guard without a token");
                let before = {
                    let mut newest = newest.lock().unwrap_or_else(PoisonError::into_inner);
                    std::mem::replace(&mut *newest, token)
                };
                assert!(before < token, "{before:?}, then {token:?}");
                if round % 2 == 0 {
                    guard.release().await.expect("a release gets a response");
                }
            }
        });
    }
    tasks.join_all().await;
}

/// A guard keeps its token when it is extended. Busy responses never report a smaller one, and the
/// next guard's token is greater.
pub async fn a_guard_that_is_extended_keeps_its_token<F: Fixture>(fixture: F) {
    let (locks, key) = (locks(&fixture).await, key(&fixture, "k"));
    let (lock, mut newest) = (unrenewed(&locks, &key), None);
    for _ in 0..3 {
        let guard = hold(&lock).await;
        let token = guard.fencing_token();
        assert!(newest < token, "{newest:?}, then {token:?}");
        guard.extend(HOLD).await.expect("the lock is held");
        guard.renew_for(3 * HOLD).await.expect("the lock is held");
        assert_eq!(guard.fencing_token(), token, "extended");
        let holder = lock
            .status()
            .await
            .expect("a status request gets a response");
        let told = holder.expect("the lock is held").fencing;
        assert!(
            told.is_none() || told >= token,
            "{token:?}, but {told:?} was reported"
        );
        newest = token;
        guard.release().await.expect("the release succeeds");
    }
}
