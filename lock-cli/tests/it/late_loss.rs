//! A loss that only the store's response at the end of a command reveals.

use std::fs;

use lock_testkit::proxy::{Action, Gate, Match, Proxy};
use rustix::process::Signal;

use crate::common::{SECOND, Stage, Tool, code, daily, printed};

/// Each way to run a command under the lock `k`.
fn ways() -> [String; 8] {
    [
        "run".to_owned(),
        "run --key a --key z".to_owned(),
        "run --permits 2".to_owned(),
        "run --shared".to_owned(),
        "run --every 1h".to_owned(),
        "run --every 1h --any-result".to_owned(),
        format!("run {}", daily()),
        "lead".to_owned(),
    ]
}

/// Runs a command that exits with `exit_code`. With `has_rival`, its lock is deleted during the
/// work, and a rival acquires it. The ttl is so long that no renewal notices that.
fn outcome(stage: &Stage, way: &str, exit_code: i32, has_rival: bool) -> (i32, String) {
    let words = format!("{way} --key k --ttl 10h -- sh -c");
    let script = format!("echo >> starts; until [ -e go ]; do sleep 0.02; done; exit {exit_code}");
    let tool = Tool::start(stage.tool(words.split_whitespace().chain([&*script])));
    stage.read("starts");
    let rival = has_rival.then(|| {
        printed(stage.tool(["release", "--force", "--key", "k"]));
        let rival = Tool::start(stage.run("", "echo > rival; exec sleep 1000"));
        stage.read("rival");
        rival
    });
    fs::write(stage.path("go"), "").unwrap();
    let output = tool.output();
    assert_eq!(fs::read_to_string(stage.path("starts")).unwrap(), "\n");
    assert!(rival.is_none() || !stage.is_free(), "{way}");
    let said = String::from_utf8(output.stderr).unwrap();
    (output.status.code().unwrap(), said)
}

#[test]
fn no_command_reports_a_success_after_a_rival_has_taken_its_lock() {
    let outcomes = ways().map(|way| (outcome(&Stage::new(), &way, 0, true), way));
    let is_reported = |(code, said): &(i32, String)| *code == 79 && said.contains("lost the lock");
    assert!(
        outcomes.iter().all(|(outcome, _)| is_reported(outcome)),
        "{outcomes:#?}"
    );
}

#[test]
fn each_command_succeeds_without_a_rival() {
    for way in ways() {
        let (code, said) = outcome(&Stage::new(), &way, 0, false);
        assert!(code == 0 && !said.contains("lost"), "{way}: {said}");
    }
}

#[test]
fn a_command_that_has_failed_keeps_its_code() {
    for way in ways() {
        let (code, said) = outcome(&Stage::new(), &way, 3, true);
        assert_eq!(code, 3, "{way}: {said}");
    }
}

#[test]
fn the_success_of_a_job_stays_recorded() {
    let stage = Stage::new();
    let (exit_code, said) = outcome(&stage, &format!("run {}", daily()), 0, true);
    assert_eq!(exit_code, 79, "{said}");
    let options = format!("{} --done-code 9", daily());
    assert_eq!(code(stage.run(&options, "true")), 9);
}

/// The background process keeps `fencelock` running until a renewal has noticed the loss.
#[test]
fn a_loss_after_the_exit_of_the_command_neither_restarts_it_nor_hides_its_failure() {
    for (task, exit_code, expected) in [("lead", 0, 79), ("lead", 3, 3), ("run", 3, 3)] {
        let stage = Stage::new();
        let words = format!("{task} --key k --ttl 1m --grace 30s -- sh -c");
        let script = format!(
            "[ -e started ] && exit 9; touch started; \
             (while kill -0 $$; do sleep 0.02; done; \"$FENCELOCK\" release --force --key k; \
             exec sleep 1000) & exit {exit_code}"
        );
        let command = stage.tool(words.split(' ').chain([&*script]));
        let output = Tool::start(command).output();
        assert_eq!(output.status.code(), Some(expected), "{task}: {output:?}");
    }
}

#[test]
fn a_signal_while_a_success_is_recorded_hides_no_loss_and_invents_none() {
    for (script, expected) in [("\"$FENCELOCK\" release --force --key k", 79), ("true", 0)] {
        let (stage, runtime) = (Stage::new(), tokio::runtime::Runtime::new().unwrap());
        let proxy = runtime.block_on(Proxy::start(stage.server.port()));
        let gate = Gate::new();
        let of_note = Match::acquire().key("{k}:fencelock:done1");
        let held = proxy.on(of_note).nth(1).action(Action::hold_request(&gate));
        let options = format!("{} --ttl 10h --op-timeout 1m", daily());
        let mut command = stage.run(&options, script);
        command.env("LOCK_URL", proxy.url());
        let tool = Tool::start(command);
        runtime.block_on(held.reach(1));
        tool.signal(Signal::TERM);
        // Lets the signal arrive first. The result must be the same if it does not.
        std::thread::sleep(SECOND / 4);
        gate.open();
        let output = tool.output();
        assert_eq!(output.status.code(), Some(expected), "{output:?}");
        let options = format!("{} --done-code 9", daily());
        assert_eq!(code(stage.run(&options, "true")), 9);
    }
}
