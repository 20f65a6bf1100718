//! The options of the nemesis.

use lock_testkit::server::{RedisReplicas, RedisServer};

use crate::runs::nemesis;

#[test]
fn a_given_server_gets_only_lock_requests_with_the_prefix_and_its_password_is_not_printed() {
    let server = RedisServer::start();
    let rights = "~fencelock-nemesis-* &fencelock-nemesis-* +@all -@dangerous -@admin";
    server.add_user("guest", "hunter2", rights);
    server.cli(&["SET", "other", "data"]);
    let url = server.url_for("guest", "hunter2");
    let output = nemesis("--seconds 2 --processes 2", &[url]);
    output.assert(0, "\nSOUND\n");
    assert!(!output.text.contains("hunter2"), "{output}");
    assert_eq!(server.cli(&["GET", "other"]).text(), "data");
    let refused = server.cli(&["ACL", "LOG"]);
    assert!(refused.array().is_empty(), "{refused:?}");
}

#[test]
fn a_quorum_of_a_primary_and_its_replicas_is_refused() {
    let servers = RedisReplicas::start(2);
    let all = [&servers.primary, &servers.replicas[0], &servers.replicas[1]];
    let output = nemesis("--seconds 1", &all.map(RedisServer::url));
    output.assert(1, "is a replica");
}

#[test]
fn options_for_servers_of_the_nemesis_are_refused_with_a_url() {
    let server = RedisServer::start();
    for option in ["--restarts", "--lose-data", "--sentinel", "--client fred"] {
        nemesis(option, &[server.url()]).assert(2, "--sentinel cannot be used with --url");
    }
    nemesis("--etcd", &[server.url()]).assert(2, "--etcd cannot be used with --url");
    nemesis("", &[" ".to_owned()]).assert(2, "--url is empty");
}

#[test]
fn a_seed_reproduces_the_faults() {
    let schedule = |seed: u32| {
        let output = nemesis(&format!("--schedule --seed {seed}"), &[]);
        for fault in ["process killed", "server stopped", "late copy"] {
            output.assert(0, fault);
        }
        output.text.split_once('\n').unwrap().1.to_owned()
    };
    assert_eq!(schedule(1), schedule(1));
    assert_ne!(schedule(1), schedule(2));
}
