//! Gives a test of the example `service` its own process, with its own variables and signals.

use std::process::Command;

/// Is set in the process that a test has started to run itself.
const CHILD: &str = "FENCELOCK_SERVICE_CHILD";

/// Runs the calling test in a process of its own, with a free port as its `ADDRESS`. Returns
/// `false` in that process.
pub(crate) fn has_run_in_a_child() -> bool {
    if std::env::var_os(CHILD).is_some() {
        return false;
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .envs([(CHILD, "1"), ("ADDRESS", "127.0.0.1:0")])
        .output();
    let output = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(output.contains("test result: ok. 1 passed"), "{output}");
    true
}
