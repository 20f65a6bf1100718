//! Locks in the files of one directory, for the processes of one machine. There is no server.
//!
//! Applications use [`FileBackend`] through the feature `files` of `fencelock`. The [`guide`] says
//! how to choose the directory, and what happens after a reboot.
//!
//! # Finding your way in the code
//!
//! The rules of a lock are in `lock-record`. A file imports only files further down.
//!
//! | File | Job |
//! |---|---|
//! | `builder.rs`, `url.rs` | the options, and `file://` URLs |
//! | `backend.rs` | the traits of lock-core |
//! | `wakeups.rs` | subscriptions |
//! | `client.rs` | one request: lock the file, apply a step, write, wake the waiters |
//! | `sweep.rs`, `pipes.rs` | deleting old files; the named pipes that carry wake-ups |
//! | `directory.rs` | the checks of the directory, and the names in it |
//! | `format/`, `file.rs` | the text of a file; reading and writing it under its file lock |
//! | `clock.rs`, `error.rs`, `os/` | the clocks, the errors, and what differs between systems |
#![cfg_attr(test, allow(clippy::arithmetic_side_effects))]

mod backend;
mod builder;
mod client;
mod clock;
mod directory;
mod error;
mod file;
mod format;
#[cfg_attr(unix, path = "os/unix.rs")]
#[cfg_attr(not(unix), path = "os/windows.rs")]
mod os;
#[cfg(unix)]
mod pipes;
#[cfg(unix)]
mod sweep;
mod url;
#[cfg(unix)]
mod wakeups;

pub use backend::FileBackend;
pub use builder::FileBackendBuilder;
pub use lock_core;

#[cfg_attr(doctest, doc = fixtures::page!("src/guide.md", files))]
#[cfg_attr(not(doctest), doc = include_str!("guide.md"))]
pub mod guide {}
