//! Locks on PostgreSQL, through [tokio-postgres](tokio_postgres).
//!
//! ```no_run
//! use lock_postgres::PostgresBackend;
//!
//! # async fn example() -> Result<(), lock_postgres::lock_core::BackendError> {
//! let backend = PostgresBackend::connect("postgres://app@127.0.0.1/shop").await?;
//! backend.create_table().await?; // for development
//! # Ok(())
//! # }
//! ```
//!
//! The [`guide`] describes the table, the rights of the user, poolers, and a check of the lock in
//! the transactions of the application.
//!
//! # Features
//!
//! | Feature | Effect |
//! |---|---|
//! | `deadpool` | `PostgresBackend::from_pool` |
//! | `tls` | `sslmode=require` in URLs, with rustls and the crypto provider that the program installs |
//! | `tls-ring` | the same with the crypto provider ring, unless the program installs another |
//! | `tracing` | a warning if a password is sent without encryption |
//!
//! # Finding your way in the code
//!
//! | Module | Job |
//! |---|---|
//! | `backend`, `builder` | the public types, and what a backend is connected to |
//! | `operations` | the lock operations |
//! | `statement`, `sql/`, `argument` | the statements, and how they are sent through a pooler |
//! | `session`, `pooler` | how they are sent without a pooler, and how one is recognized |
//! | `found` | rows of answers |
//! | `error` | what an error means for a request |
//! | `url`, `hosts`, `server`, `tls` | URLs, and opening a connection to one of their hosts |
//! | `connections` | the connections for requests, and the deletion of old rows |
//! | `listener` | waking waiters |

mod argument;
mod backend;
mod builder;
mod connections;
mod error;
mod found;
#[doc = include_str!("guide.md")]
pub mod guide {}
mod hosts;
mod listener;
mod operations;
mod pooler;
mod server;
mod session;
mod statement;
#[cfg(feature = "tls")]
mod tls;
mod url;

pub use backend::PostgresBackend;
pub use builder::PostgresBackendBuilder;
#[cfg(feature = "deadpool")]
pub use deadpool_postgres;
pub use lock_core;
pub use tokio_postgres;
