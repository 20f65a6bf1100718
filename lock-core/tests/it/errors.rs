//! The errors of all calls: their kind, their text, and invalid arguments.

use std::assert_matches;
use std::error::Error;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::acquire::slow_lock;
use crate::common::*;
use lock_core::{
    BackendError, BackendErrorKind, LockError, LockOptions, LossReason, MAX_TTL, RenewalPolicy,
};
use lock_testkit::{Effect, Op, Scripted};

#[derive(Debug)]
struct ClientError;

impl std::fmt::Display for ClientError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the client's own words")
    }
}

impl Error for ClientError {}

#[tokio::test(start_paused = true)]
async fn every_kind_of_failure_has_its_own_variant() {
    type Check = fn(&LockError) -> bool;
    let table: [(BackendErrorKind, Check, bool, bool); 7] = [
        (
            BackendErrorKind::Transient,
            |e| {
                matches!(
                    e,
                    LockError::Backend {
                        transient: true,
                        ..
                    }
                )
            },
            true,
            true,
        ),
        (
            BackendErrorKind::Permanent,
            |e| {
                matches!(
                    e,
                    LockError::Backend {
                        transient: false,
                        ..
                    }
                )
            },
            false,
            true,
        ),
        (
            BackendErrorKind::Unknown,
            |e| matches!(e, LockError::Unknown { .. }),
            true,
            true,
        ),
        (
            BackendErrorKind::Conflict,
            |e| matches!(e, LockError::Conflict { .. }),
            false,
            false,
        ),
        (
            BackendErrorKind::Unsupported,
            |e| matches!(e, LockError::Unsupported { .. }),
            false,
            false,
        ),
        (
            BackendErrorKind::Invalid,
            |e| matches!(e, LockError::Invalid { .. }),
            false,
            false,
        ),
        (
            BackendErrorKind::Closed,
            |e| matches!(e, LockError::Closed { .. }),
            false,
            false,
        ),
    ];
    for (kind, is_variant, is_retryable, has_source) in table {
        let backend = Scripted::honest();
        let source = BackendError::new(kind, "store's words").with_source(ClientError);
        backend.on(Op::Acquire).next(Effect::FailBefore(source));
        let error = lock(&backend).try_acquire().await.unwrap_err();
        assert!(is_variant(&error), "{kind:?}: {error:?}");
        assert_eq!(error.is_retryable(), is_retryable, "{kind:?}");
        assert!(!error.is_busy());
        assert_no_owner(&error, &backend);
        assert!(error.to_string().contains("\"k\""), "{error}");
        if has_source {
            assert!(error.to_string().contains("store's words"), "{error}");
            let own = error.source().unwrap();
            assert_eq!(own.to_string(), "the client's own words");
        }
    }
}

