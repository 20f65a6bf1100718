//! Locks on MongoDB. The [`guide`] has the collection, permissions, URLs and failover.
//!
//! # Finding your way in the code
//!
//! | Module | Job |
//! |---|---|
//! | `backend` | the public types |
//! | `store`, `diagnosis` | the `RecordStore`, and the findings of `check` |
//! | `documents` | the commands for records |
//! | `layout` | creates the collection, and rejects one that is unsafe for locks |
//! | `changes` | the change stream, for wake-ups |
//! | `connection` | a driver client that has found the primary |
//! | `url`, `error` | URLs, and what an error means |

mod backend;
mod changes;
mod connection;
mod diagnosis;
mod documents;
mod error;
mod layout;
mod store;
mod url;

pub use backend::{MongodbBackend, MongodbBackendBuilder};
pub use lock_core;

#[cfg_attr(doctest, doc = fixtures::page!("src/guide.md", mongodb))]
#[cfg_attr(not(doctest), doc = include_str!("guide.md"))]
pub mod guide {}

#[cfg(doctest)]
#[doc = fixtures::page!("README.md", mongodb)]
mod readme {}
