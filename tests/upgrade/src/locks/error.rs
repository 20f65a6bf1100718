//! Errors, and why a lock was lost.

use std::error::Error;
use std::fmt::Display;
use std::hash::Hash;
use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::BackendErrorCause;
use lock_core::{
    BackendError, BackendErrorKind, FencingToken, Holder, LockError, LockKey, LossReason,
    StaleToken,
};

use crate::is;

types! {
    BackendError: Clone, Error;
    BackendErrorCause: Copy, Eq, Hash, UnwindSafe, RefUnwindSafe;
    BackendErrorKind: Copy, Eq, Hash, UnwindSafe, RefUnwindSafe;
    LockError: Clone, Error;
    LossReason: Copy, Display, Eq, Hash, UnwindSafe, RefUnwindSafe;
    StaleToken: Copy, Eq, Error, UnwindSafe, RefUnwindSafe;
}

functions! {
    LockError {
        key: fn(&LockError) -> Option<&LockKey>,
        holder: fn(&LockError) -> Option<&Holder>,
        is_busy: fn(&LockError) -> bool,
        is_retryable: fn(&LockError) -> bool,
    }
}

fields! {
    StaleToken {
        token: FencingToken,
        newest: FencingToken,
    }
}

const _: fn(LockError) -> io::Error = io::Error::from;

const fn backend_error(error: &BackendError) -> (BackendErrorKind, bool) {
    (error.kind(), error.may_have_been_applied())
}

fn backend_errors<T: Into<String>, E>(messages: [T; 4], kind: BackendErrorKind, source: E)
where
    E: Error + Send + Sync + 'static,
{
    let [transient, permanent, unknown, new] = messages;
    is::<BackendError>(BackendError::transient(transient));
    is::<BackendError>(BackendError::permanent(permanent));
    is::<BackendError>(BackendError::unknown(unknown));
    is::<BackendError>(BackendError::new(kind, new).with_source(source));
}

const _: fn(BackendError, Arc<dyn Error + Send + Sync>) -> BackendError =
    BackendError::with_shared_source;

fn backend_error_kinds(kind: BackendErrorKind) {
    match kind {
        BackendErrorKind::Transient
        | BackendErrorKind::Permanent
        | BackendErrorKind::Unknown
        | BackendErrorKind::Conflict
        | BackendErrorKind::Unsupported
        | BackendErrorKind::Invalid
        | BackendErrorKind::Closed => {}
        _ => {}
    }
}

fn loss_reasons(reason: LossReason) {
    match reason {
        LossReason::Absent
        | LossReason::Taken
        | LossReason::Unconfirmed
        | LossReason::HeldTooLong
        | LossReason::NoProgress
        | LossReason::ShutDown
        | LossReason::Released => {}
        _ => {}
    }
}

fn in_this_process(error: LockError) {
    if let LockError::Busy {
        in_this_process, ..
    }
    | LockError::TimedOut {
        in_this_process, ..
    } = error
    {
        is::<bool>(in_this_process);
    }
}

fn lock_errors(error: LockError) {
    match error {
        LockError::Invalid { what, advice, .. } => is::<(String, String)>((what, advice)),
        LockError::Busy { key, holder, .. } => is::<(LockKey, Holder)>((key, holder)),
        LockError::TimedOut {
            key,
            waited,
            holder,
            ..
        } => is::<(LockKey, Duration, Holder)>((key, waited, holder)),
        LockError::Backend {
            key,
            source,
            transient,
            ..
        } => is::<(LockKey, BackendError, bool)>((key, source, transient)),
        LockError::Unknown { key, source, .. } => is::<(LockKey, BackendError)>((key, source)),
        LockError::Late { key, remaining, .. } => is::<(LockKey, Duration)>((key, remaining)),
        LockError::Lost { key, reason, .. } => is::<(LockKey, LossReason)>((key, reason)),
        LockError::Conflict { key, found, .. } => is::<(LockKey, String)>((key, found)),
        LockError::Unsupported { key, what, .. } => is::<(LockKey, String)>((key, what)),
        LockError::Closed { key, .. } => is::<LockKey>(key),
        LockError::NoRuntime { key, .. } => is::<LockKey>(key),
        LockError::Entropy { source, .. } => is::<Arc<dyn Error + Send + Sync>>(source),
        LockError::TooManyStarts {
            key, period, limit, ..
        } => is::<(LockKey, String, u32)>((key, period, limit)),
        LockError::Stopped { key, .. } => is::<LockKey>(key),
        _ => {}
    }
}

functions! {
    LockError {
        busy: fn(&LockKey, Holder) -> LockError,
        timed_out: fn(&LockKey, Duration, Holder) -> LockError,
        late: fn(&LockKey, Duration) -> LockError,
        lost: fn(&LockKey, LossReason) -> LockError,
        from_backend: fn(&LockKey, BackendError) -> LockError,
        is_lost: fn(&LockError) -> bool,
    }
}

fn invalid<W: Into<String>, A: Into<String>>(what: W, advice: A) -> LockError {
    LockError::invalid(what, advice)
}

functions! {
    BackendError {
        with_kind: fn(BackendError, BackendErrorKind) -> BackendError,
        summary: fn(&BackendError) -> &str,
        advice: fn(&BackendError) -> Option<&str>,
    }
}

constant! { BackendError { known_cause(it: &BackendError) -> Option<BackendErrorCause>; } }

const _: [BackendErrorCause; 5] = [
    BackendErrorCause::Credentials,
    BackendErrorCause::Tls,
    BackendErrorCause::Directory,
    BackendErrorCause::MissingTable,
    BackendErrorCause::Data,
];

fn explained(
    error: BackendError,
    cause: impl Into<Option<BackendErrorCause>>,
    advice: impl AsRef<str>,
    context: impl Display,
) -> BackendError {
    error
        .with_cause(cause)
        .with_advice(advice)
        .with_prefix(context)
}
