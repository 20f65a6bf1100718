//! A wrapper that reports every call to a backend. Tracing and metrics of locks are features of
//! this crate, and do not depend on this wrapper.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::backend::force::LockDetails;
use crate::backend::{
    AcquireRequest, Attempt, Capabilities, Holders, LockBackend, Ownership, ReclaimRequest,
    RenewRequest, Role, Wakeups,
};
use crate::runtime::clock::Moment;
use crate::telemetry::catch_panic;
use crate::types::error::{BackendError, BackendErrorKind};
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// Receives a report of every call to an [`Observed`] backend.
pub trait Observer: Send + Sync + 'static {
    /// Called when a call has ended, in the caller's own task, so it must be quick. A panic is
    /// caught.
    fn call(&self, call: &BackendCall<'_>);
}

impl<F: Fn(&BackendCall<'_>) + Send + Sync + 'static> Observer for F {
    fn call(&self, call: &BackendCall<'_>) {
        self(call);
    }
}

/// One call to a backend that has returned or was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackendCall<'a> {
    /// The method: `"try_acquire"`, `"renew"`, `"release"`, `"inspect"`.
    pub method: &'static str,
    /// The key; `None` for a batch of renewals.
    pub key: Option<&'a LockKey>,
    /// The number of entries in the request: 1, or the size of a batch.
    pub entries: usize,
    /// The duration of the call.
    pub took: Duration,
    /// The outcome:
    ///
    /// - `"granted"` or `"busy"` for an attempt, `"held"`, `"absent"` or `"taken"` for a renewal or
    ///   release, `"held"` or `"free"` for an inspection, `"answered"` for a batch;
    /// - `"transient"`, `"permanent"`, `"unknown"`, `"conflict"` ... for an error;
    /// - `"dropped"` if the caller did not wait for the response.
    pub outcome: &'static str,
}

/// A backend that reports every call of the wrapped backend to an [`Observer`].
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{BackendCall, LockBackend, Locks, Observed};
///
/// # #[fixtures::example(memory)]
/// # async fn main(_: Locks) {
/// # let backend = fixtures::examples::MemoryBackend::new();
/// let locks = Locks::new(Observed::new(backend, |call: &BackendCall<'_>| {
///     println!("{}: {} after {:?}", call.method, call.outcome, call.took);
/// }));
/// # }
/// ```
pub struct Observed<B> {
    backend: B,
    observer: Arc<dyn Observer>,
}

impl<B: LockBackend> Observed<B> {
    /// Wraps `backend`.
    #[must_use]
    pub fn new(backend: B, observer: impl Observer) -> Self {
        Self {
            backend,
            observer: Arc::new(observer),
        }
    }

    async fn observe<T>(
        &self,
        method: &'static str,
        key: Option<&LockKey>,
        entries: usize,
        call: impl Future<Output = T>,
        outcome: impl FnOnce(&T) -> &'static str,
    ) -> T {
        let mut report = Report {
            observer: &*self.observer,
            method,
            key,
            entries,
            start: Moment::now(),
            outcome: "dropped",
        };
        let answer = call.await;
        report.outcome = outcome(&answer);
        answer
    }
}

/// Reports when it is dropped, so that dropped calls are reported too.
struct Report<'a> {
    observer: &'a dyn Observer,
    method: &'static str,
    key: Option<&'a LockKey>,
    entries: usize,
    start: Moment,
    outcome: &'static str,
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        // A panic of the observer must not make the caller lose a lock, and this may run during a
        // panic already.
        catch_panic(|| {
            self.observer.call(&BackendCall {
                method: self.method,
                key: self.key,
                entries: self.entries,
                took: self.start.elapsed(),
                outcome: self.outcome,
            });
        });
    }
}

fn error_outcome(error: &BackendError) -> &'static str {
    match error.kind() {
        BackendErrorKind::Transient => "transient",
        BackendErrorKind::Permanent => "permanent",
        BackendErrorKind::Unknown => "unknown",
        BackendErrorKind::Conflict => "conflict",
        BackendErrorKind::Unsupported => "unsupported",
        BackendErrorKind::Invalid => "invalid",
        BackendErrorKind::Closed => "closed",
    }
}

fn ownership_outcome(answer: &Result<Ownership, BackendError>) -> &'static str {
    match answer {
        Ok(Ownership::Held) => "held",
        Ok(Ownership::Absent) => "absent",
        Ok(Ownership::Taken) => "taken",
        Err(error) => error_outcome(error),
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl<B: LockBackend> LockBackend for Observed<B> {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let call = self.backend.try_acquire(request);
        let outcome = |answer: &Result<Attempt, BackendError>| match answer {
            Ok(Attempt::Granted(_)) => "granted",
            Ok(Attempt::Busy(_)) => "busy",
            Err(error) => error_outcome(error),
        };
        self.observe("try_acquire", Some(request.key), 1, call, outcome)
            .await
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let key = match renewals {
            [one] => Some(one.key),
            _ => None,
        };
        let outcome = |answers: &Vec<Result<Ownership, BackendError>>| match answers.as_slice() {
            [one] => ownership_outcome(one),
            _ => "answered",
        };
        self.observe(
            "renew",
            key,
            renewals.len(),
            self.backend.renew(renewals),
            outcome,
        )
        .await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        let call = self.backend.release(key, owner);
        self.observe("release", Some(key), 1, call, ownership_outcome)
            .await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let outcome = |answer: &Result<Option<Holder>, BackendError>| match answer {
            Ok(Some(_)) => "held",
            Ok(None) => "free",
            Err(error) => error_outcome(error),
        };
        self.observe("inspect", Some(key), 1, self.backend.inspect(key), outcome)
            .await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let outcome = |answer: &Result<LockDetails, BackendError>| match answer {
            Ok(details) if details.holders.is_empty() => "free",
            Ok(_) => "held",
            Err(error) => error_outcome(error),
        };
        self.observe(
            "inspect",
            Some(key),
            1,
            self.backend.inspect_all(key),
            outcome,
        )
        .await
    }

    async fn reclaim<'a>(&self, request: ReclaimRequest<'a>) -> Result<Ownership, BackendError> {
        let call = self.backend.reclaim(request);
        self.observe("reclaim", Some(request.key), 1, call, ownership_outcome)
            .await
    }

    fn add_holders(&self, holders: Holders) {
        self.backend.add_holders(holders);
    }

    fn capabilities(&self) -> Capabilities {
        self.backend.capabilities()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.backend.wakeups()
    }

    fn address(&self) -> Option<String> {
        self.backend.address()
    }

    async fn role(&self, key: &LockKey) -> Result<Role, BackendError> {
        self.backend.role(key).await
    }

    async fn idle(&self) {
        self.backend.idle().await;
    }
}

impl<B: fmt::Debug> fmt::Debug for Observed<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observed")
            .field("backend", &self.backend)
            .finish_non_exhaustive()
    }
}
