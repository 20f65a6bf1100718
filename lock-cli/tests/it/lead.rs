//! `fencelock lead`, and `fencelock run` with several locks.

use std::fs;
use std::process::Command;

use lock_testkit::server::{PostgresServer, RedisServer};
use rustix::process::Signal;

use crate::common::{Stage, TABLE, Tool, assert_refused_inside, code, eventually, printed, told};

/// Writes the number of its term to the file `terms`.
const LEADER: &str = "echo $FENCELOCK_TOKEN >> terms; exec sleep 1000";

fn lead(stage: &Stage, script: &str) -> Tool {
    let arguments = [
        "lead", "--key", "k", "--ttl", "9s", "--", "sh", "-c", script,
    ];
    Tool::start(stage.tool(arguments))
}

/// Waits until there were so many terms, and checks that their numbers have grown.
fn wait_for_term(stage: &Stage, count: usize) {
    let terms = || {
        let text = fs::read_to_string(stage.path("terms")).unwrap_or_default();
        let terms = text.lines().map(|term| term.parse::<u64>().unwrap());
        terms.collect::<Vec<_>>()
    };
    eventually("the next term begins", || terms().len() >= count);
    let terms = terms();
    assert!(terms.is_sorted_by(|one, next| one < next), "{terms:?}");
}

/// `tool` gives a command with these arguments, on any store.
pub(crate) fn assert_candidates_are_listed(tool: impl Fn(&str) -> Command) {
    let lead = |label| {
        Tool::start(tool(&format!(
            "lead -k e --listed --label {label} -- sleep 1000"
        )))
    };
    let list = || printed(tool("candidates -k e"));
    let _leader = lead("b");
    eventually("it leads", || list() == "\"b\"  leader\n");
    let standby = lead("a");
    eventually("both are listed", || {
        list() == "\"a\"  standby\n\"b\"  leader\n"
    });
    assert!(!printed(tool("list")).contains("candidates"));
    standby.signal(Signal::TERM);
    assert_eq!(standby.code(), 143);
    let json = printed(tool("candidates -k e --json"));
    assert_eq!(json, "{\"label\":\"b\",\"leads\":true}\n");
}

#[test]
fn candidates_names_a_leader_that_is_not_listed() {
    let stage = Stage::new();
    let lead = |options| {
        let arguments = format!("lead -k k {options} -- sleep 1000");
        Tool::start(stage.tool(arguments.split(' ')))
    };
    let candidates = || stage.tool(["candidates", "-k", "k"]);
    let old = lead("--label old");
    eventually("it leads", || stage.is_held());
    let _new = lead("--label new --listed");
    eventually("the standby is listed", || {
        printed(candidates()) == "\"new\"  standby\n"
    });
    let (code, said) = told(candidates());
    assert!(code == 0 && said.contains("the leader \"old\""), "{said}");
    old.signal(Signal::TERM);
    eventually("the listed one leads", || {
        printed(candidates()) == "\"new\"  leader\n"
    });
    assert_eq!(told(candidates()), (0, String::new()));
}

#[test]
fn the_command_starts_again_after_a_loss() {
    let stage = Stage::new();
    let tool = lead(&stage, LEADER);
    for term in 1..3 {
        wait_for_term(&stage, term);
        stage.server.cli(&["DEL", "k"]);
    }
    wait_for_term(&stage, 3);
    tool.signal(Signal::TERM);
    assert_eq!(tool.code(), 128 + 15);
    assert!(!stage.is_held());
}

#[test]
fn another_machine_leads_when_the_leader_dies() {
    let stage = Stage::new();
    let first = lead(&stage, LEADER);
    wait_for_term(&stage, 1);
    let next = lead(&stage, "echo $FENCELOCK_TOKEN >> terms; exit 5");
    eventually("it waits", || stage.waiters() == 1);
    first.signal(Signal::KILL);
    let output = next.output();
    assert_eq!(output.status.code(), Some(5));
    assert!(String::from_utf8_lossy(&output.stderr).contains("resigning"));
    wait_for_term(&stage, 2);
    assert!(!stage.is_held(), "it has resigned");
}

/// The command ignores the signal, and is then ended because the lock is lost.
#[test]
fn a_leader_that_was_told_to_end_does_not_lead_again() {
    let stage = Stage::new();
    let script = "[ -e asked ] && exit 7; trap 'echo asked > asked' TERM; echo $$ > pid; \
        while :; do sleep 0.02; done";
    let tool = lead(&stage, script);
    stage.read("pid");
    tool.signal(Signal::TERM);
    stage.read("asked");
    stage.server.cli(&["DEL", "k"]);
    assert_eq!(tool.code(), 79);
}

