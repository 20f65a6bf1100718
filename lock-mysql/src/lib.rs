//! Locks on MySQL and MariaDB. The [`guide`] has the table, permissions, URLs, TLS and failover.
//!
//! | Feature | Effect |
//! |---|---|
//! | `tls` | TLS, with rustls and the crypto provider that the program installs |
//! | `tls-ring` | the same with the crypto provider ring, unless the program has another |
//!
//! # Finding your way in the code
//!
//! | Module | Job |
//! |---|---|
//! | `backend` | the public types |
//! | `ordered`, `queue`, `queue_session`, `watch` | FIFO order and wake-ups |
//! | `store`, `diagnosis` | the `RecordStore`, and the findings of `check` |
//! | `recovery`, `marker` | the pause after a failover |
//! | `table` | the statements |
//! | `pool`, `login`, `tls`, `wire` | connections |
//! | `url`, `error` | URLs, and what an error means |

mod backend;
mod check;
mod diagnosis;
mod error;
mod login;
mod marker;
mod ordered;
mod pool;
mod queue;
mod queue_session;
mod recovery;
mod store;
mod table;
#[cfg_attr(not(feature = "tls"), path = "no_tls.rs")]
mod tls;
mod url;
mod watch;
mod wire;

pub use backend::{MysqlBackend, MysqlBackendBuilder};
pub use lock_core;

#[cfg_attr(doctest, doc = fixtures::page!("src/guide.md", mysql))]
#[cfg_attr(not(doctest), doc = include_str!("guide.md"))]
pub mod guide {}
