//! Locks keep their promises under the nemesis, and it finds clients that break a rule.

use lock_testkit::server::{PostgresServer, RedisReplicas, RedisServer};

use crate::output::Output;

const ALL_KINDS: [&str; 8] = [
    "exclusive locks",
    "read locks",
    "semaphores",
    "sets",
    "elections",
    "keep_for",
    "renew_for",
    "hand-overs",
];

fn nemesis(arguments: &str, urls: &[String]) -> Output {
    Output::of(env!("CARGO_BIN_EXE_nemesis"), arguments, urls)
}

/// Runs the nemesis with a random seed, and asserts that the processes were served on all `kinds`.
fn run_soundly(arguments: &str, urls: &[String], kinds: &[&str]) -> Output {
    let seconds = std::env::var("FENCELOCK_NEMESIS_SECONDS").unwrap_or_else(|_| "7".to_owned());
    let output = nemesis(&format!("--seconds {seconds} {arguments}"), urls);
    output.assert(0, "\nSOUND\n");
    let served = output.after("\nserved: ").split(", ");
    let served: Vec<_> = served.map(|it| it.rsplit_once(' ').unwrap().0).collect();
    assert_eq!(served, kinds, "{output}");
    let faults: &[&str] = if urls.iter().any(|url| url.starts_with("file:")) {
        &["process"]
    } else {
        &["process silenced", "late copy"]
    };
    for fault in faults {
        assert!(output.after("\nfaults: ").contains(fault), "{output}");
    }
    output
}

/// `.ci/run` repeats these for longer, with `FENCELOCK_NEMESIS_SECONDS`.
mod stores {
    use super::*;

    #[test]
    fn redis_keeps_its_promises_with_both_clients() {
        run_soundly("--client both", &[], &ALL_KINDS);
    }

    #[test]
    fn no_stale_write_is_accepted_after_redis_has_lost_its_data() {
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

    #[test]
    fn files_keep_their_promises() {
        let name = format!("fencelock-nemesis-locks-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        run_soundly("", &[format!("file://{}", directory.display())], &ALL_KINDS);
        std::fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_quorum_of_different_stores_keeps_its_promises() {
        let (postgres, redis) = (
            PostgresServer::start(),
            [0, 1].map(|_| RedisServer::start()),
        );
        let fred = format!("fred+{}", redis[1].url());
        let kinds = ["exclusive locks", "sets", "keep_for", "renew_for"];
        run_soundly("", &[redis[0].url(), fred, postgres.url()], &kinds);
    }

    mod deployments {
        use super::*;

        #[test]
        fn redis_behind_sentinel_keeps_its_promises() {
            run_soundly("--sentinel --client both --processes 3", &[], &ALL_KINDS);
        }

        #[cfg(feature = "etcd")]
        #[test]
        fn three_members_of_etcd_keep_their_promises() {
            if lock_testkit::server::EtcdServer::is_here() {
                let output = run_soundly("--etcd --processes 3", &[], &ALL_KINDS);
                assert!(
                    output.after("\nfaults: ").contains("leader stopped"),
                    "{output}"
                );
            }
        }
    }
}

mod broken {
    use super::*;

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
}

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
    for option in ["--lose-data", "--sentinel", "--client fred"] {
        nemesis(option, &[server.url()]).assert(2, "do not go with --url");
    }
    nemesis("--etcd", &[server.url()]).assert(2, "does not go with --url");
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