#[test]
fn several_locks_are_taken_together_or_not_at_all() {
    let stage = Stage::new();
    let both = ["run", "--key", "b", "--key", "a", "--prefix", "p:", "--"];
    let run = |script| stage.tool(both.into_iter().chain(["sh", "-c", script]));
    let script = "echo \"$FENCELOCK_KEY\" > keys; echo \"$FENCELOCK_TOKEN\" > tokens; \
        while ! [ -e go ]; do sleep 0.02; done";
    let holder = Tool::start(run(script));
    stage.read("tokens");
    assert_eq!(stage.read("keys"), "p:a\np:b");
    // It takes the first one, and finds the second one busy.
    let other = [
        "run", "--key", "p:b", "--key", "free", "--try", "--", "true",
    ];
    assert_eq!(code(stage.tool(other)), 75);
    let held = |keys: &[&str]| {
        stage
            .server
            .cli(&[&["EXISTS"][..], keys].concat())
            .integer()
    };
    assert_eq!((held(&["p:a", "p:b"]), held(&["free"])), (2, 0));
    fs::write(stage.path("go"), "").unwrap();
    assert_eq!(holder.code(), 0);
    assert_eq!(held(&["p:a", "p:b"]), 0);
    assert_eq!(stage.read("tokens").lines().count(), 2);
    // If one of them is lost, the command ends.
    let tool = Tool::start(run("echo $$ > pid; exec sleep 1000"));
    stage.read("pid");
    stage.server.cli(&["DEL", "p:b"]);
    assert_eq!(tool.code(), 79);
    // It would wait for itself.
    let inner = "\"$FENCELOCK\" run --prefix p: --key b --wait 5s -- touch ran";
    assert_refused_inside(&stage, Tool::start(run(inner)), "p:b");
}

#[test]
fn several_servers_have_leaders_and_several_locks_too() {
    let (stage, redis, postgres) = (Stage::new(), RedisServer::start(), PostgresServer::start());
    postgres.sql(TABLE);
    let urls = [stage.server.url(), redis.url(), postgres.url()].join(" ");
    let tool = |arguments: &[&str]| {
        let mut tool = stage.tool(arguments.iter().copied());
        tool.env("LOCK_URL", &urls);
        tool
    };
    // The inner command takes the first lock, and finds the second one busy.
    let script = "\"$FENCELOCK\" run --key a --key b --try -- true; \
        code=$?; [ $code = 75 ] && exit 5; exit $code";
    let run = ["run", "--key", "b", "--key", "c", "--", "sh", "-c", script];
    assert_eq!(code(tool(&run)), 5);
    assert_eq!(printed(tool(&["status", "--key", "a"])), "free\n");

    // A majority loses the lock. The next term ends by itself.
    let script = "[ -e led ] && { echo > again; exit 5; }; echo > led; exec sleep 1000";
    let lead = [
        "lead", "--key", "k", "--ttl", "9s", "--", "sh", "-c", script,
    ];
    let leader = Tool::start(tool(&lead));
    stage.read("led");
    eventually("it leads again", || {
        for server in [&stage.server, &redis] {
            server.cli(&["DEL", "k"]);
        }
        stage.path("again").exists()
    });
    assert_eq!(leader.code(), 5);
}

/// The unit file in the guide.
fn documented_unit() -> &'static str {
    let guide = include_str!("../../../src/guide/leader-election.md");
    let (_, rest) = guide.split_once("```ini\n").unwrap();
    rest.split_once("```").unwrap().0
}

/// With `KillMode=mixed`, systemd sends SIGTERM to the main process only.
#[test]
fn the_documented_unit_stops_a_leader_and_a_standby_with_a_success() {
    let setting = |name| {
        documented_unit()
            .lines()
            .find_map(|it| it.strip_prefix(name))
    };
    assert_eq!(setting("KillMode="), Some("mixed"));
    let stage = Stage::new();
    let leader = lead(&stage, LEADER);
    wait_for_term(&stage, 1);
    let standby = lead(&stage, LEADER);
    eventually("it waits", || stage.waiters() == 1);
    for tool in [standby, leader] {
        tool.signal(Signal::TERM);
        assert_eq!(
            setting("SuccessExitStatus="),
            Some(&*tool.code().to_string())
        );
    }
    assert!(!stage.is_held());
}

#[test]
fn systemd_accepts_the_documented_unit() {
    let stage = Stage::new();
    if !stage.can_run("systemd-analyze --version", "systemd-analyze") {
        return;
    }
    let program = env!("CARGO_BIN_EXE_fencelock");
    let unit = documented_unit().replace("/usr/local/bin/fencelock", program);
    fs::write(stage.path("scheduler.service"), unit).unwrap();
    let mut verify = stage.program("systemd-analyze");
    let output = verify
        .args(["verify", "./scheduler.service"])
        .output()
        .unwrap();
    // An unknown setting is only a warning.
    let has_warning = String::from_utf8_lossy(&output.stderr).contains("scheduler.service");
    assert!(output.status.success() && !has_warning, "{output:?}");
}
