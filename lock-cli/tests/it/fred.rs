//! `fred+redis://` URLs: the same locks through the client library fred.

use std::process::Command;

use crate::common::{Stage, Tool, code, eventually, printed};

const HOLD: &str = "echo $FENCELOCK_TOKEN > token; while :; do sleep 0.02; done";

/// The URLs of the server for each client.
fn urls(stage: &Stage) -> [String; 2] {
    let url = stage.server.url();
    [format!("fred+{url}"), url]
}

fn with(mut command: Command, url: &str) -> Command {
    command.env("LOCK_URL", url);
    command
}

#[test]
fn each_client_sees_and_releases_the_locks_of_the_other() {
    let stage = Stage::new();
    let [fred, redis] = urls(&stage).map(|url| url.replace("redis://", "valkey://"));
    let mut last = 0;
    for (ours, theirs) in [(&fred, &redis), (&redis, &fred)] {
        let _ = std::fs::remove_file(stage.path("token"));
        let tool = Tool::start(with(stage.run("--ttl 9s --label holder", HOLD), ours));
        let token: u64 = stage.read("token").parse().unwrap();
        assert!(token > last, "{token} after {last}");
        assert_eq!(code(with(stage.run("--try", "touch ran"), theirs)), 75);
        assert!(!stage.path("ran").exists());
        let text = printed(with(stage.tool(["status", "--key", "k"]), theirs));
        assert!(text.starts_with("held by \"holder\", for "), "{text}");
        let release = stage.tool(["release", "--force", "--key", "k"]);
        let text = printed(with(release, theirs));
        assert!(
            text.starts_with("released; it was held by \"holder\""),
            "{text}"
        );
        assert_eq!(tool.code(), 79);
        assert_eq!(
            printed(with(stage.tool(["status", "--key", "k"]), ours)),
            "free\n"
        );
        last = token;
    }
}

#[test]
fn a_waiter_of_one_client_gets_the_lock_after_the_other() {
    for (ours, theirs) in [(0, 1), (1, 0)] {
        let stage = Stage::new();
        let [ours, theirs] = [ours, theirs].map(|client| urls(&stage)[client].clone());
        let hold = "touch held; until [ -e stop ]; do sleep 0.02; done; rm held";
        let holder = Tool::start(with(stage.run("", hold), &ours));
        eventually("it is held", || stage.path("held").exists());
        let follow = "if [ -e held ]; then touch overlap; fi; exit 5";
        let waiter = Tool::start(with(stage.run("--wait 60s", follow), &theirs));
        let has_overlapped = || stage.path("overlap").exists();
        eventually("the waiter waits", || {
            stage.waiters() > 0 || has_overlapped()
        });
        std::fs::write(stage.path("stop"), "").unwrap();
        assert_eq!((holder.code(), waiter.code()), (0, 5));
        assert!(!has_overlapped(), "both clients held the lock");
        assert!(!stage.is_held());
    }
}

#[test]
fn a_store_that_goes_down_ends_the_command_and_no_error_shows_the_password() {
    let mut stage = Stage::new();
    let [fred, _] = urls(&stage);
    let tool = Tool::start(with(stage.run("--ttl 6s", HOLD), &fred));
    stage.read("token");
    stage.server.stop();
    assert_eq!(tool.code(), 79);
    let fred = fred.replace("://", "://user:secret@");
    let output = Tool::start(with(stage.run("--wait 1s", "true"), &fred)).output();
    assert_eq!(output.status.code(), Some(69), "{output:?}");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(!said.contains("secret"), "{said}");
    for odd in ["fred+what://h", "redis+fred://h", "fred+://h"] {
        assert_eq!(code(with(stage.run("--try", "true"), odd)), 64, "{odd}");
    }
}
