//! The Redis implementation of fencelock, shared by `lock-redis` and `lock-fred`. Applications
//! depend on one of those.
//!
//! The [`guide`] describes what users of both see. The API of this crate is for these two crates
//! only: it can change with every version, and they pin the exact one.
//!
//! # Finding your way in the code
//!
//! | Question | Answer |
//! |---|---|
//! | Why is my Redis error not retried? | `server_error.rs` knows which of the server's error codes are permanent, and `error.rs` chooses the [`BackendErrorKind`](lock_core::BackendErrorKind). lock-core decides by that. |
//! | How does a waiter learn that the lock is free? | The script of a release (`lua/serve.lua`) publishes a message for the first waiter in the lock's queue (`next_waiter` in `lua/queue.lua`), or for all waiters if the queue is empty or not used. A task in `subscriptions.rs` receives it, and `wakeups.rs` wakes the waiters. |
//! | How is a lock taken, renewed or released? | `backend/operations.rs` and `backend/renewals.rs` send one script for each: `lua/acquire.lua`, `lua/renew.lua`, `lua/release.lua`. Requests that are ready at the same time share one: `backend/batches.rs`. |
//! | When is a request sent again? | `may_be_repeated` in `repetition.rs` decides. |
//! | What is the difference between the two client libraries? | `driver.rs` has the traits that `lock-redis` and `lock-fred` implement. |
//!
//! | Module | Job |
//! |---|---|
//! | `driver` | the traits that a client library implements |
//! | `public_types` | a macro that defines the public types of a client crate |
//! | `builder`, `settings`, `server_url`, `endpoint`, `credentials` | what to connect to, and how |
//! | `topology` | one server, Sentinel or a cluster: which server gets a request |
//! | `resolver` | the addresses of host names, and which of them to use |
//! | `connection`, `repetition`, `silence`, `runtimes` | one connection to one server, for each tokio runtime |
//! | `backend`, `native`, `force`, `list`, `eviction`, `replicas`, `role` | the lock operations |
//! | `scripts`, `lua/`, `keys`, `prefix` | the wire format |
//! | `reply`, `script_reply` | replies |
//! | `failure`, `server_error`, `error` | what a failure means, and the errors that callers see |
//! | `wakeups`, `subscriptions` | waking waiters |

mod builder;
mod connect;
mod driver;
mod errors;
#[doc = include_str!("guide.md")]
pub mod guide {}
mod locks;
pub mod prefix;
mod public_types;
mod reply;
mod topology;
mod wakeups;

pub use async_trait::async_trait;
pub use builder::{Builder, Servers};
pub use connect::endpoint::{Address, Endpoint, Protocol};
pub use connect::settings::{
    DEFAULT_CONNECT_TIMEOUT, DEFAULT_CONNECTION_WAIT, DEFAULT_RESPONSE_TIMEOUT,
    DEFAULT_SUBSCRIPTIONS_AT_MOST, Settings, TCP_KEEPALIVE,
};
pub use driver::{ChannelKind, Client, Connection, Event, ExternalConnection, Subscriber};
pub use errors::failure::{Failure, FailureKind, unless_all_failed};
pub use errors::reports_demotion;
pub use lock_core::backend::kit::{CredentialsSource, Resolver, Silence};
pub use locks::backend::Backend;
pub use reply::Reply;
pub use topology::Deployment;
