//! Compiler messages for each misuse. After a change, run
//! `TRYBUILD=overwrite cargo test -p lock-macros --test full`, and review the changed files.

use std::env;
use std::process::Command;

/// The version that wrote the files with the compiler's own messages. Other versions have other
/// messages.
const COMPILER: &str = "rustc 1.100.";

#[test]
fn each_misuse_has_a_message_with_advice() {
    let cases = trybuild::TestCases::new();
    for own in ["functions", "key", "options"] {
        cases.compile_fail(format!("tests/misuse/{own}.rs"));
    }
    let compiler = env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let version = Command::new(compiler).arg("--version").output().unwrap();
    let version = String::from_utf8(version.stdout).unwrap();
    if version.starts_with(COMPILER) || env::var_os("CI").is_some() {
        for compiler in ["names", "providers", "stores", "types"] {
            cases.compile_fail(format!("tests/misuse/{compiler}.rs"));
        }
    } else {
        eprintln!("SKIPPED: messages of {COMPILER}: this is {version}");
    }
}
