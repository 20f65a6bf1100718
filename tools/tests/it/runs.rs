//! Runs the nemesis.

use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::output::Output;

pub(crate) const ALL_KINDS: [&str; 8] = [
    "exclusive locks",
    "read locks",
    "semaphores",
    "sets",
    "elections",
    "keep_for",
    "renew_for",
    "hand-overs",
];

pub(crate) fn nemesis(arguments: &str, urls: &[String]) -> Output {
    Output::of(command(arguments, urls))
}

/// A `--seed` in `arguments` overrides that of the test.
pub(crate) fn command(arguments: &str, urls: &[String]) -> Command {
    let arguments = format!("--seed {} {arguments}", lock_testkit::seed());
    crate::output::command(env!("CARGO_BIN_EXE_nemesis"), &arguments, urls)
}

pub(crate) fn run_soundly(arguments: &str, urls: &[String], kinds: &[&str]) -> Output {
    assert_sound(command(arguments, urls), kinds)
}

/// Runs the nemesis for 7 s or for `FENCELOCK_NEMESIS_SECONDS`, and
/// asserts that the processes were served on all `kinds`.
pub(crate) fn assert_sound(mut command: Command, kinds: &[&str]) -> Output {
    let seconds = std::env::var("FENCELOCK_NEMESIS_SECONDS").unwrap_or_else(|_| "7".to_owned());
    command.args(["--seconds", &seconds]);
    let is_local = command
        .get_args()
        .any(|it| it.as_encoded_bytes().starts_with(b"file:"));
    let output = run_in_turn(command);
    output.assert(0, "\nSOUND\n");
    let served = output.after("\nserved: ").split(", ");
    let served: Vec<_> = served.map(|it| it.rsplit_once(' ').unwrap().0).collect();
    assert_eq!(served, kinds, "{output}");
    let faults: &[&str] = if is_local {
        &["process"]
    } else {
        &[
            "process silenced",
            "late copy",
            "slow phase",
            "capacity phase",
        ]
    };
    for fault in faults {
        assert!(output.after("\nfaults: ").contains(fault), "{output}");
    }
    output
}

/// Too many runs at once starve each other of CPU, and then find no progress.
pub(crate) fn run_in_turn(command: Command) -> Output {
    static TURNS: [Mutex<()>; 3] = [const { Mutex::new(()) }; 3];
    static STARTED: AtomicUsize = AtomicUsize::new(0);
    let _turn = TURNS[STARTED.fetch_add(1, Ordering::Relaxed) % 3].lock();
    Output::of(command)
}
