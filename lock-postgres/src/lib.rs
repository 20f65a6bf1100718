//! Locks on PostgreSQL, through [tokio-postgres](tokio_postgres).
//!
//! ```
//! use lock_postgres::PostgresBackend;
//!
//! # #[fixtures::example(postgres)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let backend = PostgresBackend::connect("postgres://app@127.0.0.1/shop").await?;
//! backend.migrate().await?; // creates the table
//! # fixtures::examples::take_a_lock_on(backend).await }
//! ```
//!
//! The [`guide`] describes the table, the required permissions, poolers, and how to check a lock
//! inside the application's transactions.
//!
//! # Features
//!
//! | Feature | Effect |
//! |---|---|
//! | `deadpool` | `begin_checked` on a client of deadpool-postgres |
//! | `sqlx-0_8`, `sqlx-0_9` | `PostgresBackend::from_sqlx`, and `begin_checked` on a pool of sqlx |
//! | `tls` | TLS for URLs, with rustls and the crypto provider that the program installs |
//! | `tls-ring` | the same with the crypto provider ring, unless the program has another |
//! | `tracing` | warnings as events, and not on standard error |
//!
//! # Finding your way in the code
//!
//! | Module | Job |
//! |---|---|
//! | `backend`, `builder`, `contract`, `check` | the public types, the traits of lock-core, and the check in a transaction |
//! | `locks/` | the lock operations, and their batches |
//! | `listener` | waking waiters |
//! | `table` | finding, creating, repairing, migrating and cleaning the table |
//! | `recovery/` | the pause of new grants after the promotion of a standby |
//! | `database` | over which connection and in which text a statement is sent |
//! | `request` | the proof that a reply belongs to its request |
//! | `connections/` | the connections that the store owns |
//! | `serial/` | many calls in one request, behind a pooler and on sqlx |
//! | `client/`, `sqlx/` | the client libraries, behind the traits in `driver` |
//! | `url/` | URLs, variables and the password file |
//! | `statement/`, `sql/`, `row` | the statements, their arguments and their results |
//! | `diagnosis` | checking the connection, the table and the permissions |
//! | `error` | what an error means for a request |

mod backend;
mod builder;
mod check;
mod client;
mod connections;
mod contract;
mod database;
mod diagnosis;
mod driver;
mod error;
#[cfg_attr(doctest, doc = fixtures::page!("src/guide.md", postgres))]
#[cfg_attr(not(doctest), doc = include_str!("guide.md"))]
pub mod guide {}
mod listener;
mod locks;
mod recovery;
mod request;
mod row;
mod serial;
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
mod sqlx;
mod statement;
mod table;
mod url;

pub use backend::PostgresBackend;
pub use builder::PostgresBackendBuilder;
pub use check::{LockCheck, TransactionSource};
#[cfg(feature = "deadpool")]
pub use deadpool_postgres;
pub use lock_core;
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
pub use sqlx::SqlxPool;
pub use tokio_postgres;
