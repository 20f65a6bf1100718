//! The error of a store.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::runtime::clock::{Deadline, Moment};

/// The error of a [`LockBackend`](crate::LockBackend).
///
/// The kind decides how lock-core reacts. [`client_error`](Self::client_error) returns the error of
/// the client library. That error is also the [`source`](Error::source), unless the message already
/// has its text. Neither may contain a secret.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{BackendError, BackendErrorKind};
///
/// let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
/// let error = BackendError::transient("cannot connect to 127.0.0.1:6379").with_source(refused);
/// assert_eq!(error.kind(), BackendErrorKind::Transient);
/// assert_eq!(format!("{error:?}"), "cannot connect to 127.0.0.1:6379 (Transient)");
/// ```
#[derive(Clone)]
pub struct BackendError {
    kind: BackendErrorKind,
    cause: Option<BackendErrorCause>,
    message: String,
    /// The length of the advice at the end of `message`, or 0.
    advice_len: u32,
    source: Option<Arc<dyn Error + Send + Sync>>,
    is_source_in_message: bool,
}

/// What a backend knows about a request that failed, and what lock-core does about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BackendErrorKind {
    /// Not applied, and may succeed later: connection refused, failover, a store that is loading.
    /// `acquire` retries.
    Transient,
    /// Not applied, and cannot succeed until the cause is fixed: wrong credentials, missing
    /// permission. `acquire` retries only if the store has accepted this client before, and for at
    /// most two minutes. The renewal of a held lock is retried until its deadline.
    Permanent,
    /// May have been applied: no response, or a connection that broke after sending. `acquire`
    /// retries, and releases a grant that may exist.
    Unknown,
    /// Not applied: the value at the key is not a lock. The message describes it.
    Conflict,
    /// Not applied: the store does not support the operation. The message names it.
    Unsupported,
    /// Not applied: the store does not accept such a request. The message says how to correct it.
    Invalid,
    /// Not applied: the client was closed by the application.
    Closed,
}

/// A cause of a [`BackendError`] that a program can act on, without searching the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BackendErrorCause {
    /// The server rejects the user or the password.
    Credentials,
    /// The TLS handshake has failed, or a certificate is not trusted.
    Tls,
    /// The directory of the locks cannot be used.
    Directory,
    /// The table or collection of the locks does not exist.
    MissingTable,
    /// The key holds a value that may be application data. A forced release deletes it only with
    /// [`deletes_data`](crate::backend::force::ForceCondition::deletes_data).
    Data,
    /// The user lacks a permission, or the server has dropped the user.
    Permission,
    /// The server reports that it may delete held locks when its memory is full.
    ///
    /// If the error is [`Permanent`](BackendErrorKind::Permanent), `acquire` returns it
    /// immediately, even if locks have worked before. Candidates, watches of an election and
    /// repeated jobs log it, and retry until the server's policy is corrected.
    Eviction,
    /// The server may have lost locks in a restart or a failover, and grants no new one for a
    /// while. [`BackendError::pause_left`] returns how long.
    ///
    /// The page "Guarantees" of the guide explains the pause and its marker. On Redis, the pause
    /// can also be missed in these rare cases:
    ///
    /// - The marker is lost, and no holder reports its locks within 2 s. With redis-rs, a holder
    ///   over RESP2 may report only at its next renewal.
    /// - Two processes use different prefixes for the same key, and the holder does not reclaim its
    ///   lock within 2 s. Each prefix has a marker of its own.
    /// - In a cluster, a migration of slots has left a primary without a marker, which lasts about
    ///   a minute.
    ///
    /// A marker that arrives from another server can cause a pause without a fault: on a cluster
    /// node that gets slots within 30 s of its start, and if you restore a fresh dump into a
    /// promoted PostgreSQL.
    RecoveryPause,
}

/// The source of an error with the cause [`BackendErrorCause::RecoveryPause`].
#[derive(Debug, thiserror::Error)]
#[error("the recovery pause has not ended")]
struct PauseEnd(Deadline);

impl BackendError {
    /// A [`Transient`](BackendErrorKind::Transient) error.
    #[must_use]
    pub fn transient(message: impl Into<String>) -> Self {
        Self::new(BackendErrorKind::Transient, message)
    }

    /// A [`Permanent`](BackendErrorKind::Permanent) error.
    #[must_use]
    pub fn permanent(message: impl Into<String>) -> Self {
        Self::new(BackendErrorKind::Permanent, message)
    }

    /// An [`Unknown`](BackendErrorKind::Unknown) error.
    #[must_use]
    pub fn unknown(message: impl Into<String>) -> Self {
        Self::new(BackendErrorKind::Unknown, message)
    }

    /// The error of an attempt that was not sent, because the store grants no lock before `end`.
    pub(crate) fn paused(message: impl Into<String>, end: Deadline) -> Self {
        Self::transient(message)
            .with_cause(BackendErrorCause::RecoveryPause)
            .with_source(PauseEnd(end))
            .with_source_in_message()
    }

    /// The error of a request that got no response within `timeout`.
    pub(crate) fn no_answer(request: &str, timeout: Duration) -> Self {
        let timeout = u64::try_from(timeout.as_nanos().div_ceil(1_000_000))
            .map_or(timeout, Duration::from_millis);
        Self::unknown(format!(
            "no response to {request} within {timeout:?} (the operation timeout)"
        ))
    }

