//! The nemesis finds clients that break a rule.

use lock_testkit::server::{PostgresServer, RedisServer};

use crate::output::Output;
use crate::runs::nemesis;

/// Runs the nemesis once, and asserts that it fails.
fn find(rule: &str, urls: &[String]) -> Output {
    let output = nemesis(&format!("--seconds 3 --processes 3 --broken {rule}"), urls);
    output.assert(1, "\nNOT SOUND\n");
    std::fs::remove_dir_all(output.after("\nhistories: ")).unwrap();
    assert!(!output.text.contains("exited unexpectedly"), "{output}");
    output
}

fn find_overlap(rule: &str, key: &str) -> Output {
    let output = find(rule, &[]);
    assert!(output.number("\noverlaps: ") > 0, "{output}");
    output.assert(1, &format!(" held \"{key}"));
    output
}

#[test]
fn processes_without_locks_are_found() {
    find_overlap("lock", "");
}

#[test]
fn holders_that_ignore_their_deadlines_are_found() {
    let output = find_overlap("clock", "");
    assert!(output.number(" admitted, ") > 0, "{output}");
}

#[test]
fn tokens_that_go_back_are_found() {
    let output = find("token", &[]);
    assert!(output.number("at the register: ") > 0, "{output}");
}

#[test]
fn too_many_holders_are_found() {
    find_overlap("limit", "");
}

#[test]
fn a_holder_that_relies_on_a_released_set_is_found() {
    find_overlap("set", "");
}

#[test]
fn a_leader_that_outlasts_its_term_is_found() {
    find_overlap("leader", "leader");
}

#[test]
fn a_lock_that_is_not_kept_is_found() {
    find_overlap("keep", "kept:");
}

#[test]
fn a_holder_that_ignores_its_shortening_is_found() {
    find_overlap("shortening", "late:Shortening");
}

#[test]
fn a_process_that_is_never_served_is_found() {
    let output = find("progress --patience 5", &[]);
    output.assert(1, "no progress: process 0 was served 0 of 3 times on sets");
}

/// On a server with a URL, where only lock requests can show it.
#[test]
fn a_lock_that_is_left_behind_is_found() {
    let server = RedisServer::start();
    find("leak", &[server.url()]).assert(1, "the lock \"a\" stays busy");
}

#[test]
fn a_lock_that_is_lost_on_a_slow_store_is_found() {
    find("timeout", &[]).assert(1, "in a slow phase: at a latency of");
}

/// On PostgreSQL, where each write of a capacity phase takes longer than these holders wait.
#[test]
fn a_lock_that_is_lost_on_a_store_at_its_capacity_is_found() {
    let server = PostgresServer::start();
    find("timeout", &[server.url()]).assert(1, "in a capacity phase: with 300 locks");
}
