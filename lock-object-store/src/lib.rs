//! Locks in a bucket of S3, Google Cloud Storage or Azure, or in any other `ObjectStore`.
//!
//! Applications use [`ObjectStoreBackend`] through the features `s3`, `gcs`, `azure` or
//! `object-store` of `fencelock`. The [`guide`] has the permissions, the URLs and the limits.
//!
//! # Finding your way in the code
//!
//! The rules of a lock are in `lock-record`. A file imports only files further down.
//!
//! | File | Job |
//! |---|---|
//! | `builder.rs` | connecting to a URL |
//! | `backend.rs` | the backend and its options |
//! | `store.rs` | runs each request on the right runtime |
//! | `cloud/` | the URLs, the variables and the HTTP client of the three clouds |
//! | `diagnosis.rs` | checks the server and the permissions, for operators |
//! | `folder.rs` | reads, writes and lists objects, and checks the server |
//! | `copies.rs` | counts how often a write is sent |
//! | `error.rs` | the errors of object_store, without secrets |

mod backend;
#[cfg(feature = "cloud")]
mod builder;
#[cfg(feature = "cloud")]
mod cloud;
mod copies;
mod diagnosis;
mod error;
mod folder;
mod store;

pub use backend::ObjectStoreBackend;
#[cfg(feature = "cloud")]
pub use builder::ObjectStoreBackendBuilder;
pub use {lock_core, object_store};

#[doc = include_str!("guide.md")]
pub mod guide {}