    /// Creates an error of `kind`. `message` is one human-readable line, without secrets.
    #[must_use]
    pub fn new(kind: BackendErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            cause: None,
            message: message.into(),
            advice_len: 0,
            source: None,
            is_source_in_message: false,
        }
    }

    /// Replaces the kind, and keeps everything else.
    #[must_use]
    pub fn with_kind(mut self, kind: BackendErrorKind) -> Self {
        self.kind = kind;
        self
    }

    /// Sets the [cause](Self::known_cause).
    #[must_use]
    pub fn with_cause(mut self, cause: impl Into<Option<BackendErrorCause>>) -> Self {
        self.cause = cause.into();
        self
    }

    /// Sets the [advice](Self::advice), which the message shows after a colon. An empty text is no
    /// advice.
    #[must_use]
    pub fn with_advice(mut self, advice: impl AsRef<str>) -> Self {
        let advice = advice.as_ref();
        if let Ok(len @ 1..) = u32::try_from(advice.len()) {
            self.message = format!("{}: {advice}", self.summary());
            self.advice_len = len;
        }
        self
    }

    /// Prepends `context`, such as the server's address, and a colon to the message.
    #[must_use]
    pub fn with_prefix(mut self, context: impl fmt::Display) -> Self {
        self.message = format!("{context}: {}", self.message);
        self
    }

    /// Adds the error of the client library, which must not print secrets either.
    #[must_use]
    pub fn with_source(self, source: impl Error + Send + Sync + 'static) -> Self {
        self.with_shared_source(Arc::new(source))
    }

    /// Adds an error that is shared already, such as the cause of several failed requests.
    #[must_use]
    pub fn with_shared_source(mut self, source: Arc<dyn Error + Send + Sync>) -> Self {
        self.source = Some(source);
        self.is_source_in_message = false;
        self
    }

    /// Says that the message already has the text of the error from
    /// [`with_source`](Self::with_source). [`Error::source`] then omits that error, so that a
    /// report of the whole chain does not print it twice.
    #[must_use]
    pub fn with_source_in_message(mut self) -> Self {
        self.is_source_in_message = true;
        self
    }

    /// The error of the client library, which you can downcast to its type.
    ///
    /// ```
    /// # extern crate lock_core as fencelock;
    /// use std::{error::Error, io};
    ///
    /// let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
    /// let error = fencelock::BackendError::transient(format!("cannot connect: {refused}"));
    /// let error = error.with_source(refused).with_source_in_message();
    /// assert!(error.source().is_none());
    /// assert!(error.client_error().is_some_and(|client| client.is::<io::Error>()));
    /// ```
    #[must_use]
    pub fn client_error(&self) -> Option<&(dyn Error + Send + Sync + 'static)> {
        let source = self.source.as_deref()?;
        match source.downcast_ref::<Self>() {
            Some(wrapped) => wrapped.client_error(),
            None => Some(source),
        }
    }

    /// The kind of the error.
    #[must_use]
    pub const fn kind(&self) -> BackendErrorKind {
        self.kind
    }

    /// The cause, if the backend knows it.
    #[must_use]
    pub const fn known_cause(&self) -> Option<BackendErrorCause> {
        self.cause
    }

    /// The time until the [recovery pause](BackendErrorCause::RecoveryPause) ends, which is zero
    /// afterwards. Returns `None` if the error has another cause, or if the request may have been
    /// applied.
    #[must_use]
    pub fn pause_left(&self) -> Option<Duration> {
        let PauseEnd(end) = self.client_error()?.downcast_ref()?;
        (self.kind == BackendErrorKind::Transient).then(|| end.left(&Moment::now()))
    }

    /// The message without the advice.
    #[must_use]
    pub fn summary(&self) -> &str {
        let rest = self.advice().and_then(|it| self.message.strip_suffix(it));
        rest.and_then(|it| it.strip_suffix(": "))
            .unwrap_or(&self.message)
    }

    /// Returns advice on how an operator can fix the error, if the backend has set any.
    ///
    /// ```
    /// # extern crate lock_core as fencelock;
    /// use fencelock::BackendError;
    ///
    /// let error = BackendError::permanent("no table").with_advice("create it");
    /// let error = error.with_prefix("db:1");
    /// assert_eq!((error.summary(), error.advice()), ("db:1: no table", Some("create it")));
    /// assert_eq!(error.to_string(), "db:1: no table: create it");
    /// ```
    #[must_use]
    pub fn advice(&self) -> Option<&str> {
        let len = usize::try_from(self.advice_len)
            .ok()
            .filter(|len| *len > 0)?;
        self.message.get(self.message.len().checked_sub(len)?..)
    }

    /// Whether the request may have been applied.
    #[must_use]
    pub const fn may_have_been_applied(&self) -> bool {
        matches!(self.kind, BackendErrorKind::Unknown)
    }
}

/// Shows the message and the kind, because `main` prints the error that it returns in this form.
/// The alternate form `{:#?}` also has the cause and the source.
impl fmt::Debug for BackendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !f.alternate() {
            return write!(f, "{} ({:?})", self.message, self.kind);
        }
        f.debug_struct("BackendError")
            .field("kind", &self.kind)
            .field("cause", &self.cause)
            .field("message", &self.message)
            .field("source", &self.source)
            .finish()
    }
}

impl fmt::Display for BackendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for BackendError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let source = self.source.as_deref()?;
        if self.is_source_in_message {
            // The message of a wrapped error may lack the text of its own source.
            return source.downcast_ref::<Self>()?.source();
        }
        Some(source)
    }
}
