//! Distributed locks on any store: acquiring, renewing, releasing and waiting.
//!
//! Applications use `fencelock`, which re-exports this crate together with the stores. This crate
//! itself contains no store and no client library.
//!
//! ```text
//! Locks ── lock(name) ──▶ DistributedLock ── acquire ──▶ LockGuard ── release or drop
//! ```
//!
//! - [`Locks`] creates locks on a backend. Create one, and clone it.
//! - [`DistributedLock`] has the options of one lock, and acquires it.
//! - [`LockGuard`] is a held lock. It is renewed in the background, and detects when it is lost.
//! - [`LockSet`] acquires several locks together, and [`Election`] elects a leader.
//! - [`LockProvider`] and [`Lock`] are traits for `Locks` and `DistributedLock`, which tests can
//!   mock.
//! - [`LockError`] says what went wrong, and whether a retry may help.
//! - [`Quorum`] is a backend that combines several independent backends.
//!
//! To support a new store, implement [`LockBackend`], and test it with `lock-testkit`.
//!
//! # How it works
//!
//! 1. **Acquire.** Each attempt has a new random owner, which the store saves with the lock. The
//!    guard's deadline is the time just before the request, plus the ttl, minus an allowance for
//!    clock drift (1 % + 2 ms).
//! 2. **Wait.** The waiters of one process form a queue, and only the first one contacts the store.
//!    For a shared lock, the first 32 do, and more while all are granted. The store can also keep a
//!    queue of the waiters that contact it. A waiter retries when the store wakes it, when the
//!    holder's entry should have expired, and at regular intervals.
//! 3. **Renew.** One task per backend and runtime renews all leases that are due, in batches. If
//!    the store works on any runtime, these tasks share the library's background thread, so that
//!    locks stay held while the application computes. If the store does not confirm a renewal
//!    before the deadline, the lock is lost.
//! 4. **Release.** The next waiter of the same process gets the lock directly. If there is no such
//!    waiter, the lock is released at the store.
//!
//! Once sent, a request runs to completion, even if the caller drops its future. Every request has
//! a timeout.
//!
//! # Reading order
//!
//! The core fits an afternoon. Read these files in order:
//!
//! 1. **The traits.** `backend/mod.rs` has [`LockBackend`], the contract of a store.
//!    `api/provider.rs` has [`LockProvider`], on which applications can depend.
//! 2. **The three policies.** `policy/retry.rs` decides when a waiter retries, `policy/renewal.rs`
//!    when a holder renews, and `policy/guard.rs` what dropping a guard does.
//! 3. **The lock.** `api/lock/mod.rs` has the trait [`Lock`] and [`DistributedLock`], and
//!    `api/lock/with.rs` has the calls that run a closure.
//! 4. **The guard.** `api/guard/mod.rs` has [`LockGuard`].
//! 5. **`Validity`.** `engine/lease/validity/mod.rs` decides until when a holder may trust its
//!    lock.
//!
//! # Finding your way in the code
//!
//! | Question | Answer |
//! |---|---|
//! | Where is a lock renewed? | `engine/lease/renewal.rs` decides when, and applies the responses. `engine/lease/renewer.rs` sends the requests. `engine/schedule/` runs both on the library's background thread (`runtime/threads.rs`), if the store supports that. |
//! | How does a holder learn that its lock is lost? | `engine/lease/mod.rs`: `Lease::check` compares the deadline with the clock, and `Lease::ended` waits until the lease ends. `engine/lease/renewal.rs` ends the lease if the store responds that the entry is gone or has another owner. `api/body.rs` then drops the work of `with`, `run`, `#[locked]` and elections. For a set, `api/lock_set/watch.rs` does that. |
//! | What happens when a guard is dropped? | `api/guard/mod.rs` calls `Lease::release_in_background` in `engine/lease/release.rs`. It hands the lease off to a waiter of this process (`engine/lease/handoff.rs`), or `engine/release/cleanup.rs` releases the entry in a background task. With `GuardPolicy::LeaveToExpire`, `Lease::leave_to_expire` stops the renewal, and the entry expires after its ttl. |
//! | What happens when a runtime shuts down? | If the store works on any runtime, `engine/schedule/` keeps renewing the locks whose guards still exist, and `runtime/spawner.rs` moves unfinished releases to the library's background thread. |
//! | What does a shutdown do to held locks? | `Locks::shutdown` in `api/locks.rs` calls `Lease::shut_down` in `engine/lease/release.rs` for each lease, which releases its entry in the background. `engine/shutdown/` rejects new requests, waits for those in flight, and ensures that a lock granted during the shutdown is released too. |
//! | What does a graceful stop wait for? | `api/stop.rs` waits for the work that `LockGuard::begin_work` and `LockGuard::count_work` have counted. |
//! | Where are readers and semaphores handled? | In the store: each attempt says how many holders it accepts ([`AcquireRequest::at_most`]). In the wait queue of this process, several of them share the head position (`engine/queue/group.rs`). |
//! | Why is my store error not retried? | The backend chooses a [`BackendErrorKind`], and [`LockError::is_retryable`] in `types/error/mod.rs` decides. If it is false, `engine/acquire/wait.rs` returns the error immediately, unless the store has accepted this client before. In that case it retries a store error for up to two minutes (`engine/client/rejection_timer.rs`). For Redis, see `errors/server_error.rs` in `lock-redis-core`. |
//! | How does a waiter learn that the lock is free? | From the previous holder in the same process: `engine/queue/`. From the store: `engine/acquire/wait.rs` waits for a wake-up, and also retries on a timer. `engine/subscription.rs` keeps the subscription and the place in the store's queue, which the next waiter of this process inherits. |
//! | Why does no process starve on a store without a queue? | An overtaken waiter claims the next turn (`engine/acquire/claim.rs`), and a process that acquires the lock repeatedly checks for claims (`engine/fairness/claim_check.rs`). |
//! | How does a job know that its day is done? | `jobs/notes/` records each run in a helper entry (a *note*) next to the lock. |
//! | How is one attempt sent? | `engine/acquire/attempt.rs` |
//! | What do all locks on one backend have in common? | `engine/context.rs`: the store client, the wait queues, and a schedule per runtime |
//! | How does a lock over several stores work? | `quorum/` is a backend that combines several backends. |
//! | Where are traces and metrics? | `telemetry/`. In that folder, `loss_log.rs` decides when to warn about lost locks, and `outage_log.rs` about a failing store. |
//!
//! A folder imports only the folders listed below it:
//!
//! ```text
//! __cli.rs            the functions that only the command calls
//! __locked.rs         the functions that `#[locked]` calls
//! jobs/               jobs that run once for each period of the calendar
//! api/                the types that applications use
//! engine/  quorum/    acquiring, waiting, renewing and releasing; locks over several stores
//! backend/            the trait that a store implements, and the kit for stores
//! telemetry/          traces, metrics and warnings
//! policy/             options, and when to retry, renew and hand off
//! types/              keys, owners, fencing tokens and errors
//! runtime/            time, threads and tasks
//! ```
//!
//! `engine/mod.rs` has a map of the engine, and says what mutual exclusion depends on.
//!
//! # Features
//!
//! | Feature | Effect |
//! |---|---|
//! | `blocking` | locks for threads without a runtime |
//! | `calendar` | jobs that run once for each day, or another period of the calendar |
//! | `mock` | mocks for tests |
//! | `test-util` | all time in a paused test is virtual |
//! | `tracing` | spans and events |
//! | `metrics` | counters, gauges and histograms |
//!
//! No feature is enabled by default, and all features are additive.
#![cfg_attr(test, allow(clippy::arithmetic_side_effects))]
// `cargo doc --no-deps` documents the crates of the workspace in any order, and rustdoc links to
// this one only if it knows where its pages are. An application has no such folder with
// `--no-deps`, so only our package `quickstart` enables the feature.
#![cfg_attr(feature = "relative-doc-links", doc(html_root_url = "../"))]

