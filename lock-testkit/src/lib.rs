//! Conformance tests for fencelock backends, and tools to test code that uses locks.
//!
//! This crate is for tests only. It reports failures by panicking.
//!
//! # Test a backend
//!
//! Begin with "Write a backend", the crate documentation of `lock-record`. It also lists what the
//! kit cannot find. For a server on a TCP port, implement [`TcpFixture`] and call
//! [`backend_tests!`], which runs every suite that applies.
//!
//! For any other store, write a [`Fixture`] that starts it, and call the same macro in
//! `tests/conformance.rs`:
//!
//! ```
//! use lock_core::Capabilities;
//! use lock_testkit::{Fixture, Scripted};
//!
//! struct MyFixture(Scripted); // Holds what must live as long as a test: a server, a directory.
//!
//! impl Fixture for MyFixture {
//!     type Backend = Scripted; // Your backend.
//!
//!     async fn start() -> Self {
//!         let minimal = Capabilities::new().with_resends(true);
//!         Self(Scripted::honest().with_capabilities(minimal))
//!     }
//!
//!     async fn client(&self) -> Scripted {
//!         self.0.clone()
//!     }
//! }
//!
//! mod conformance {
//!     lock_testkit::backend_tests!(fixture = super::MyFixture);
//! }
//! # fn main() {}
//! ```
//!
//! | Command | Effect |
//! |---|---|
//! | `FENCELOCK_STRICT=1 cargo test conformance -- --test-threads 16` | runs every case as a test of its own. Most cases mainly sleep and use little CPU, so more threads save minutes |
//! | `cargo test conformance::renewal` | runs the cases of one promise |
//! | `cargo test conformance::report -- --nocapture` | lists which cases run, which are skipped, and why |
//!
//! The test harness counts a case that does not run as passed. So read the verdict that the last
//! test prints. It counts the cases that have checked something, and says what to add for the
//! others.
//!
//! The name of a failed test is the promise that the backend breaks. Its documentation in [`cases`]
//! has the details. If the panic is in `steps.rs`, set `RUST_BACKTRACE=1` to see the line of the
//! case. A new version of this crate adds its new cases to your tests automatically.
//!
//! Within one program, the heavy cases run one at a time, and the time limit of each starts with
//! its turn. Cases in virtual time never wait, and light ones only on a [slow](Fixture::SLOW)
//! store.
//!
//! # Strict mode
//!
//! Set the environment variable `FENCELOCK_STRICT=1`, so that a slow machine cannot hide a failure.
//!
//! | Situation | Strict mode | Otherwise |
//! |---|---|---|
//! | A case misses a time limit while the machine stalls. | It fails with a message that begins with `INCONCLUSIVE`. | It is skipped. |
//! | The store is slow. | A case runs all its rounds. Its time limit of two minutes counts from its last progress. | A case may skip rounds. Its time limit counts from its start. |
//! | A case needs something that the store or its fixture lacks. | It prints `NOT APPLICABLE`. | It prints `SKIPPED`. |
//!
//! Run an inconclusive test once more, alone, with `cargo test -- --exact NAME`, and take that
//! result as final. A violation of mutual exclusion is an ordinary failure in both modes.
//!
//! # Other versions of a server
//!
//! With `FENCELOCK_CASES=protocol`, only the cases that test how the backend talks to its store
//! run, which is about half of them. The others do not apply. Use it to repeat the suite on another
//! version or deployment of the server.
//!
//! # Parts
//!
//! - [`Fixture`] starts the store and creates its clients. Its optional hooks do what a client
//!   cannot do: delete an entry, restart the store, cut connections.
//! - [`Gap`] names something that the store or the fixture lacks. The kit finds the gaps, and skips
//!   the cases that need one. Pin them in [`Fixture::GAPS`] to notice a lost capability.
//! - [`Ability`] names something that only some stores offer: shared locks, semaphores, and the
//!   optional methods for operators.
//! - [`extended`] compares a store with the model, and tests its reads, listings and clock.
//! - [`deployment`] has optional cases for a store behind a network address: silent and closed
//!   connections, dead addresses, a failover, a new password, late copies, and high latency.
//! - [`Scripted`] is an in-memory backend for tests in virtual time. The test decides which calls
//!   fail, hang, lose their reply or arrive late. [`Faulty`] adds the same faults to any backend.
//! - [`server`] starts real servers as child processes. Redis and Valkey run standalone, with
//!   replicas, as a cluster, behind Sentinel, or with TLS. PostgreSQL runs alone, behind PgBouncer,
//!   or with TLS. Its `Process` starts and stops the server of any other store. (Unix only.)
//! - [`tcp_proxy`] sits between a client and a server of any protocol. It adds latency, makes
//!   connections silent, and delivers requests after their connection broke.
//! - [`proxy`] sits between a Redis client and a real server. It loses, delays, holds or replaces
//!   the requests and replies that the test selects.
//! - [`nemesis`] injects faults into several processes, their network and their server, on a
//!   schedule that a seed determines. Afterwards it checks that the locks excluded each other.
//!   (Linux only.)
//!
//! | Also here | Purpose |
//! |---|---|
//! | [`History`] | records holds of many tasks and processes, and checks that they do not overlap |
//! | [`HeldLocks`] | holds many locks, and reports those that are lost |
//! | [`cancel_sweep`] | drops a future at each of its await points in turn |
//! | [`LeakCheck`] | checks that no task was left behind |
//! | [`skip()`], [`not_applicable`] | mark a test that does not run, so that it is not counted as passed |
//! | [`eventually()`], [`eventually_blocking`] | poll a condition until it holds |
//! | [`stall`] | measures stalls of the machine, for tests with a time limit |
//! | [`seed()`] | makes random tests repeatable |
//! | [`Honest`], [`HonestStore`] | a reference model of a store, as plain data and as a backend |
//!
//! # Implement `LockBackend`
//!
//! A store with compare-and-swap needs only the two methods of `RecordStore` in `lock-record`. A
//! store with scripts or leases can instead implement the rules of a lock itself, in the following
//! steps. With a [`TcpFixture`], [`backend_tests!`] replaces the last two.
//! [`lock_core::backend::kit`] has parts for connections, logins and wake-ups.
//!
//! **Step 1: check the store.** It needs an atomic read-modify-write operation: a script, a
//! transaction, a compare-and-swap or a file lock. It also needs a clock that all clients share:
//! its own, or that of the one machine on which all clients run. The lock depends on the first, and
//! its ttl on the second.
//!
//! **Step 2: write the methods.** Copy the skeleton of [`lock_core::LockBackend`], and add
//! `lock-core` and `async-trait` as dependencies. For files, an embedded database or another client
//! that blocks, implement [`BlockingBackend`](lock_core::threaded::BlockingBackend), and run it in
//! [`Threaded`](lock_core::threaded::Threaded). Each method is one atomic operation of the store.
//! lock-core does the retries, waiting, renewal, timeouts and logs. An entry consists of an owner
//! and an expiry time:
//!
//! | Method | No entry, or it has expired | The owner's entry | Another owner's entry |
//! |---|---|---|---|
//! | `try_acquire` | create it, return `Granted` | return the same grant, change nothing | return `Busy`, change nothing |
//! | `try_acquire` with `from` | return `Busy` with an empty holder | return the same grant | replace it if `from` owns it, otherwise return `Busy` |
//! | `renew` | return `Absent`, never recreate it | set its expiry time, return `Held` | return `Taken` |
//! | `release` | return `Absent` | delete it, return `Held` | return `Taken` |
//! | `inspect` | return `None` | return its holder | return its holder |
//!
//! An expired entry may still exist, as a row or a file. It counts as absent for everyone, even for
//! its last owner and for a hand-over from that owner.
//!
//! A holder, including the one in `Busy`, consists of:
//!
//! - the label in the owner's text: [`Owner::label_in`](lock_core::Owner::label_in)
//! - the remaining time of the entry, which is required
//! - the last fencing token of its grant, or a greater token that was issued, if the store has
//!   tokens
//! - a number for the owner's text, by which a [`Quorum`](lock_core::Quorum) tells holders apart:
//!   [`Owner::id_of`](lock_core::Owner::id_of)
//!
//! **Step 3: report errors.** Return [`BackendError::unknown`](lock_core::BackendError::unknown)
//! unless the request was certainly not applied. A lost reply is unknown; a refused connection is
//! not. A key that holds something else is a conflict. No error may contain an owner.
//!
//! **Step 4: declare the capabilities.** Start with
//! [`Capabilities::new`](lock_core::Capabilities::new), which declares nothing, and add fencing
//! tokens first. Tokens must increase even after the entry was deleted and after the store lost its
//! data. To achieve that, use the greater of the last token + 1 and the store's time in
//! microseconds.
//!
//! Locks with several holders are optional too. The store then has one entry for each holder, and
//! the section *Locks with several holders* of [`LockBackend`](lock_core::LockBackend) says what
//! changes. Declare [`shared`](field@lock_core::Capabilities::shared) for readers, and
//! [`counted`](field@lock_core::Capabilities::counted) for semaphores.
//!
//! The methods `details` and `force_release_if` of [`ForceRelease`](lock_core::ForceRelease) are
//! optional as well. [`Ability::Mending`] tests them on exclusive locks, and
//! [`Ability::EachHolder`] on semaphores. [`Ability::PastLoss`] tests that a holder learns of a
//! forced release even if other clients have held the lock since. [`Ability::Revoking`] tests the
//! optional method `revoke`.
//!
//! A client whose calls work on any tokio runtime declares
//! [`any_runtime`](field@lock_core::Capabilities::any_runtime), so that locks stay held while the
//! application blocks its own runtime. Connections that belong to one runtime do not work on
//! others.
//!
//! A client that may resend a request by itself declares
//! [`resends`](field@lock_core::Capabilities::resends). No case tests whether it really resends
//! requests. To let operators take a lock from a stuck holder, also implement
//! [`lock_core::ForceRelease`].
//!
//! **Step 5: write the fixture,** and run the cases. If the store counts in units longer than a
//! millisecond, set [`Fixture::RESOLUTION`]. The store may round a ttl up to this unit; nothing
//! else may make an entry last longer. The cases allow for stores that take up to 300 ms per
//! request. A failure with `no response to acquire within` means that the store is slower.
//!
//! **Step 6: add the deployment cases,** if the store is behind a network address. Implement the
//! three required methods of [`Deployment`](deployment::Deployment), and pass it to
//! [`backend_tests!`]. The module [`deployment`] has an example.
//!
//! **Beyond the cases.** Some failures are specific to your store. Simulate failed calls with
//! [`Faulty`], and cause failures of the network and of the store itself. Let several processes
//! acquire locks meanwhile, record them in a [`History`] and [check](History::check) it. Then break
//! each command of your backend on purpose, and make sure that a case fails.
//!
//! # Finding your way in the code
//!
//! | Folder | Job |
//! |---|---|
//! | `src/list.rs` | the one list of cases |
//! | `src/cases/`, `src/extended/` | the conformance cases, one file for each promise, and their steps and time limits |
//! | `src/deployment/` | the deployment cases, one module for each topic |
//! | `src/runner/` | decides whether and when a case runs, runs it, and reports |
//! | `src/suite/` | `TcpFixture` |
//! | `src/doubles/` | backends for tests: `Faulty`, `Scripted` and the reference store |
//! | `src/checks/` | histories, linearizability, leaks and cancellation |
//! | `tests/it/broken/` | stores that break one rule each. `table/` lists the cases that find each of them |
//! | `tests/it/networked/` | the stores that fail the deployment cases |
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    reason = "a test library reports failures by panicking"
)]

