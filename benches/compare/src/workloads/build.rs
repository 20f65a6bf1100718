//! The cost of a release build of a small program: CPU time and size. It needs Linux.
//!
//! Cargo calls this program as its wrapper of rustc, which logs the CPU time of each crate.

use std::env;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use crate::arguments::Arguments;
use crate::measure::ended_children_cpu;
use crate::rotation::{Environment, Outcome, Run, Sample, rotate_cold};
use crate::verdict::MIN_TURNS;

/// The variable with the path of the log. If it is set, this program is the wrapper.
pub(crate) const LOG: &str = "FENCELOCK_COMPARE_BUILD_LOG";

/// It includes build scripts, and the C compiler that they call.
pub(crate) const ALL_CPU: &str = "CPU of all crates, s";
pub(crate) const OWN_CPU: &str = "CPU of its own crates, s";
pub(crate) const SIZE: &str = "stripped program, MB";

/// A library's generic code and futures are compiled in the program that uses them.
const PROGRAM_CPU: &str = "CPU of the program, s";

const PACKAGE: &str = "first";

/// The first program of fencelock's README, on rslock.
const ON_RSLOCK: &str = r#"
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locks = rslock::LockManager::new(vec!["redis://127.0.0.1:6379"]);
    let ttl = std::time::Duration::from_secs(30);
    locks.using(b"invoice:7", ttl, async || println!("charging the card")).await?;
    Ok(())
}
"#;

struct Program {
    name: &'static str,
    /// The line of the library in the manifest.
    dependency: String,
    source: String,
    /// Whether the package with this name is a part of the library.
    owns: fn(&str) -> bool,
}

pub(crate) fn run(environment: &Environment, arguments: &Arguments) -> Outcome {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let clone = arguments.source.clone();
    let clone = clone.unwrap_or_else(|| package.join("../.."));
    let clone = clone.canonicalize().expect("a clone of fencelock");
    let readme = fs::read_to_string(clone.join("README.md")).expect("a README");
    let programs = [
        Program {
            name: "rslock",
            dependency: r#"rslock = { version = "0.10", features = ["tokio-comp"] }"#.to_owned(),
            source: ON_RSLOCK.to_owned(),
            owns: |name| name == "rslock",
        },
        Program {
            name: "fencelock (redis)",
            dependency: format!(r#"fencelock = {{ path = {clone:?}, features = ["redis"] }}"#),
            source: first_program(&readme).expect("a program").to_owned(),
            owns: |name| name == "fencelock" || name.starts_with("lock-"),
        },
    ];
    let (opt_level, turns) = if arguments.quick {
        (0, 1)
    } else {
        (3, arguments.repetitions(MIN_TURNS))
    };
    let runs = programs
        .into_iter()
        .filter(|program| environment.admits(program.name))
        .map(|program| Run::new(program.name.to_owned(), move || program.build(opt_level)));
    let title = "A release build of a small program on Redis";
    rotate_cold(title, runs.collect(), turns)
}

/// The first block of Rust in a page of Markdown.
fn first_program(page: &str) -> Option<&str> {
    let (_, block) = page.split_once("```rust")?;
    let (_attributes, code) = block.split_once('\n')?;
    Some(code.split_once("```")?.0)
}

impl Program {
    /// Builds the program and all of its dependencies in a new folder.
    fn build(&self, opt_level: u8) -> Sample {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let folder = folder.path();
        self.write_package(folder, opt_level);
        let log = folder.join("log");
        let cargo = |arguments: &[&str]| {
            let status = Command::new("cargo")
                .args(arguments)
                .arg("--quiet")
                .current_dir(folder)
                .env("CARGO_TARGET_DIR", folder.join("target"))
                .env("CARGO_INCREMENTAL", "0")
                .env("RUSTC_WRAPPER", env::current_exe().expect("a path"))
                .env_remove("RUSTC_WORKSPACE_WRAPPER")
                .env(LOG, &log)
                .status()
                .expect("cargo starts");
            assert!(status.success(), "cargo {arguments:?} failed: {status}");
        };
        // Resolving and unpacking the dependencies does not count.
        cargo(&["fetch"]);
        let before = ended_children_cpu();
        cargo(&["build", "--release", "--frozen"]);
        let all = ended_children_cpu() - before;

        let log = fs::read_to_string(log).expect("the log of the wrapper");
        let cpu_of = |is_wanted: fn(&str) -> bool| {
            let calls = log.lines().filter_map(|line| line.split_once(' '));
            let calls = calls.filter(|(package, _)| is_wanted(package));
            calls
                .map(|(_, seconds)| seconds.parse::<f64>().expect("a number"))
                .sum::<f64>()
        };
        let program = fs::metadata(folder.join("target/release").join(PACKAGE));
        let mut sample = Sample::new();
        sample.set(ALL_CPU, all.as_secs_f64());
        sample.set(OWN_CPU, cpu_of(self.owns));
        sample.set(PROGRAM_CPU, cpu_of(|package| package == PACKAGE));
        sample.set(SIZE, program.expect("a program").len() as f64 / 1e6);
        sample
    }

    fn write_package(&self, folder: &Path, opt_level: u8) {
        let dependency = &self.dependency;
        let manifest = format!(
            r#"[workspace]

            [package]
            name = "{PACKAGE}"
            edition = "2024"

            [dependencies]
            {dependency}
            tokio = {{ version = "1", features = ["macros", "rt-multi-thread"] }}

            [profile.release]
            opt-level = {opt_level}
            strip = true
            "#
        );
        fs::create_dir(folder.join("src")).expect("a folder");
        for (path, text) in [
            ("Cargo.toml", manifest.as_str()),
            // Both programs get the versions of the dependencies that the other workloads have.
            ("Cargo.lock", include_str!("../../Cargo.lock")),
            ("src/main.rs", self.source.as_str()),
        ] {
            fs::write(folder.join(path), text).expect("a file");
        }
    }
}

/// Runs the compiler, and appends a line with the package and the CPU seconds to the log.
pub(crate) fn wrap_rustc(log: &Path, command: &[String]) -> ExitCode {
    let (rustc, arguments) = command.split_first().expect("the path of rustc");
    let status = Command::new(rustc).args(arguments).status();
    if !status.expect("rustc starts").success() {
        return ExitCode::FAILURE;
    }
    // Cargo also asks rustc for its version, outside of any package.
    if let Ok(package) = env::var("CARGO_PKG_NAME") {
        // One write, so that the lines of concurrent compilers do not mix.
        let line = format!("{package} {}\n", ended_children_cpu().as_secs_f64());
        let log = OpenOptions::new().create(true).append(true).open(log);
        let written = log.expect("a log").write_all(line.as_bytes());
        written.expect("a line in the log");
    }
    ExitCode::SUCCESS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_block_of_the_readme_is_a_program_on_redis() {
        let program = first_program(include_str!("../../../../README.md")).unwrap();
        assert!(program.contains("async fn main()"), "{program}");
        assert!(program.contains("redis://"), "{program}");
    }
}
