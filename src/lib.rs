//! Distributed locks for async Rust, on Redis, Valkey, PostgreSQL, MySQL, MongoDB, etcd,
//! Kubernetes, object stores and files. A lock renews itself, cancels your work when it is lost,
//! and has a fencing token.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // Or "redis://127.0.0.1:6379", or "postgres://app@127.0.0.1/shop".
//! let locks = fencelock::connect("memory://").await?.with_prefix("lock:");
//! // Waits for the lock. The closure is cancelled if the lock is lost.
//! locks.run("invoice:7", async |_guard| println!("charging the card")).await?;
//! locks.shutdown().await; // releases every lock that is still held
//! # Ok(())
//! # }
//! ```
//!
//! # Where to look
//!
//! In your first hour, read [how it works](guide::how_it_works),
//! [which call to use](guide::which_call), [one whole service](guide::service) and
//! [production](guide::production), in this order.
//!
//! | Page | Content |
//! |---|---|
//! | [`guide`] | [names, options and features](guide::options), [leader election](guide::leader_election), [scheduled jobs](guide::scheduled_jobs), [read-write locks and semaphores](guide::read_write_locks), [fairness](guide::fairness), [timeouts](guide::timeouts), [testing](guide::testing), [stores](guide::stores), [troubleshooting](guide::troubleshooting) and more |
//! | [`connect()`], [`Connector`] | the store of a URL |
//! | [`Locks`], [`DistributedLock`], [`LockGuard`] | the API: where locks come from, how they are taken, what a holder can do |
//! | [`LockProvider`], [`Lock`], [`LockSpec`] | for a service that depends on traits, and is tested with mocks. Generic code imports [`LockProviderExt`] and [`LockExt`] |
//! | [`LockSet`], [`Election`], [`Quorum`] | several locks, elections, several stores as one |
#![cfg_attr(
    feature = "calendar",
    doc = "| [`OncePer`] | jobs that succeed once per day, or per other period |"
)]
//! | [`LockError`] | what can go wrong, and what it means |
//! | [`LockOptions`] | all settings and their defaults |
//! | [`GuardPolicy`], [`LocalHandoff`] | what dropping a guard does, and how often a released lock passes to a waiter of the same process |
//! | [`CheckStatement`] | checking a lock in a transaction of any SQL client |
//! | [`LossHandle`], [`Ticket`], [`Fence`] | waiting for a loss in another task, moving a lock to another process, and rejecting writes of an earlier holder |
//! | [`LockBackend`], [`backend`] | the trait that a store implements, and the other types for authors of stores and of tools for operators |
//!
//! [operations]: guide::operations
//! [tls]: guide::stores#tls
//!
#![doc = include_str!("guide/features.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

// The locks are implemented in `lock-core`. Its documentation has a map of the code. Every name
// keeps its path here. The documentation lists the names below and those in `backend`.
#[doc(hidden)]
pub use lock_core::*;

#[doc(inline)]
pub use lock_core::{
    AnyLock, AnyLockGuard, BackendError, Candidate, CandidateObserver, CheckStatement,
    CurrentLeader, DistributedLock, Election, Fence, FencingToken, GuardPolicy, Holder, KeepFor,
    Leader, LeaderWatch, LocalHandoff, Lock, LockBackend, LockError, LockExt, LockGuard, LockKey,
    LockName, LockOptions, LockProvider, LockProviderExt, LockSet, LockSetGuard, LockSpec, Locks,
    LossHandle, LossReason, Quorum, RenewalPolicy, RetryPolicy, Term, Ticket, process_label,
    with_lock,
};

pub mod backend;

mod connect;
use connect::kind::{Kind, store};
pub use connect::{Connector, Store, connect};

/// The stores that [`connect()`] supports.
const STORES: &[Kind] = &[
    store!("redis", REDIS_URLS, RedisBackend, clock: without_server_clock),
    store!("fred", &["fred+redis://", "fred+"], FredBackend, clock: without_server_clock),
    store!("postgres", POSTGRES_URLS, PostgresBackend, set_up: migrate, listener: with_listener),
    store!("mysql", MYSQL_URLS, MysqlBackend, set_up: create_table),
    store!("mongodb", &["mongodb://", "mongodb+srv://"], MongodbBackend, set_up: create_collection),
    store!("etcd", &["etcd://", "etcds://"], EtcdBackend),
    store!("files", &["file://", "file:"], FileBackend),
    store!("kubernetes-client", &["kubernetes://"], KubernetesBackend),
    store!("s3", &["s3://"], ObjectStoreBackend),
    store!("gcs", &["gs://"], ObjectStoreBackend),
    store!("azure", &["az://"], ObjectStoreBackend),
    store!("memory", &["memory://"], client: connect::kind::MEMORY),
];

