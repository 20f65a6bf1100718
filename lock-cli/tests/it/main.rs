//! Tests of the program `fencelock`, on a real server.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "a test"
)]

#[cfg(target_os = "linux")]
mod background;
mod backoff;
#[cfg(all(feature = "redis-tls", target_os = "linux"))]
mod blocked_files;
mod check;
mod common;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(all(feature = "files", target_os = "linux"))]
mod files;
#[cfg(target_os = "linux")]
mod flock;
#[cfg(all(feature = "fred", feature = "redis"))]
mod fred;
mod inspect;
mod job_standby;
mod job_standby_times;
mod jobs;
mod killed;
mod late_loss;
mod lead;
mod loss;
mod max_starts;
mod mending;
mod messages;
mod mistakes;
#[cfg(feature = "mongodb")]
mod mongodb;
mod once_per;
mod one_address;
mod operator;
#[cfg(feature = "postgres")]
mod password_file;
mod periods;
#[cfg(target_os = "linux")]
mod pid_reuse;
mod postgres;
mod prefix;
mod quorum;
#[cfg(all(feature = "azure", feature = "kubernetes", feature = "s3"))]
mod records;
mod recovery_pause;
mod released;
#[cfg(feature = "postgres")]
mod requests;
mod revoke;
mod run;
mod set_ups;
mod shared;
mod slow_store;
mod standby;
mod takeover;
#[cfg(target_os = "linux")]
mod terminal;
mod tips;
#[cfg(target_os = "linux")]
mod tree;
mod typing;
mod urls;
#[cfg(target_os = "linux")]
mod users;