fn assert_no_owner(error: &LockError, backend: &Scripted) {
    for record in backend.calls() {
        let Some(owner) = record.owner else { continue };
        for text in [
            error.to_string(),
            format!("{error:?}"),
            format!("{error:#?}"),
        ] {
            assert!(!text.contains(&owner.expose()[..32]), "{text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn errors_name_the_key_and_no_owner() {
    let backend = Scripted::honest();
    let locks = locks(&backend);
    let lock = locks.lock("k").with_label("me");
    let guard = lock.acquire().await.unwrap();

    let busy = lock.try_acquire().await.unwrap_err();
    assert_matches!(busy, LockError::Busy { .. });
    assert!(busy.is_retryable() && busy.to_string().contains("me"));

    let waiting = lock.clone().with_wait(100 * MS);
    let timed_out = waiting.acquire().await.unwrap_err();
    let LockError::TimedOut { waited, .. } = &timed_out else {
        panic!("{timed_out:?}")
    };
    assert!(is_about(*waited, 100 * MS), "{waited:?}");
    assert!(timed_out.is_retryable() && timed_out.is_busy());

    backend.evict("k");
    let lost = guard.extend(SECOND).await.unwrap_err();
    assert_matches!(
        lost,
        LockError::Lost {
            reason: LossReason::Absent,
            ..
        }
    );
    assert!(!lost.is_retryable() && !lost.is_busy());

    backend.on(Op::Acquire).next(Effect::DelayAfter(600 * MS));
    let late = slow_lock(&backend).try_acquire().await.unwrap_err();
    assert!(late.is_retryable() && !late.is_busy());

    assert!(locks.shutdown().await);
    let closed = lock.try_acquire().await.unwrap_err();
    assert_matches!(closed, LockError::Closed { .. });
    assert!(!closed.is_retryable() && !closed.is_busy());

    for error in [busy, timed_out, lost, late, closed] {
        assert!(error.to_string().contains("\"k\""), "{error}");
        assert_eq!(error.key().unwrap().as_str(), "k");
        assert_no_owner(&error, &backend);
    }
}

#[tokio::test(start_paused = true)]
async fn permanent_errors_are_returned_at_once() {
    let kinds = [
        BackendErrorKind::Permanent,
        BackendErrorKind::Conflict,
        BackendErrorKind::Unsupported,
        BackendErrorKind::Invalid,
        BackendErrorKind::Closed,
    ];
    for kind in kinds {
        let backend = Scripted::honest();
        let error = BackendError::new(kind, "no");
        backend.on(Op::Acquire).always(Effect::FailBefore(error));
        let (answer, took) = timed(lock(&backend).acquire()).await;
        assert!(!answer.unwrap_err().is_retryable(), "{kind:?}");
        assert!(took < SLACK, "{kind:?}: {took:?}");
        assert_eq!(backend.calls().len(), 1, "{kind:?}");

        // The same during a wait, except for a refusal: see `refusals.rs`.
        if kind == BackendErrorKind::Permanent {
            continue;
        }
        let backend = Scripted::honest();
        backend.steal("k", HOUR);
        let error = BackendError::new(kind, "no");
        backend
            .on(Op::Acquire)
            .next(Effect::Honest)
            .next(Effect::FailBefore(refused()))
            .next(Effect::FailBefore(error));
        let (answer, took) = timed(lock(&backend).acquire()).await;
        let error = answer.unwrap_err();
        assert!(!error.is_retryable() && !error.is_busy(), "{error:?}");
        assert!(took < SECOND, "{kind:?}: {took:?}");
        assert_eq!(backend.subscriptions(), 0);
    }
}

#[test]
fn no_runtime_is_an_error_before_anything_is_sent() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let mut context = Context::from_waker(Waker::noop());
    let poll = pin!(lock.try_acquire()).poll(&mut context);
    assert_matches!(poll, Poll::Ready(Err(LockError::NoRuntime { .. })));
    let poll = pin!(lock.acquire()).poll(&mut context);
    assert_matches!(poll, Poll::Ready(Err(LockError::NoRuntime { .. })));
    let poll = pin!(lock.status()).poll(&mut context);
    assert_matches!(poll, Poll::Ready(Err(LockError::NoRuntime { .. })));
    let poll = pin!(lock.with(async |_| Ok::<_, LockError>(()))).poll(&mut context);
    assert_matches!(poll, Poll::Ready(Err(LockError::NoRuntime { .. })));
    assert!(backend.calls().is_empty());
}

#[test]
fn a_runtime_without_timers_is_an_error() {
    let backend = Scripted::honest();
    let lock = lock(&backend);
    let bare = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .build()
        .unwrap();
    let error = bare.block_on(lock.acquire()).unwrap_err();
    assert_matches!(error, LockError::NoRuntime { .. });
    assert!(!error.is_retryable() && error.to_string().contains("\"k\""));
    assert_matches!(
        bare.block_on(lock.status()),
        Err(LockError::NoRuntime { .. })
    );
    assert!(backend.calls().is_empty());

    // The same lock works on a runtime with timers.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    runtime.block_on(async { lock.acquire().await.unwrap().release().await.unwrap() });
}

#[tokio::test(start_paused = true)]
async fn invalid_arguments_are_errors_before_anything_is_sent() {
    let backend = Scripted::honest();
    let options = LockOptions::default;
    let bad_options = [
        options().with_ttl(Duration::ZERO),
        options().with_ttl(Duration::from_nanos(9_999_999)),
        options().with_ttl(MAX_TTL + Duration::from_nanos(1)),
        options().with_ttl(Duration::MAX),
        options().with_op_timeout(Duration::ZERO),
        options().with_op_timeout(TTL),
        options().with_op_timeout(Duration::MAX),
        options().with_min_validity(TTL),
        options().with_label("x".repeat(129)),
        options().with_label("a\nb"),
        options().with_renewal(RenewalPolicy::per_ttl(1)),
        options().with_renewal(RenewalPolicy::per_ttl(u32::MAX)),
        options().with_renewal(RenewalPolicy::default().hold_at_most(Duration::ZERO)),
        options().with_renewal(RenewalPolicy::default().while_progressing(Duration::ZERO)),
    ];
    for options in bad_options {
        let lock = lock(&backend).with_options(options.clone());
        let what = format!("{options:?}");
        assert_invalid(lock.try_acquire().await, &what);
        assert_invalid(lock.acquire().await, &what);
        assert_invalid(lock.status().await, &what);
        assert_invalid(lock.with(async |_| Ok::<_, LockError>(())).await, &what);
    }
    let long = "x".repeat(64 << 20);
    let too_long = "x".repeat(lock_core::MAX_KEY_BYTES + 1);
    let names = [
        "",
        &long,
        &too_long,
        "a:fencelock:fence",
        "a:fencelock:line",
        "a:fencelock:wake",
    ];
    for name in names {
        let lock = locks(&backend).lock(name);
        let what = &name[..name.len().min(40)];
        assert_invalid(lock.try_acquire().await, what);
        assert_invalid(lock.acquire().await, what);
        assert_invalid(lock.status().await, what);
        assert_invalid(
            locks(&backend)
                .with(name, async |_| Ok::<_, LockError>(()))
                .await,
            what,
        );
    }
    assert!(backend.calls().is_empty());
}

fn assert_invalid<T: std::fmt::Debug>(answer: Result<T, LockError>, what: &str) {
    let Err(error @ LockError::Invalid { .. }) = answer else {
        panic!("{what}: {answer:?}")
    };
    assert!(!error.is_retryable());
    assert!(error.to_string().len() < 400, "{what}");
}

#[test]
fn an_error_without_a_lock_keeps_its_text_kind_and_source() {
    for (kind, is_retryable) in [
        (BackendErrorKind::Transient, true),
        (BackendErrorKind::Unknown, true),
        (BackendErrorKind::Permanent, false),
        (BackendErrorKind::Invalid, false),
    ] {
        let error = BackendError::new(kind, "cannot connect").with_source(ClientError);
        let error = LockError::from(error);
        assert_matches!(&error, LockError::Store { source, .. } if source.kind() == kind);
        assert_eq!(error.to_string(), "cannot connect");
        assert_eq!((error.is_retryable(), error.key()), (is_retryable, None));
        let client = error.source().unwrap();
        assert!(client.is::<ClientError>());
    }
}

#[tokio::test(start_paused = true)]
async fn a_question_mark_on_into_ticket_returns_the_error_and_releases_the_lock() {
    let backend = Scripted::honest().with_capabilities(lock_core::Capabilities::new());
    let hand_over = async {
        let guard = lock(&backend).acquire().await?;
        Ok::<_, LockError>(guard.into_ticket().await?)
    };
    let error = hand_over.await.unwrap_err();
    assert_matches!(error, LockError::Unsupported { .. });
    tokio::time::sleep(SECOND).await;
    assert!(is_free(&backend));
}