/// A bare `mysql+` is not listed, because it would name one of our clients, as `fred+` does.
const MYSQL_URLS: &[&str] = &[
    "mysql://",
    "mariadb://",
    "mysql2:",
    "trilogy:",
    "jdbc:mysql:",
    "jdbc:mariadb:",
    "mariadb+",
    "mysql+pymysql:",
    "mysql+mysqldb:",
    "mysql+mysqlconnector:",
    "mysql+aiomysql:",
    "mysql+asyncmy:",
];

/// The store itself checks the rest of a scheme.
const REDIS_URLS: &[&str] = &[
    "redis://",
    "rediss://",
    "redis+unix://",
    "redis-cluster://",
    "redis-sentinel://",
    "redis",
    "valkey",
    "unix:",
    "socket:",
    "sentinel:",
];

/// Includes the URLs of SQLAlchemy and JDBC, and the settings of libpq.
const POSTGRES_URLS: &[&str] = &[
    "postgres://",
    "postgresql://",
    "postgresql+",
    "jdbc:postgresql:",
    "host=",
    "hostaddr=",
    "port=",
    "dbname=",
    "user=",
    "password=",
    "service=",
    "sslmode=",
];

// The names that need a feature are exported one by one, so that the compiler can say which feature
// is missing.
#[cfg(feature = "blocking")]
#[doc(inline)]
pub use lock_core::blocking;

#[cfg(feature = "calendar")]
#[doc(inline)]
pub use lock_core::{
    JobEnd, JobEvent, JobFailure, JobHandle, JobHistory, JobOutcome, JobRun, JobStarts, JobState,
    OncePer, Per, Period, PeriodGuard,
};

// Inlining the module would bring back the hidden pages of mockall, which have dead links.
#[cfg(feature = "mock")]
#[doc(no_inline)]
pub use lock_core::{MockLock, MockLockBackend, MockLockProvider, mock};

#[cfg(feature = "test-util")]
#[doc(inline)]
pub use lock_core::suspend;

#[cfg(feature = "macros")]
#[doc(inline)]
pub use lock_macros::locked;

#[cfg(feature = "etcd")]
#[doc(inline)]
pub use lock_etcd::{EtcdBackend, EtcdBackendBuilder, WriteCondition};

#[cfg(feature = "files")]
#[doc(inline)]
pub use lock_files::{FileBackend, FileBackendBuilder};

#[cfg(feature = "kubernetes")]
#[doc(inline)]
pub use lock_kubernetes::KubernetesBackend;

#[cfg(feature = "kubernetes-client")]
#[doc(inline)]
pub use lock_kubernetes::KubernetesBackendBuilder;

#[cfg(feature = "memory")]
#[doc(inline)]
pub use lock_memory::MemoryBackend;

#[cfg(feature = "mongodb")]
#[doc(inline)]
pub use lock_mongodb::{MongodbBackend, MongodbBackendBuilder};

#[cfg(feature = "mysql")]
#[doc(inline)]
pub use lock_mysql::{MysqlBackend, MysqlBackendBuilder};

#[cfg(feature = "object-store")]
#[doc(inline)]
pub use lock_object_store::ObjectStoreBackend;

#[cfg(any(feature = "azure", feature = "gcs", feature = "s3"))]
#[doc(inline)]
pub use lock_object_store::ObjectStoreBackendBuilder;

#[cfg(feature = "postgres")]
#[doc(inline)]
pub use lock_postgres::{LockCheck, PostgresBackend, PostgresBackendBuilder, TransactionSource};

#[cfg(any(feature = "postgres-sqlx-0_8", feature = "postgres-sqlx-0_9"))]
#[doc(inline)]
pub use lock_postgres::SqlxPool;

