//! Locks on etcd 3.4 and later. They are mutually exclusive with the locks of `etcdctl lock` and of
//! etcd's Go client.
//!
//! ```
//! use lock_etcd::EtcdBackend;
//!
//! # #[fixtures::example(etcd)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let backend = EtcdBackend::connect("etcd://etcd-1,etcd-2,etcd-3/locks/").await?;
//! # fixtures::examples::take_a_lock_on(backend).await }
//! ```
//!
//! The [`guide`] describes URLs, the permissions of the user, and how an etcd leader election
//! affects locks.
//!
//! # Features
//!
//! | Feature | Effect |
//! |---|---|
//! | `tls` | `etcds://`, with rustls and the crypto provider that the program installs |
//! | `tls-ring` | the same with the crypto provider ring, unless the program has another |
//! | `tracing` | logs warnings as events, instead of printing them to standard error |
//!
//! # Finding your way in the code
//!
//! | Module | Job |
//! |---|---|
//! | `backend`, `builder` | the public types, and the traits of lock-core |
//! | `condition` | the condition with which a write of the application depends on a lock |
//! | `locks/` | the lock operations, and the leases of etcd |
//! | `watch`, `line` | waking waiters, and their order |
//! | `layout`, `entry` | the keys and the values in etcd |
//! | `client/` | the connection, the messages, what an error means for a request, and whether the hosts are one cluster |
//! | `diagnosis` | the checks of `fencelock check` |
//! | `url` | URLs |

mod backend;
mod builder;
mod client;
mod condition;
mod diagnosis;
mod entry;
#[cfg_attr(doctest, doc = fixtures::page!("src/guide.md", etcd))]
#[cfg_attr(not(doctest), doc = include_str!("guide.md"))]
pub mod guide {}
mod layout;
mod line;
mod locks;
mod url;
mod watch;

pub use backend::EtcdBackend;
pub use builder::EtcdBackendBuilder;
pub use condition::WriteCondition;
pub use lock_core;
