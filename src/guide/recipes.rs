//! Small programs for common tasks. They are in the folder `examples/` too, and tested.
//!
//! - [Answer 409 while a payment is under way](#answer-409-while-a-payment-is-under-way)
//! - [Run a job once a night](#run-a-job-once-a-night)
//! - [Skip work that is under way](#skip-work-that-is-under-way)
//! - [Shut down without leaving locks behind](#shut-down-without-leaving-locks-behind)
//! - [Elect a leader](#elect-a-leader)
//! - [Take several locks at once](#take-several-locks-at-once)
//! - [Refresh a cache once a minute](#refresh-a-cache-once-a-minute)
//! - [Many readers and one writer](#many-readers-and-one-writer)
//! - [At most three exports at the same time](#at-most-three-exports-at-the-same-time)
//! - [Keep the order of jobs](#keep-the-order-of-jobs)
//! - [Commit a transaction inside the lock](#commit-a-transaction-inside-the-lock)
//! - [Test a service without a server](crate::guide::testing)
//!
//! The example `shop` is a web service with nine routes, which show different ways to handle a busy
//! lock.
//!
//! # Answer 409 while a payment is under way
//!
//! `Retry-After` is the usual duration of this route's work, and at most `holder.remaining`. Do not
//! use `remaining` alone: it says when the lock ends if its holder dies, which is up to 30 s.
//!
//! The lock keeps two payments of one order apart in time. It does not stop the second one from
//! charging again afterwards. So `charge` must look first whether the order is paid, and record the
//! payment at the end.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/payment.rs")]
#![doc = "```"]
//!
//! # Run a job once a night
//!
//! A lock that is released lets the next machine run the job again. So `once_per` (feature
//! `calendar`) records the success of each day beside the lock. A machine that finds its day done
//! leaves at once. If the job fails or its machine dies, a machine that still waits runs it. So
//! wait for as long as the job can take.
//!
//! A job that has succeeded runs again only if its machine or the store failed before the success
//! was recorded. `any_result` excludes that too, but then nobody repeats a job that fails.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/nightly.rs")]
#![doc = "```"]
//!
//! The attribute `#[locked]` does the same with `once_per = "day", wait = "1h"`. For a command, use
//! `fencelock run --once-per day`.
//!
//! # Skip work that is under way
//!
//! With `wait = "0s"` and `on_busy = "skip"`, the attribute `#[locked]` (feature `macros`) returns
//! `Ok(None)` at once if another process has the lock. With a longer wait, the function runs after
//! the other one.
//!
//! ```
//! # #[cfg(feature = "macros")]
//! # mod doc {
//! use fencelock::{LockError, Locks, locked};
//!
//! #[locked("report:{date}", wait = "0s", on_busy = "skip", locks = locks)]
//! async fn daily_report(locks: &Locks, date: &str) -> Result<Option<usize>, LockError> {
//!     Ok(Some(date.len()))
//! }
//! # }
//! ```
//!
//! Without `locks = ..`, the attribute uses the locks that `main` passed to
//! [`Locks::install_global`]. So does the function [`with_lock`].
//!
//! # Shut down without leaving locks behind
//!
//! A guard that is dropped releases its lock in the background, on the runtime. If the program ends
//! before that, the lock stays busy until its ttl is over, and the next start of the program waits
//! for it. [`Locks::shutdown`] releases all locks, and waits for that. It is also needed at the end
//! of a `main` with guards in scope, and before `std::process::exit`.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/shutdown.rs")]
#![doc = "```"]
//!
//! In a web service, call it after the server has stopped: with axum, behind
//! `axum::serve(..).with_graceful_shutdown(..).await`.
//!
//! # Elect a leader
//!
//! [`Election::spawn`] returns a handle that says whether this process leads, and waits for its
//! next term. [`Term::run`] drops your code if the term ends. Where nothing else needs the handle,
//! [`Election::run`] does all of this with one closure.
//!
//! A process can be paused at any point, and continue after its term has ended. So the leader sends
//! the number of its term with each write, and the resource refuses smaller ones.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/leader.rs")]
#![doc = "```"]
//!
//! - *Other processes* learn the leader and its term from [`Election::watch`].
//! - *A leader that hangs* keeps its lock, unless it has to report its progress:
//!   `with_renewal(RenewalPolicy::default().while_progressing(MINUTE))`, and `term.checkpoint()` in
//!   the loop.
//! - *For any program*, `fencelock lead --key scheduler -- ./scheduler` does the same. The number
//!   of the term is in `FENCELOCK_TOKEN`.
//!
//! # Take several locks at once
//!
//! [`Locks::all`] takes all of them or none. All callers take them in the same order, so they never
//! wait for each other in a circle. If one of the locks is lost, the code under them is dropped.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/transfer.rs")]
#![doc = "```"]
//!
//! The attribute takes several names too: `#[locked("account:{from}", "account:{to}")]`. So does
//! the command: `fencelock run --key a --key b`.
//!
//! # Refresh a cache once a minute
//!
//! [`DistributedLock::keep_for`] keeps the lock after the work, and
//! [`try_with`](DistributedLock::try_with) does not wait for it. If the work fails, the lock is
//! released.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/refresh.rs")]
#![doc = "```"]
//!
//! # Many readers and one writer
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/readers.rs")]
#![doc = "```"]
//!
//! [Locks with several holders](crate::guide::sharing) explains what readers can rely on.
//!
//! # At most three exports at the same time
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/exports.rs")]
#![doc = "```"]
//!
//! # Keep the order of jobs
//!
//! Several processes get jobs, for example from a message queue, and those of one account must run
//! one after the other. The order is that in which the processes ask for the lock. The store must
//! [keep a queue](crate::guide::time#many-waiters).
//!
//! **Warning:** If a process dies or loses its lock, the next job runs. The unfinished job comes
//! last when it is tried again.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/in_order.rs")]
#![doc = "```"]
//!
//! # Commit a transaction inside the lock
//!
//! The next holder must see what this one wrote. So begin and commit the transaction while the lock
//! is held:
//!
//! ```
//! use fencelock::{LockError, Locks};
//! # #[derive(Clone)] struct Database;
//! # struct Transaction;
//! # impl Database { async fn begin(&self) -> Result<Transaction, LockError> { Ok(Transaction) } }
//! # impl Transaction {
//! #     async fn add(&mut self, _: u64, _: u64) -> Result<(), LockError> { Ok(()) }
//! #     async fn commit(self) -> Result<(), LockError> { Ok(()) }
//! # }
//!
//! async fn deposit(locks: &Locks, database: &Database, account: u64) -> Result<(), LockError> {
//!     locks.with(("account", account), async |_guard| {
//!         let mut transaction = database.begin().await?;
//!         transaction.add(account, 100).await?;
//!         transaction.commit().await
//!     }).await
//! }
//! ```
//!
//! **Warning:** A function that gets an open transaction from its caller must not take the lock
//! itself, and must not have the attribute `#[locked]`. The lock is released when the function
//! returns, but the caller commits later. In between, another holder reads the old data.
//!
//! If the locks are in the same PostgreSQL database, the transaction can also check the lock, and
//! fails if it is lost. The example `account` shows it with two processes.
//!
//! # A service on sqlx, with a checked transaction
//!
//! It needs the feature `postgres-sqlx-0_9`, and `memory` for its test.
//!
#![cfg_attr(feature = "postgres-sqlx-0_9", doc = "```no_run")]
#![cfg_attr(not(feature = "postgres-sqlx-0_9"), doc = "```ignore")]
#![doc = include_str!("../../examples/bank.rs")]
#![doc = "```"]

// For the links above.
use crate::*;
