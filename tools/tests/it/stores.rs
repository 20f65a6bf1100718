//! Locks keep their promises under the nemesis. Each name begins with the store, by which
//! `.ci/run full` selects the test.

use std::time::Duration;

use lock_testkit::server::{Directory, PostgresServer, RedisServer};

use crate::runs::{ALL_KINDS, command, run_in_turn, run_soundly};

#[test]
fn redis_keeps_its_promises_with_both_clients() {
    run_soundly("--client both", &[], &ALL_KINDS);
}

#[test]
fn redis_keeps_its_promises_with_restarts_and_lingering_locks() {
    let arguments = "--restarts --linger --client both --processes 3";
    let output = run_soundly(arguments, &[], &ALL_KINDS);
    output.assert(0, " --linger");
    output.assert(0, "server restarted");
    assert!(
        output.number("\nholds that survived a restart: ") > 0,
        "{output}"
    );
    assert!(
        output.number("without the pause overlapped: ") > 0,
        "{output}"
    );
}

/// The gate has no time for this control.
#[test]
fn redis_has_overlaps_after_restarts_without_the_recovery_pause() {
    if std::env::var_os("FENCELOCK_NEMESIS_SECONDS").is_none() {
        return;
    }
    let output = run_in_turn(command("--restarts --broken pause --seconds 10", &[]));
    assert!(output.number("\noverlaps: ") > 0, "{output}");
    std::fs::remove_dir_all(output.after("\nhistories: ")).unwrap();
}

#[test]
fn redis_without_its_data_causes_no_stale_write() {
    let output = run_soundly("--client fred --lose-data --processes 3", &[], &ALL_KINDS);
    let faults = output.after("\nfaults: ");
    let has_lost = faults.contains("data flushed") || faults.contains("restarted empty");
    assert!(has_lost, "{output}");
}

#[test]
fn postgresql_keeps_its_promises() {
    let server = PostgresServer::start();
    run_soundly("", &[server.url()], &ALL_KINDS);
}

/// The gate has no time for this run.
#[test]
fn postgresql_keeps_its_promises_through_crashes() {
    if std::env::var_os("FENCELOCK_NEMESIS_SECONDS").is_none() {
        return lock_testkit::not_applicable("only the full run crashes PostgreSQL");
    }
    let mut server = PostgresServer::start();
    let urls = [server.url()];
    let output = std::thread::scope(|scope| {
        let nemesis = scope.spawn(|| run_soundly("", &urls, &ALL_KINDS));
        // The crashes end early, because the nemesis needs a working store for its last checks.
        for _ in 0..4 {
            std::thread::sleep(Duration::from_secs(6));
            server.restart();
        }
        nemesis.join().unwrap()
    });
    assert_eq!(output.number("\noverlaps: "), 0, "{output}");
}

#[test]
fn files_keep_their_promises() {
    let directory = Directory::new();
    let url = format!("file://{}/locks", directory.path().display());
    run_soundly("", &[url], &ALL_KINDS);
}

#[test]
fn quorum_of_different_stores_keeps_its_promises() {
    let (postgres, redis) = (
        PostgresServer::start(),
        [0, 1].map(|_| RedisServer::start()),
    );
    let fred = format!("fred+{}", redis[1].url());
    let kinds = ["exclusive locks", "sets", "keep_for", "renew_for"];
    run_soundly("", &[redis[0].url(), fred, postgres.url()], &kinds);
}

#[test]
fn redis_behind_sentinel_keeps_its_promises() {
    run_soundly("--sentinel --client both --processes 3", &[], &ALL_KINDS);
}

#[cfg(feature = "etcd")]
#[test]
fn etcd_with_three_members_keeps_its_promises() {
    if lock_testkit::server::EtcdServer::is_here() {
        let output = run_soundly("--etcd --processes 3", &[], &ALL_KINDS);
        assert!(
            output.after("\nfaults: ").contains("leader stopped"),
            "{output}"
        );
    }
}

#[cfg(feature = "mysql")]
#[test]
fn mysql_keeps_its_promises() {
    let server = lock_testkit::server::MysqlServer::start_with(&[]);
    run_soundly(
        "--processes 3",
        &[server.url() + "?ssl-mode=disabled"],
        &ALL_KINDS,
    );
}

/// With `directConnection`, because the driver would bypass the proxies to reach the members.
#[cfg(feature = "mongodb")]
#[test]
fn mongodb_with_three_members_keeps_its_promises() {
    if lock_testkit::server::MongodbServer::is_here() {
        let set = lock_testkit::server::MongodbReplicaSet::start();
        run_soundly("--processes 3", &[set.members[0].url()], &ALL_KINDS);
    }
}