#[cfg(all(feature = "redis", any(feature = "redis-tls", feature = "tls")))]
#[doc(inline)]
pub use lock_redis::{ClientTlsConfig, TlsCertificates};
#[cfg(feature = "redis")]
#[doc(inline)]
pub use lock_redis::{RedisBackend, RedisBackendBuilder};

// The client crates, for applications that pass their own connection.
#[cfg(feature = "fred")]
#[doc(no_inline)]
pub use lock_fred::fred;
#[cfg(feature = "object-store")]
#[doc(no_inline)]
pub use lock_object_store::object_store;
#[cfg(feature = "postgres-deadpool")]
#[doc(no_inline)]
pub use lock_postgres::deadpool_postgres;
#[cfg(feature = "postgres")]
#[doc(no_inline)]
pub use lock_postgres::tokio_postgres;
#[cfg(feature = "redis")]
#[doc(no_inline)]
pub use lock_redis::redis;

#[cfg(feature = "fred")]
#[doc(inline)]
pub use lock_fred::{FredBackend, FredBackendBuilder};

// Both export the same module.
#[cfg(all(feature = "fred", not(feature = "redis")))]
#[doc(inline)]
pub use lock_fred::prefix;
#[cfg(feature = "redis")]
#[doc(inline)]
pub use lock_redis::prefix;

/// The pages that the stores add to the guide. They are named here, so that a store is in one file
/// of this crate. A page exists even without its feature, so that links to it are not broken.
#[cfg(any(doc, doctest))]
macro_rules! pages_of_stores {
    () => {
        pages_of_stores!(etcd, lock_etcd, "etcd");
        pages_of_stores!(files, lock_files, "files");
        pages_of_stores!(kubernetes, lock_kubernetes, "kubernetes");
        pages_of_stores!(mongodb, lock_mongodb, "mongodb");
        pages_of_stores!(mysql, lock_mysql, "mysql");
        pages_of_stores!(object_stores, lock_object_store, "object-store");
        pages_of_stores!(postgres, lock_postgres, "postgres");
        #[cfg(feature = "fred")]
        pages_of_stores!(redis, lock_fred, "fred");
        #[cfg(not(feature = "fred"))]
        pages_of_stores!(redis, lock_redis, "redis");
    };
    ($page:ident, $store:ident, $feature:literal) => {
        #[cfg(feature = $feature)]
        #[doc(inline)]
        pub use $store::guide as $page;
        #[cfg(not(feature = $feature))]
        #[doc = concat!("Enable the feature `", $feature, "` to read this page.")]
        pub mod $page {}
    };
}

#[cfg(any(doc, doctest))]
pub mod guide;

/// The code of the README files, as tests.
#[cfg(all(doctest, feature = "macros", feature = "redis"))]
mod readme {
    #[doc = fixtures::page!("README.md", redis)]
    mod fencelock {}
    #[doc = include_str!("../lock-core/README.md")]
    mod lock_core {}
    #[cfg(feature = "files")]
    #[doc = fixtures::page!("lock-files/README.md", files)]
    mod lock_files {}
    #[doc = include_str!("../lock-kubernetes/README.md")]
    mod lock_kubernetes {}
    #[doc = include_str!("../lock-object-store/README.md")]
    mod lock_object_store {}
    #[doc = include_str!("../lock-macros/README.md")]
    mod lock_macros {}
    #[doc = include_str!("../lock-macros/src/locked.md")]
    mod locked {}
    #[doc = include_str!("../lock-memory/README.md")]
    mod lock_memory {}
    #[doc = fixtures::page!("lock-redis/README.md", redis)]
    mod lock_redis {}
    #[doc = fixtures::page!("lock-redis-core/src/guide.md", redis)]
    mod redis_guide {}
    #[cfg(feature = "etcd")]
    #[doc = include_str!("../lock-etcd/README.md")]
    mod lock_etcd {}
    #[cfg(feature = "mysql")]
    #[doc = fixtures::page!("lock-mysql/README.md", mysql)]
    mod lock_mysql {}
    #[cfg(feature = "fred")]
    #[doc = fixtures::page!("lock-fred/README.md", redis)]
    mod lock_fred {}
    #[cfg(feature = "postgres")]
    #[doc = include_str!("../lock-postgres/README.md")]
    mod lock_postgres {}
}
