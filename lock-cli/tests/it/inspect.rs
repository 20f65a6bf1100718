//! `fencelock status`, `watch` and `release`.

use std::io::{BufRead as _, BufReader};

use crate::common::{SECOND, Stage, Tool, code, eventually, printed};
use rustix::process::Signal;

fn output(stage: &Stage, arguments: &[&str]) -> String {
    printed(stage.tool(arguments.iter().copied()))
}

const HOLD: &str = "echo $FENCELOCK_TOKEN > token; echo $$ > pid; while :; do sleep 0.02; done";

#[test]
fn status_prints_free_or_the_holder() {
    let stage = Stage::new();
    assert_eq!(output(&stage, &["status", "--key", "k"]), "free\n");
    let _tool = Tool::start(stage.run("--label web-1", HOLD));
    let token = stage.read("token");
    let text = output(&stage, &["status", "--key", "k"]);
    assert!(text.starts_with("held by \"web-1\", for "), "{text}");
    assert!(text.contains(&format!("fencing token {token}")), "{text}");
    stage.server.cli(&["SET", "other", "raw"]);
    let text = output(&stage, &["status", "--key", "other"]);
    assert!(
        text.contains("without an end") && !text.contains("raw"),
        "{text}"
    );
    stage.server.cli(&["HSET", "hash", "a", "b"]);
    assert_eq!(code(stage.tool(["status", "--key", "hash"])), 64);
}

#[test]
fn the_exit_code_of_status_tells_a_held_lock_on_request() {
    let stage = Stage::new();
    let status = ["status", "--key", "k", "--busy-code", "3"];
    assert_eq!(code(stage.tool(status)), 0);
    stage.server.cli(&["SET", "k", "other-client"]);
    assert_eq!(code(stage.tool(status)), 3);
    assert_eq!(code(stage.tool(["status", "--key", "k"])), 0);
}