mod ability;
mod case;
pub mod cases;
mod checks;
pub mod deployment;
mod doubles;
mod eventually;
pub mod extended;
mod fixture;
mod gap;
mod list;
mod macros;
mod mutations;
#[cfg(target_os = "linux")]
pub mod nemesis;
pub mod proxy;
mod relay;
mod runner;
mod seed;
#[cfg(unix)]
pub mod server;
mod skip;
pub mod stall;
mod strict;
#[cfg(unix)]
mod suite;
pub mod tcp_proxy;
pub mod wrong_clocks;

pub use ability::Ability;
pub use case::Case;
pub use cases::CASES;
pub use checks::history::{Attempted, End, Held, History, Hold, Violation};
pub use checks::leak::LeakCheck;
pub use checks::sweep::cancel_sweep;
pub use deployment::held_locks::HeldLocks;
pub use doubles::faulty::{Call, Effect, Faulty, Op, Record, Renewal, Request, Script};
pub use doubles::honest::{Entry, Honest, HonestStore};
pub use doubles::scripted::Scripted;
pub use eventually::{eventually, eventually_blocking};
pub use fixture::Fixture;
pub use gap::Gap;
pub use mutations::{mutations, seeded_mutations};
pub use runner::fixture_case::{__run_test, run_case};
pub use runner::report::Report;
#[doc(hidden)]
pub use runner::table::is_group as __is_group;
#[doc(hidden)]
pub use runner::tally::Tally as __Tally;
pub use seed::seed;
pub use skip::{not_applicable, skip};
#[cfg(unix)]
pub use suite::TcpFixture;

/// What the expansion of [`backend_tests!`] uses.
#[cfg(unix)]
#[doc(hidden)]
pub mod __suite {
    pub use crate::suite::{Concrete, NoOperator, NoRecordBackend, Store, Suite};
}
