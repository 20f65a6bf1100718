//! Redis formats 1 to 3: processes of the released versions and of today's exclude each other,
//! wake each other, and issue growing fencing tokens, on one server and on a cluster. The module
//! `postgres` tests the same on PostgreSQL, and `stored` tests the other formats.
#![cfg(unix)]
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used
)]

mod cases;
mod parked;
#[cfg(feature = "postgres")]
mod postgres;
mod queued;
mod released;
mod stored;

use std::sync::Arc;
use std::time::Duration;

use fencelock::{
    DistributedLock, ForceRelease, FredBackend, FredBackendBuilder, LockOptions, Locks,
    RedisBackend, RedisBackendBuilder, RetryPolicy,
};
use lock_testkit::server::{RedisCluster, RedisServer};
use released::Released;

/// A limit for what comes at once. Machines are busy.
const SOON: Duration = Duration::from_secs(20);

/// How often today's waiters poll. This is too rare to help a test.
const POLL: Duration = Duration::from_secs(60);

/// Longer than any test.
const TTL: Duration = Duration::from_secs(600);

enum Store {
    Server(Box<RedisServer>),
    #[allow(dead_code, reason = "the tests on a cluster are optional")]
    Cluster(RedisCluster),
}

/// A store, and today's client of it.
struct Stage {
    store: Store,
    today: Arc<dyn ForceRelease>,
}

impl Stage {
    /// A lock as a process of today's version has it, and as a released one does.
    fn lock(&self, key: &str) -> (DistributedLock, Released<'_>) {
        let released = match &self.store {
            Store::Server(server) => Released::new(server, false, key),
            Store::Cluster(cluster) => Released::new(cluster.server_of(key), true, key),
        };
        (self.locks().lock(key), released)
    }

    fn locks(&self) -> Locks {
        let options = LockOptions::default()
            .with_ttl(TTL)
            .with_retry(RetryPolicy::every(POLL))
            .with_recheck(POLL)
            .with_wait(2 * POLL)
            .with_op_timeout(SOON)
            .with_label("today-1");
        let today: Arc<dyn ForceRelease> = Arc::clone(&self.today);
        Locks::from_arc(today).with_options(options)
    }
}

/// Tests of one client: each case on a server of its own, and all of them on one cluster.
macro_rules! client {
    ($client:ident, $backend:ident, $builder:ident: $($module:ident::$case:ident)*) => {
        mod $client {
            use super::*;

            async fn connect(builder: $builder) -> Arc<dyn ForceRelease> {
                let builder = builder.with_connect_timeout(SOON).with_response_timeout(SOON);
                Arc::new(builder.connect().await.unwrap())
            }

            $(
                #[tokio::test]
                async fn $case() {
                    let server = RedisServer::start();
                    let today = connect($backend::builder(server.url())).await;
                    $module::$case(&Stage { store: Store::Server(Box::new(server)), today }).await;
                }
            )*

            #[cfg(all(feature = "fred-cluster", feature = "redis-cluster"))]
            mod deployments {
                use super::*;

                #[tokio::test]
                async fn processes_of_both_versions_share_a_cluster() {
                    let cluster = RedisCluster::start();
                    let today = connect($backend::cluster(cluster.urls())).await;
                    let stage = Stage { store: Store::Cluster(cluster), today };
                    $($module::$case(&stage).await;)*
                }
            }
        }
    };
}

macro_rules! clients {
    ($($module:ident::$case:ident)*) => {
        client!(redis, RedisBackend, RedisBackendBuilder: $($module::$case)*);
        client!(fred, FredBackend, FredBackendBuilder: $($module::$case)*);
    };
}

clients! {
    cases::a_lock_of_a_released_process_is_busy
    cases::a_lock_of_todays_process_is_busy_for_a_released_one
    cases::a_release_by_a_released_process_wakes_todays_waiter
    cases::a_release_by_todays_process_wakes_a_released_waiter
    cases::fencing_tokens_grow_across_versions
    cases::fencing_tokens_grow_across_versions_after_the_counter_has_ended
    cases::a_released_holder_keeps_its_counter
    cases::neither_version_changes_a_lock_of_the_other
    cases::a_lock_that_is_held_during_an_upgrade_stays_held
    cases::a_ticket_passes_a_lock_to_the_other_version
    cases::a_forced_release_reaches_the_other_version
    cases::every_released_key_has_the_same_counter_and_channel
    cases::a_shared_lock_is_a_conflict_for_a_released_process
    cases::a_released_waiter_is_woken_although_todays_waiters_are_queued
    queued::todays_release_wakes_a_queued_waiter_of_format_2
    queued::a_release_of_format_2_wakes_todays_queued_waiter
    queued::a_semaphore_counts_the_holders_of_both_versions
    parked::todays_release_grants_the_lock_to_a_parked_waiter_of_format_3
    parked::a_release_of_format_3_grants_the_lock_to_todays_parked_waiter
}