fn objects(text: &str) -> Vec<serde_json::Value> {
    let lines = text.lines();
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn list_prints_the_locks_with_a_prefix() {
    let stage = Stage::new();
    assert_eq!(output(&stage, &["list"]), "");
    let tools = ["shop:", "blog:"].map(|prefix| {
        let script = format!("echo $FENCELOCK_TOKEN > token-{prefix}; sleep 1000");
        let options = format!("--prefix {prefix} --label {prefix}1");
        (
            Tool::start(stage.run(&options, &script)),
            stage.read(&format!("token-{prefix}")),
        )
    });
    stage.server.cli(&["SET", "shop:text", "no lock"]);
    // As with `fencelock list | head -1`.
    let (reader, closed) = std::io::pipe().unwrap();
    drop(reader);
    let mut list = stage.tool(["list"]);
    list.stdout(closed);
    let output_of_list = Tool::start(list).output();
    assert!(output_of_list.status.success(), "{output_of_list:?}");
    assert!(output_of_list.stderr.is_empty(), "{output_of_list:?}");
    let text = output(&stage, &["list"]);
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(lines.len(), 2, "{text}");
    assert!(
        lines[0].starts_with("\"blog:k\"  held by \"blog:1\", for "),
        "{text}"
    );
    assert!(
        lines[1].contains(&format!("fencing token {}", tools[0].1)),
        "{text}"
    );
    let text = output(&stage, &["list", "--prefix", "shop:", "--json"]);
    let [lock] = &objects(&text)[..] else {
        panic!("{text}");
    };
    assert_eq!(lock["key"], "shop:k");
    assert_eq!(lock["prefix"], "shop:");
    assert_eq!(lock["label"], "shop:1");
    assert_eq!(lock["fencing_token"].to_string(), tools[0].1);
    assert!(lock["remaining_ms"].as_u64().unwrap() <= 30_000);
}

#[test]
fn status_and_watch_print_json_objects() {
    let stage = Stage::new();
    let text = output(&stage, &["status", "--key", "k", "--json"]);
    let [free] = &objects(&text)[..] else {
        panic!("{text}");
    };
    assert_eq!((&free["key"], &free["held"]), (&"k".into(), &false.into()));
    assert!(free["label"].is_null() && free["remaining_ms"].is_null());
    let mut child = stage
        .tool(["watch", "--key", "k", "--json"])
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = || objects(&lines.next().unwrap().unwrap()).remove(0);
    // On a busy machine the store may answer too late, which is an error in between.
    while next()["held"] != false {}
    stage.server.cli(&["SET", "k", "other-client"]);
    let held = std::iter::repeat_with(&mut next).find(|line| line["held"] == true);
    assert!(held.unwrap()["seconds"].as_f64().unwrap() > 0.0);
    stage.server.cli(&["DEL", "k"]);
    stage.server.cli(&["HSET", "k", "a", "b"]);
    while next()["error"].is_null() {}
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn watch_prints_each_change_and_no_renewal() {
    let stage = Stage::new();
    let mut child = stage.tool(["watch", "--key", "k"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    // On a busy machine the store may answer too late. This leaves out the error, and the state
    // that is printed again after it.
    let (mut last, mut is_late) = (String::new(), false);
    let mut next = || loop {
        let line = lines.next().unwrap().unwrap();
        let state = line.split_whitespace().nth(1).unwrap().to_owned();
        let is_repeated = is_late && state == last;
        is_late = state == "unknown:";
        if !is_late && !is_repeated {
            last = state;
            return line;
        }
    };
    assert!(next().ends_with("  free"));
    let tool = Tool::start(stage.run("--ttl 9s --label one", HOLD));
    stage.read("token");
    assert!(next().contains("  held by \"one\""));
    // Long enough for a renewal.
    std::thread::sleep(3 * SECOND);
    tool.signal(Signal::TERM);
    tool.output();
    let line = next();
    assert!(line.ends_with("  free"), "{line}");
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn the_default_label_is_host_and_process() {
    let stage = Stage::new();
    let tool = Tool::start(stage.run("", HOLD));
    stage.read("pid");
    let text = output(&stage, &["status", "--key", "k"]);
    let label = format!(":{}\", for ", tool.pid().as_raw_nonzero());
    assert!(text.starts_with("held by \""), "{text}");
    assert!(text.contains(&label), "{text}");
}

#[test]
fn a_forced_release_fences_the_old_holder_and_frees_the_lock() {
    let stage = Stage::new();
    assert_eq!(
        output(&stage, &["release", "--force", "--key", "k"]),
        "it was free\n"
    );
    let tool = Tool::start(stage.run("--ttl 9s --label stuck", HOLD));
    let token: u64 = stage.read("token").parse().unwrap();
    let text = output(&stage, &["release", "--force", "--key", "k"]);
    assert!(
        text.starts_with("released; it was held by \"stuck\""),
        "{text}"
    );
    let words = text.split_whitespace();
    let fence = words
        .filter_map(|word| word.parse::<u64>().ok())
        .next_back()
        .unwrap();
    assert!(fence > token, "{text}");
    assert_eq!(tool.code(), 79, "the old holder notices the loss");
    eventually("it is free", || !stage.is_held());
}

#[test]
fn a_loss_that_only_the_release_finds_is_reported_and_keeps_the_exit_code() {
    let stage = Stage::new();
    let script = "echo $$ > pid; while ! [ -e go ]; do sleep 0.02; done; exit 5";
    let tool = Tool::start(stage.run("--ttl 1h", script));
    stage.read("pid");
    output(&stage, &["release", "--force", "--key", "k"]);
    std::fs::write(stage.path("go"), "").unwrap();
    let ended = tool.output();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(said.contains("lost the lock"), "{said}");
    assert_eq!(ended.status.code(), Some(5));
}

#[test]
fn a_forced_release_deletes_data_only_on_request() {
    let stage = Stage::new();
    let force = ["release", "--force", "--key", "k"];
    let refusal = |arguments: &[&str]| {
        let output = crate::common::output(stage.tool(arguments.iter().copied()));
        assert_eq!(output.status.code(), Some(64), "{output:?}");
        assert!(stage.is_held());
        String::from_utf8(output.stderr).unwrap()
    };
    let insisting = [&force[..], &["--delete-data"]].concat();
    for value in [
        &["4711"][..],
        &[r#"{"card": 4711}"#, "EX", "1000"],
        // The lock of another library.
        &["0b5c6e2a-4711-4f6e-9d3a-7e1f2a3b4c5d", "EX", "1000"],
    ] {
        stage.server.cli(&[&["SET", "k"], value].concat());
        let said = refusal(&force);
        assert!(
            said.contains("--prefix") && said.contains("--delete-data"),
            "{said}"
        );
        assert!(said.contains("\"k\"") && !said.contains("4711"), "{said}");
        assert!(output(&stage, &insisting).starts_with("released"));
        assert!(!stage.is_held());
    }
    stage.server.cli(&["HSET", "k", "a", "b"]);
    for arguments in [&force[..], &insisting] {
        let said = refusal(arguments);
        assert!(said.contains("\"k\" holds a hash"), "{said}");
        assert!(
            said.contains("--prefix") && !said.contains("--delete-data"),
            "{said}"
        );
    }
}
