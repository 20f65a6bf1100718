//! Each test has a server of its own, and gives each version each role.
//!
//! `scripts/upgrade-programs` builds the programs when the first test needs them.

mod cases;
mod postgres;
mod programs;
mod redis;

use lock_testkit::server::{PgBouncer, RedisCluster, RedisServer};

fn on_redis(case: fn(&str)) {
    let server = RedisServer::start();
    case(&server.url());
}

fn on_redis_cluster(case: fn(&str)) {
    let cluster = RedisCluster::start();
    let port = cluster.nodes[0].port();
    case(&format!("redis-cluster://127.0.0.1:{port}"));
}

fn on_postgres(case: fn(&str)) {
    let server = postgres::start();
    case(&server.url());
}

fn behind_a_pooler(case: fn(&str)) {
    let server = postgres::start();
    let pooler = PgBouncer::start(&server);
    case(&pooler.url());
}

/// Defines a module for a case, with a test for each of the deployments.
macro_rules! case {
    ($case:ident: $($deployment:ident),*) => {
        mod $case {
            $(
                #[test]
                fn $deployment() {
                    super::$deployment(super::cases::$case);
                }
            )*
        }
    };
}

case!(a_holder_excludes_the_other_version_and_tokens_grow:
    on_redis, on_redis_cluster, on_postgres, behind_a_pooler);
case!(a_semaphore_counts_the_holders_of_both_versions:
    on_redis, on_redis_cluster, on_postgres, behind_a_pooler);
case!(a_finished_job_stays_done: on_redis, on_redis_cluster, on_postgres, behind_a_pooler);
case!(four_processes_count_together: on_redis, on_redis_cluster, on_postgres, behind_a_pooler);

// A pooler forwards no wake-ups.
case!(a_release_wakes_a_waiter_of_the_other_version: on_redis, on_redis_cluster, on_postgres);
case!(waiters_of_both_versions_are_served_in_fifo_order: on_redis, on_redis_cluster, on_postgres);