#[doc(hidden)]
pub mod __cli;
#[doc(hidden)]
pub mod __locked;
mod api;
pub mod backend;
mod engine;
#[cfg(feature = "calendar")]
mod jobs;
pub mod policy;
mod quorum;
mod runtime;
mod telemetry;
mod types;

#[cfg(feature = "blocking")]
pub use api::blocking;
#[cfg(feature = "mock")]
pub use api::mock;
#[doc(hidden)]
pub use backend::{force, observed, threaded};
pub use types::{fencing, name};

pub use api::any::{AnyLock, AnyLockGuard};
pub use api::check_statement::CheckStatement;
pub use api::election::Election;
pub use api::election::candidate::Candidate;
pub use api::election::leader::{CurrentLeader, Leader, LeaderWatch};
pub use api::election::observer::CandidateObserver;
pub use api::election::term::Term;
pub use api::global::with_lock;
pub use api::guard::LockGuard;
pub use api::keep_for::KeepFor;
pub use api::lock::{DistributedLock, Lock, LockExt};
pub use api::lock_set::{LockSet, LockSetGuard};
pub use api::lock_spec::LockSpec;
pub use api::locks::Locks;
pub use api::loss_handle::LossHandle;
pub use api::provider::{LockProvider, LockProviderExt};
pub use api::ticket::Ticket;
#[doc(inline)]
pub use backend::{LockBackend, LockKey};
#[cfg(feature = "calendar")]
pub use jobs::{
    JobEnd, JobEvent, JobFailure, JobHandle, JobHistory, JobOutcome, JobRun, JobStarts, JobState,
    OncePer, Per, Period, PeriodGuard,
};
#[doc(inline)]
pub use policy::{LockOptions, RenewalPolicy, RetryPolicy};
pub use quorum::Quorum;
pub use types::error::{LockError, LossReason};
pub use types::holder::Holder;
pub use types::label::process_label;

// These names have their documentation in a module, so that this page stays short.
#[doc(hidden)]
pub use backend::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, Busy, Capabilities, Deadline, Grant,
    KeyHasher, MAX_KEY_BYTES, MAX_LABEL_BYTES, Moment, Owner, Ownership, Place, Renew,
    RenewRequest, Wakeup, Wakeups,
};
#[doc(hidden)]
pub use fencing::{Fence, FencingRange, FencingToken, MAX_TOKENS, StaleToken};
#[doc(hidden)]
pub use force::{ForceRelease, Forced};
#[doc(hidden)]
#[cfg(feature = "mock")]
pub use mock::{MockLock, MockLockBackend, MockLockProvider};
#[doc(hidden)]
pub use name::{LockName, NameWriter};
#[doc(hidden)]
pub use observed::{BackendCall, Observed, Observer};
#[doc(hidden)]
pub use policy::{Delays, GuardPolicy, LocalHandoff, MAX_TTL, MIN_TTL};

#[doc(hidden)]
pub use threaded::{BlockingBackend, Threaded};

#[cfg(feature = "test-util")]
pub use runtime::clock::suspend;
