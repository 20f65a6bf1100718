//! Called by the code that `#[locked]` generates. It may change in any version: do not call it.

use std::fmt::Display;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use crate::api::guard::LockGuard;
use crate::api::lock::{DistributedLock, Lock};
use crate::api::lock_set::{LockSet, LockSetGuard};
use crate::api::lock_spec::LockSpec;
use crate::api::locks::Locks;
use crate::api::provider::LockProvider;
#[cfg(feature = "calendar")]
use crate::jobs::{OncePer, PeriodGuard};
use crate::types::error::LockError;
use crate::types::name::{LockName, NameWriter};

/// A part of a template for a name.
#[expect(
    missing_debug_implementations,
    reason = "`dyn Display` does not implement it"
)]
pub enum Piece<'a> {
    Text(&'static str),
    Part(&'a dyn Display),
}

impl<const N: usize> LockName for [Piece<'_>; N] {
    fn write_to(&self, name: &mut NameWriter<'_>) {
        for piece in self {
            match piece {
                Piece::Text(text) => name.text(text),
                Piece::Part(part) => name.part(*part),
            }
        }
    }
}

/// Finds the provider in the option `locks`. It has a method because a method call also looks
/// behind references and wrappers, such as an `Arc<Locks>`.
pub trait AsProvider {
    fn __as_lock_provider(&self) -> &Self {
        self
    }
}

impl<P: LockProvider + ?Sized> AsProvider for P {}

/// Creates the lock of a function that any provider can serve.
pub fn provided_lock<const N: usize>(
    provider: Result<&(impl LockProvider + ?Sized), LockError>,
    name: [Piece<'_>; N],
    options: impl FnOnce(LockSpec) -> LockSpec,
) -> Result<Arc<dyn Lock>, LockError> {
    Ok(provider?.create_lock(options(LockSpec::new(name))))
}

/// Creates the lock of a function with `every` or `once_per`.
pub fn lock<const N: usize, L>(
    locks: Result<&Locks, LockError>,
    name: [Piece<'_>; N],
    options: impl FnOnce(DistributedLock) -> L,
) -> Result<L, LockError> {
    Ok(options(locks?.lock(name)))
}

/// Creates the locks of a function with several keys.
pub fn lock_all(
    locks: Result<&Locks, LockError>,
    names: &[&dyn LockName],
    options: impl FnOnce(LockSet) -> LockSet,
) -> Result<LockSet, LockError> {
    Ok(options(locks?.all(names)))
}

/// Acquires the result of [`provided_lock`].
pub async fn acquire(lock: Result<Arc<dyn Lock>, LockError>) -> Result<LockGuard, LockError> {
    (*lock?).acquire().await
}

/// Checks that the lock of a function with `every` can be kept, and acquires it.
pub async fn acquire_to_keep(
    lock: Result<DistributedLock, LockError>,
) -> Result<LockGuard, LockError> {
    let lock = lock?;
    lock.check_keepable()?;
    lock.acquire().await
}

/// Acquires the locks of a function with several keys. With a `period`, it first checks that they
/// can be kept.
pub async fn acquire_all(
    locks: Result<LockSet, LockError>,
    period: Option<Duration>,
) -> Result<LockSetGuard, LockError> {
    let locks = locks?;
    if period.is_some() {
        locks.check_keepable()?;
    }
    locks.take(true).await
}

/// Acquires the lock of a function with `once_per`. `None` if the job has already succeeded in this
/// period.
#[cfg(feature = "calendar")]
pub async fn acquire_once(
    job: Result<OncePer, LockError>,
) -> Result<Option<PeriodGuard>, LockError> {
    job?.acquire().await
}

/// Runs the body until it is done or the lock is lost. The macro passes a pinned reference, so that
/// the body is stored once.
pub async fn run<F: Future>(guard: &LockGuard, body: F) -> Result<F::Output, LockError> {
    guard.begin_work()?;
    guard.run_until_lost(pin!(body)).await
}

/// Like [`run`], for a function with `once_per`.
#[cfg(feature = "calendar")]
pub async fn run_once<F: Future>(guard: &PeriodGuard, body: F) -> Result<F::Output, LockError> {
    guard.run_body(pin!(body)).await
}

/// Runs the body until it is done or one of the locks is lost.
pub async fn run_all<F: Future>(guard: &LockSetGuard, body: F) -> Result<F::Output, LockError> {
    guard.begin_work()?;
    guard.run_until_lost(pin!(body)).await
}

/// Releases the lock, or keeps it until `period` after the grant if the body has not failed.
pub async fn finish(
    guard: LockGuard,
    failed: bool,
    period: Option<Duration>,
) -> Result<(), LockError> {
    guard.finish(failed, period).await
}

/// Like [`finish`], for several locks.
pub async fn finish_all(
    guard: LockSetGuard,
    failed: bool,
    period: Option<Duration>,
) -> Result<(), LockError> {
    guard.finish(failed, period).await
}

/// Releases the lock, and records the success if the body has not failed.
#[cfg(feature = "calendar")]
pub async fn finish_once(guard: PeriodGuard, failed: bool) -> Result<(), LockError> {
    Box::pin(guard.finish(failed)).await
}

/// The return type of a `#[locked]` function.
#[diagnostic::on_unimplemented(
    message = "a `#[locked]` function returns a `Result`",
    label = "not a `Result<T, E>` with `E: From<LockError>`",
    note = "the lock may be busy or lost, and its store may fail: the function's error type must \
            be able to represent these errors"
)]
pub trait LockedResult {
    fn failed(&self) -> bool;
    fn refused(error: LockError) -> Self;
}

impl<T, E: From<LockError>> LockedResult for Result<T, E> {
    fn failed(&self) -> bool {
        self.is_err()
    }

    fn refused(error: LockError) -> Self {
        Err(error.into())
    }
}

/// Checks the return type. This is the only place that checks it, so that a wrong type causes a
/// single error.
#[must_use]
pub fn returns<R: LockedResult>() -> Returns<R> {
    Returns {
        failed: R::failed,
        refused: R::refused,
    }
}

/// Inspects and builds the return value `R` of a `#[locked]` function.
#[derive(Debug)]
pub struct Returns<R> {
    failed: fn(&R) -> bool,
    refused: fn(LockError) -> R,
}

impl<R> Returns<R> {
    /// The return value of a function if its body did not run.
    pub fn refused(&self, error: LockError) -> R {
        (self.refused)(error)
    }

    /// Whether the body returned an error.
    pub fn failed(&self, outcome: &Result<R, LockError>) -> bool {
        outcome.as_ref().is_ok_and(self.failed)
    }

    /// Builds the function's return value from the `outcome` of its body and the result of
    /// releasing or keeping the lock (`finished`). A `LockError` in either replaces the body's
    /// output.
    pub fn output(&self, outcome: Result<R, LockError>, finished: Result<(), LockError>) -> R {
        let output = outcome.and_then(|output| finished.map(|()| output));
        output.unwrap_or_else(self.refused)
    }
}
