//! Servers end together with the test that started them.

use std::assert_matches;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use lock_testkit::server::{PostgresServer, Program, RedisOptions, RedisServer, Reply};

fn directory(server: &RedisServer) -> PathBuf {
    server.cli(&["CONFIG", "GET", "dir"]).array()[1]
        .text()
        .into()
}

/// Whether this process runs. It does not if it has exited and no parent has waited for it yet.
fn lives(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
    if stat.is_ok_and(|stat| stat.contains(") Z ")) {
        return false;
    }
    let pid = rustix::process::Pid::from_raw(pid.try_into().unwrap());
    rustix::process::test_kill_process(pid.unwrap()).is_ok()
}

#[test]
fn a_server_answers_and_leaves_nothing_behind() {
    let mut server = RedisServer::start();
    assert_eq!(server.cli(&["PING"]).text(), "PONG");
    assert_eq!(
        server.cli(&["SET", "k", "v"]),
        Reply::Status("OK".to_owned())
    );
    assert_eq!(server.cli(&["GET", "nothing"]), Reply::Nil);
    assert_matches!(server.cli(&["NOT-A-COMMAND"]), Reply::Error(_));
    let (port, pid, directory) = (server.port(), server.pid(), directory(&server));
    server.restart_empty();
    assert_eq!(server.port(), port);
    assert_ne!(server.pid(), pid);
    assert_eq!(server.cli(&["GET", "k"]), Reply::Nil);
    server.pause();
    server.resume();
    assert_eq!(server.cli(&["PING"]).text(), "PONG");
    let pid = server.pid();
    drop(server);
    assert!(!lives(pid) && !directory.exists());
}

#[test]
fn a_paused_server_and_that_of_a_panicking_test_are_ended_too() {
    let seen = Mutex::new(None);
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let server = RedisServer::start();
        *seen.lock().unwrap() = Some((server.pid(), directory(&server)));
        server.pause();
        std::panic::panic_any("a test fails");
    }));
    assert!(outcome.is_err());
    let (pid, directory) = seen.into_inner().unwrap().unwrap();
    assert!(!lives(pid) && !directory.exists());
}

#[test]
fn many_servers_stand_side_by_side() {
    let servers: Vec<_> = (0..8)
        .map(|n| {
            let server = RedisOptions::new()
                .with_password("pw")
                .with_unix_socket()
                .start();
            server.cli(&["SET", "number", &n.to_string()]);
            server
        })
        .collect();
    for (n, server) in servers.iter().enumerate() {
        assert_eq!(server.cli(&["GET", "number"]).text(), n.to_string());
        assert!(server.unix_socket().exists());
        assert_eq!(
            server.url(),
            format!("redis://:pw@127.0.0.1:{}", server.port())
        );
    }
}

/// Whether the process has shared memory, which can outlive it. A system has few such segments.
fn has_shared_memory(pid: u32) -> bool {
    let segments = std::fs::read_to_string("/proc/sysvipc/shm").unwrap_or_default();
    let mut creators = segments.lines().map(|line| line.split_whitespace().nth(4));
    creators.any(|creator| creator == Some(pid.to_string().as_str()))
}

/// Set in the process that is killed.
const VICTIM: &str = "FENCELOCK_TEST_VICTIM";

/// The part of the process that is killed.
fn start_servers_and_wait() {
    let (running, paused) = (RedisServer::start(), RedisServer::start());
    for server in [&running, &paused] {
        println!("\nserver {} {}", server.pid(), directory(server).display());
    }
    paused.pause();
    let (running, paused) = (PostgresServer::start(), PostgresServer::start());
    for server in [&running, &paused] {
        let folder = server.sql("SHOW data_directory");
        // It begins with the process id.
        let state = server.sql("SELECT pg_read_file('postmaster.pid')");
        let first = state.lines().next().unwrap();
        let children = std::fs::read_to_string(format!("/proc/{first}/task/{first}/children"));
        let children = children.unwrap_or_default();
        for pid in [first, children.split_whitespace().next().unwrap_or(first)] {
            println!("\nserver {pid} {folder}");
        }
    }
    paused.pause();
    println!("\nready");
    std::thread::sleep(Duration::from_secs(600));
}

#[test]
fn servers_end_with_a_test_process_that_is_killed() {
    if std::env::var_os(VICTIM).is_some() {
        return start_servers_and_wait();
    }
    let mut victim = Command::new(std::env::current_exe().unwrap())
        .args([
            "server::servers_end_with_a_test_process_that_is_killed",
            "--exact",
            "--nocapture",
        ])
        .env(VICTIM, "1")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut servers = Vec::new();
    for line in BufReader::new(victim.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        if let Some(server) = line.strip_prefix("server ") {
            let (pid, directory) = server.split_once(' ').unwrap();
            servers.push((pid.parse().unwrap(), Path::new(directory).to_owned()));
        }
        if line == "ready" {
            break;
        }
    }
    assert_eq!(servers.len(), 6);
    assert!(
        servers
            .iter()
            .all(|(pid, directory)| lives(*pid) && directory.exists())
    );
    victim.kill().unwrap();
    victim.wait().unwrap();
    let gone = || {
        servers
            .iter()
            .all(|(pid, directory)| !lives(*pid) && !has_shared_memory(*pid) && !directory.exists())
    };
    for _ in 0..6000 {
        if gone() {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("still there after a minute: {servers:?}");
}

#[test]
fn a_user_may_do_what_its_rules_say() {
    let server = RedisServer::start();
    server.add_user("locks", "pw", "~lock:* +set");
    let may = |command: &[&str]| {
        let dry = [&["ACL", "DRYRUN", "locks"], command].concat();
        server.cli(&dry) == Reply::Status("OK".to_owned())
    };
    assert!(may(&["SET", "lock:a", "v"]));
    assert!(!may(&["SET", "a", "v"]) && !may(&["GET", "lock:a"]));
    let port = server.port();
    assert_eq!(
        server.url_for("locks", "pw"),
        format!("redis://locks:pw@127.0.0.1:{port}")
    );
}

#[test]
fn valkey_is_served_by_the_same_launcher() {
    if !Program::Valkey.is_here() {
        return;
    }
    let server = RedisOptions::new().with_program(Program::Valkey).start();
    assert!(
        server
            .cli(&["INFO", "server"])
            .text()
            .contains("valkey_version:9.")
    );
    server.cli(&["SET", "k", "mine"]);
    assert_eq!(server.cli(&["DELIFEQ", "k", "other"]).integer(), 0);
    assert_eq!(server.cli(&["DELIFEQ", "k", "mine"]).integer(), 1);
}
