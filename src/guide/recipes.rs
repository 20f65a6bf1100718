//! Small programs for common tasks. They are also in the `examples/` directory, and are tested. The
//! services need tokio's `signal` feature, and the web services also need axum.
//!
//! The example `shop` is a web service with nine routes, which show different ways to handle a busy
//! lock.
//!
//! # Return 409 while a payment is in progress
//!
//! Set `Retry-After` to the usual duration of this route's work, and to at most `holder.remaining`.
//! Do not use `remaining` alone: it says when the lock expires if its holder dies, which is up to
//! 30 s.
//!
//! [One whole service](crate::guide::service#what-each-part-leaves-to-you) explains what `charge`
//! must do, and why the program calls [`Locks::stop`](crate::Locks::stop).
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/payment.rs")]
#![doc = "```"]
//!
//! # Run a job once a night
//!
//! See [Scheduled jobs](crate::guide::scheduled_jobs).
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/nightly.rs")]
#![doc = "```"]
//!
//! # Skip work that is already in progress
//!
//! With `wait = "0s"` and `on_busy = "skip"`, the attribute `#[locked]` (feature `macros`) returns
//! `Ok(None)` immediately if another process holds the lock. With a longer wait, the function runs
//! after the other process has released the lock.
//!
//! ```
//! use fencelock::{LockError, Locks, locked};
//!
//! #[locked("report:{date}", wait = "0s", on_busy = "skip", locks = locks)]
//! async fn daily_report(locks: &Locks, date: &str) -> Result<Option<usize>, LockError> {
//!     Ok(Some(date.len()))
//! }
//! # #[fixtures::example(memory)]
//! # async fn main(locks: Locks) -> Result<(), LockError> {
//! # daily_report(&locks, "2026-12-15").await.map(drop) }
//! ```
//!
//! Without `locks = ..`, the attribute uses the locks that `main` passed to
//! [`Locks::install_global`]. So does the function [`with_lock`].
//!
//! # Shut down without leaving locks behind
//!
//! SIGTERM terminates a program without dropping its guards, so their locks stay held until their
//! ttl expires. Handle the signal, and call [`Locks::stop`]. See [the end of a
//! program](crate::guide::operations#the-end-of-a-program).
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/shutdown.rs")]
#![doc = "```"]
//!
//! # Elect a leader
//!
//! See [Leader election](crate::guide::leader_election).
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/leader.rs")]
#![doc = "```"]
//!
//! # Take several locks at once
//!
//! [`Locks::all`] acquires all of the locks or none. All callers acquire them in the same order, so
//! they cannot deadlock. If one of the locks is lost, the code under them is dropped.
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
//! # Single flight: load a missing value once
//!
//! When a cache entry is missing, all its callers would load it at the same time: a cache stampede.
//! Here one caller loads the value. The others wait for the same lock as
//! [readers](crate::guide::read_write_locks), so they all continue together when the load ends.
//!
//! If the load fails, only its caller gets the error. The others then try one after the other,
//! until one of them succeeds or their wait times out after 30 s.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/single_flight.rs")]
#![doc = "```"]
//!
//! # Many readers and one writer
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/readers.rs")]
#![doc = "```"]
//!
//! [Read-write locks](crate::guide::read_write_locks) explains what readers can rely on.
//!
//! # At most three exports at the same time
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/exports.rs")]
#![doc = "```"]
//!
//! # Spread shards over the live workers
//!
//! Each shard is a lock, so it never has two workers. Two
//! [shared locks](crate::guide::read_write_locks) balance the shards without a coordinator:
//!
//! - Each worker holds the shared lock `members`. The number of its holders is the number of live
//!   workers, and a worker's share is the number of shards divided by that, rounded down.
//! - The semaphore `extra` has a permit for each shard that this division leaves over. A worker
//!   with a permit takes one more shard.
//!
//! A new worker gets its shards within a few rounds. A shard moves between two messages, and the
//! shards of a dead worker move after the ttl. While nothing changes, a worker sends at most two
//! requests in each round. A lost lock cancels a message at any `.await`, so keep the progress
//! where the next worker finds it.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/shards.rs")]
#![doc = "```"]
//!
//! # Keep the order of jobs
//!
//! Several processes get jobs, for example from a message queue, and the jobs of one account must
//! run one after the other. The jobs run in the order in which the processes request the lock
//! (FIFO). The store must [keep a queue](crate::guide::fairness).
//!
//! **Warning:** If a process dies or loses its lock, the next job runs. The unfinished job goes to
//! the back of the queue when it is retried.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/in_order.rs")]
#![doc = "```"]
//!
//! # Jobs and several locks in blocking code
//!
//! The `blocking` module supports only single locks. For a job or a set of locks, call the async
//! API through `Runtime::block_on`. The guards are renewed in the background while the thread
//! computes or sleeps.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/blocking_code.rs")]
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
//! # #[fixtures::example(memory)]
//! # async fn main(locks: Locks) -> Result<(), LockError> { deposit(&locks, &Database, 7).await }
//! ```
//!
//! **Warning:** A function that gets an open transaction from its caller must not acquire the lock
//! itself, and must not have the attribute `#[locked]`. The lock is released when the function
//! returns, but the caller commits later. In between, another holder reads the old data.
//!
//! If the locks are in the same PostgreSQL database, the transaction can also check the lock, and
//! fails if it is lost. The example `account` shows it with two processes.
//!
//! # A lock around your own migration
//!
//! The lock table must exist before your migration runs. [`Store::set_up`] creates it, even if all
//! replicas call it concurrently. If the migration already takes an advisory lock of PostgreSQL,
//! [keep that lock](crate::guide::migrating#advisory-locks-and-create-index-concurrently).
//!
//! ```
//! # async fn migrate() -> std::io::Result<()> { Ok(()) }
//! # #[cfg(not(feature = "postgres"))] fn main() {}
//! # #[cfg(feature = "postgres")]
//! # #[fixtures::example(postgres)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let url = "postgres://app@localhost/shop";
//! let store = fencelock::Connector::new(url).connect().await?;
//! store.set_up().await?;
//! let lock = store.locks().lock("migration").with_wait(std::time::Duration::from_secs(600));
//! // Each replica runs it in turn, so it must skip the steps that are done.
//! lock.run(async |_guard| migrate().await).await??;
//! # Ok(()) }
//! ```
//!
//! # Take an old lock too
//!
//! See [Migrating](crate::guide::migrating#in-two-releases). These are the files of
//! `examples/two_locks`.
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/two_locks/mod.rs")]
#![doc = "```"]
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/two_locks/advisory.rs")]
#![doc = "```"]
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/two_locks/lease_row.rs")]
#![doc = "```"]
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/two_locks/redis_key.rs")]
#![doc = "```"]
//!
//! # Use locks alongside your own connection pool
//!
//! Give the locks connections of their own. If a renewal had to wait for the application's pool, an
//! exhausted pool would make you lose the locks.
//!
//! - **sqlx on PostgreSQL:** use `PostgresBackend::from_sqlx(&pool)`, as in the next recipe. It
//!   takes the pool's settings, and opens its own connections.
//! - **sea-orm on PostgreSQL:** pass the URL. `from_sqlx` with its inner pool needs the same
//!   version of sqlx, and is untested.
//! - **diesel, bb8, deadpool-redis or redis 0.x:** pass the same URL to
//!   [`connect`](crate::connect()). If you use redis 1.x, the feature `redis` needs at least
//!   version 1.8, because Cargo selects one 1.x version for the whole program.
//! - **SQLite:** use a `file://` URL of a local directory, for the processes of one machine.
//!
//! # A service on sqlx, with a checked transaction
//!
//! It needs the feature `postgres-sqlx-0_9`, and `memory` for its test.
//!
#![cfg_attr(feature = "postgres-sqlx-0_9", doc = "```no_run")]
#![cfg_attr(not(feature = "postgres-sqlx-0_9"), doc = "```text")]
#![doc = include_str!("../../examples/bank.rs")]
#![doc = "```"]
//!
//! # A whole service
//!
//! [One whole service](crate::guide::service) runs this program. The five files deploy it.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/service.rs")]
#![doc = "```"]
//!
//! ## A systemd unit
//!
#![doc = "```ini"]
#![doc = include_str!("../../examples/service/shop.service")]
#![doc = "```"]
//!
//! ## A Dockerfile
//!
#![doc = "```dockerfile"]
#![doc = include_str!("../../examples/service/Dockerfile")]
#![doc = "```"]
//!
//! ## A Kubernetes Deployment
//!
#![doc = "```yaml"]
#![doc = include_str!("../../examples/service/kubernetes.yaml")]
#![doc = "```"]
//!
//! ## A crontab line
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/service/crontab")]
#![doc = "```"]
//!
//! ## Alert rules
//!
#![doc = "```yaml"]
#![doc = include_str!("../../examples/service/alerts.yaml")]
#![doc = "```"]

// For the links above.
use crate::*;
