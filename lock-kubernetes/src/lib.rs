//! Locks and leader election on the Leases of Kubernetes.
//!
//! Applications use [`KubernetesBackend`] through the feature `kubernetes` of `fencelock`. The
//! [`guide`] has the Role, an operator's leader loop, and the limits.
//!
//! # Finding your way in the code
//!
//! The rules of a lock are in `lock-record`. A file imports only files further down.
//!
//! | File | Job |
//! |---|---|
//! | `builder.rs`, `client.rs` | `kubernetes://` URLs, and the kube client for them |
//! | `kubeconfig.rs` | makes kube understand a kubeconfig file as kubectl does |
//! | `token_file.rs` | a bearer token from a file that may be rotated |
//! | `backend.rs` | the backend and its options |
//! | `store.rs` | reads, writes and lists Leases, and asks for the server's time |
//! | `diagnosis.rs` | checks the namespace and the permissions |
//! | `watch.rs` | wake-ups |
//! | `api.rs` | one request to the API server, and its errors |
//! | `lease.rs` | the name and the content of a Lease |

mod api;
mod backend;
#[cfg(feature = "client")]
mod builder;
#[cfg(feature = "client")]
mod client;
mod diagnosis;
#[cfg(feature = "client")]
mod kubeconfig;
mod lease;
#[cfg(feature = "client")]
mod proxy;
mod request_limiter;
mod store;
#[cfg(feature = "client")]
mod token_file;
mod watch;

pub use backend::KubernetesBackend;
#[cfg(feature = "client")]
pub use builder::KubernetesBackendBuilder;
pub use lock_core;

#[doc = include_str!("guide.md")]
pub mod guide {}
