//! Real servers for tests, as child processes: Redis, Valkey, PostgreSQL, MySQL, etcd and, with the
//! feature `mongodb`, MongoDB. Redis and Valkey run standalone, with replicas, as a cluster, behind
//! Sentinel, or with TLS.
//!
//! Each server has its own directory and its own ports. It stops when its value is dropped, even if
//! the test panics, and when the test process is killed. [`Process`] does the same for the server
//! of any other store.
//!
//! [`RedisServer::cli`] and [`PostgresServer::sql`] send single commands. They share no code with
//! the clients that are tested.
#![allow(
    clippy::expect_used,
    clippy::panic,
    reason = "a test without its server cannot go on"
)]

mod cluster;
mod control;
mod etcd;
#[cfg(feature = "mongodb")]
mod mongo;
mod mysql;
mod options;
mod pgbouncer;
mod postgres;
mod process;
mod program;
mod redis;
mod replicas;
mod sentinel;
#[cfg(feature = "tls")]
mod tls;

pub use cluster::RedisCluster;
pub use control::Reply;
pub use etcd::{EtcdCluster, EtcdServer};
#[cfg(feature = "mongodb")]
pub use mongo::{MongodbReplicaSet, MongodbServer};
pub use mysql::MysqlServer;
pub use options::RedisOptions;
pub use pgbouncer::PgBouncer;
pub use postgres::PostgresServer;
pub use process::{Directory, Port, Process};
pub use program::{Program, is_installed};
// `redis` alone would be ambiguous in the benchmarks, which include this file.
pub use self::redis::RedisServer;
pub use replicas::RedisReplicas;
pub use sentinel::RedisSentinel;
#[cfg(feature = "tls")]
pub use tls::{Authority, Identity};

use crate::eventually::eventually_blocking as eventually;

/// Names of the keys that belong to a lock on Redis, as test vectors.
///
/// Each row has a prefix, a name, the fence key and the wake channel, or a prefix, a name and
/// `error`. A fifth column `one server` marks keys that a cluster cannot serve, because the names
/// would be in different slots. Columns are separated by tabs. Rows that start with `#` are
/// comments.
pub const REDIS_KEY_VECTORS: &str = include_str!("../../vectors/redis-keys.tsv");
