//! The parts of a nemesis run: child processes, and the register that refuses old tokens.

use std::fs;
use std::io::{self, BufRead, BufReader};
use std::process::Command;
use std::time::Duration;

use lock_core::FencingToken;
use lock_testkit::nemesis::{Processes, Register, Writer};
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(30);

/// Processes that run this shell script, each with `$place` and `$generation`.
fn processes(count: usize, shell: &'static str) -> Processes {
    Processes::start(count, move |place, generation| {
        let mut command = Command::new("sh");
        command.args(["-c", shell]);
        command.env("place", place.to_string());
        command.env("generation", generation.to_string());
        command
    })
    .unwrap()
}

/// Ends when it is told to, and prints its place and generation.
const GOOD: &str = "cat >/dev/null; echo $place.$generation";

#[tokio::test]
async fn processes_end_when_told_and_killed_ones_are_replaced() {
    let mut three = processes(3, GOOD);
    three.kill(1);
    three.restart(1).unwrap();
    three.kill(1);
    assert!(!three.are_running());
    three.restart(1).unwrap();
    three.stop(2);
    assert!(three.are_running());
    three.resume(2);
    assert_eq!(three.count(), 5);
    let outputs = three.end(PATIENCE).await.unwrap();
    assert_eq!(outputs, ["0.0\n", "1.2\n", "2.0\n"]);
}

#[tokio::test]
async fn a_process_that_fails_is_named() {
    let failures = processes(2, "cat >/dev/null; exit $place")
        .end(PATIENCE)
        .await;
    let failures = failures.unwrap_err();
    assert_eq!(failures.len(), 1);
    assert!(
        failures[0].starts_with("process 1.0 exited unexpectedly"),
        "{failures:?}"
    );
}

#[tokio::test]
async fn a_process_that_ends_too_early_is_named_even_with_code_zero() {
    let (reader, writer) = io::pipe().unwrap();
    let mut two = Processes::start(2, move |place, _| {
        let mut command = Command::new("sh");
        let shell = ["cat >/dev/null", "echo $$ >&2"][place];
        command.args(["-c", shell]);
        command.stderr(writer.try_clone().unwrap());
        command
    })
    .unwrap();
    let mut pid = String::new();
    BufReader::new(reader).read_line(&mut pid).unwrap();
    let stat = format!("/proc/{}/stat", pid.trim());
    // A zombie: the process has exited, and its parent has not waited for it yet.
    while !fs::read_to_string(&stat).unwrap().contains(") Z ") {
        sleep(Duration::from_millis(1)).await;
    }
    two.kill(1);
    two.restart(1).unwrap();
    let failures = two.end(PATIENCE).await.unwrap_err();
    assert!(failures[0].starts_with("process 1.0 "), "{failures:?}");
    assert!(failures[0].contains("exit status: 0"), "{failures:?}");
}

#[tokio::test]
async fn a_stopped_process_does_not_exit() {
    let mut one = processes(1, GOOD);
    one.stop(0);
    let failures = one.end(Duration::from_millis(50)).await.unwrap_err();
    assert!(failures[0].contains("did not exit"), "{failures:?}");
}

#[tokio::test]
async fn a_register_refuses_old_tokens_of_each_key_and_keeps_all_writes() {
    let register = Register::start().await;
    let (mut one, mut other) = (
        Writer::new(register.address()),
        Writer::new(register.address()),
    );
    let token = FencingToken::new;
    assert!(one.write("k", "one", token(7)).await.unwrap());
    assert!(other.write("k", "other", token(9)).await.unwrap());
    assert!(!one.write("k", "one", token(8)).await.unwrap());
    assert!(one.write("another", "one", token(8)).await.unwrap());
    assert!(other.write("k", "other", token(9)).await.unwrap());
    let writes = register.writes();
    let decided: Vec<_> = writes
        .iter()
        .map(|write| (&*write.who, write.token, write.admitted))
        .collect();
    assert_eq!(
        decided,
        [
            ("one", 7, true),
            ("other", 9, true),
            ("one", 8, false),
            ("one", 8, true),
            ("other", 9, true)
        ]
    );
    assert!(writes.is_sorted_by_key(|write| write.at));
}

#[tokio::test]
async fn a_write_that_is_dropped_half_way_leaves_no_answer_for_the_next() {
    let register = Register::start().await;
    let mut writer = Writer::new(register.address());
    let token = FencingToken::new;
    assert!(writer.write("k", "me", token(1000)).await.unwrap());
    for round in 1..200 {
        // These writes are refused, and the next one is admitted.
        let dropped = writer.write("k", "me", token(1));
        let _ = timeout(Duration::from_micros(round), dropped).await;
        assert!(writer.write("k", "me", token(1000 + round)).await.unwrap());
    }
}
