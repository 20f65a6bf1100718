//! The Redis implementation of fencelock, shared by `lock-redis` and `lock-fred`. Applications
//! depend on one of those.
//!
//! The [`guide`] describes the behaviour that users of both crates see. The API of this crate is
//! only for those two crates: it can change in any version, and they pin the exact version.
//!
//! # Finding your way in the code
//!
//! | Question | Answer |
//! |---|---|
//! | How is a lock acquired, renewed or released? | `operations.rs` and `renewals.rs` in `locks/backend/` send one script for each. `batches.rs` batches concurrent requests into one script. `scripts/` says which parts in `lua/` make a script. |
//! | How does a waiter learn that the lock is free? | The script of a release publishes a message for each waiter at the front of the queue for which the lock has room (`admit` in `lua/queue.lua`), or for all waiters if there is no queue. A task in `wakeups/subscriptions.rs` receives it. |
//! | Why is my Redis error not retried? | `errors/server_error.rs` knows which of the server's error codes are permanent, and `errors/mod.rs` chooses the [`BackendErrorKind`](lock_core::BackendErrorKind). lock-core retries based on that kind. |
//! | Which way does a request take? | `topology/sending.rs` passes it to `topology/connection/sending.rs`, in a cluster through `topology/cluster/routing.rs`. |
//! | When is a request resent? | Each `Request` has a rule from `topology/resend.rs`. `locks/resend_tests.rs` lists them. |
//! | Why does a server get no attempt? | `topology/connection/inspection.rs` reads the facts of the server behind each connection, and `topology/admission.rs` decides. |
//! | Which server is the primary behind Sentinel? | `topology/sentinel/watcher.rs` polls the sentinels, and `votes.rs` counts their votes. |
//! | What is the difference between the two client libraries? | `driver.rs` has the traits that `lock-redis` and `lock-fred` implement. |
//!
//! | Module | Job |
//! |---|---|
//! | `public_types`, `builder`, `prefix` | the public types of a client crate, and their settings |
//! | `locks/` | the lock operations, with scripts or native commands, and the names of their keys |
//! | `wakeups/` | subscriptions, and waking waiters |
//! | `topology/` | one server, Sentinel or a cluster: which server gets a request, over which connection |
//! | `scripts/`, `lua/` | the scripts, and the parts of which they consist |
//! | `connect/` | URLs and endpoints, and opening one connection |
//! | `driver`, `reply` | the traits that a client library implements, and the replies that it returns |
//! | `errors/` | what a failure means, and the errors that callers see |
//!
//! [`lock_core::backend::kit`] provides the parts that other stores need too: reconnection,
//! per-runtime values, DNS lookups and credentials.

mod builder;
mod connect;
mod driver;
mod errors;
#[cfg(test)]
mod fake_server;
// The example needs `fencelock`, so that crate tests it.
#[cfg_attr(not(doctest), doc = include_str!("guide.md"))]
pub mod guide {}
mod locks;
pub mod prefix;
mod public_types;
mod reply;
mod scripts;
mod topology;
mod wakeups;

pub use async_trait::async_trait;
pub use builder::{Builder, Servers};
pub use connect::endpoint::{Address, Endpoint, Protocol};
pub use connect::server_url::{TlsFile, TlsFiles};
pub use connect::settings::{
    DEFAULT_CONNECT_TIMEOUT, DEFAULT_RESPONSE_TIMEOUT, DEFAULT_SUBSCRIPTIONS_AT_MOST, Settings,
    TCP_KEEPALIVE,
};
pub use driver::{ChannelKind, Client, Confirmation, Connection, Event, Subscriber, Subscription};
pub use errors::failure::{Failure, FailureKind, unless_all_failed};
pub use futures_util::future::BoxFuture;
pub use lock_core::backend::kit::{CredentialsSource, Resolver};
pub use locks::backend::Backend;
pub use reply::{Replies, Reply};
pub use topology::Deployment;
