//! The programs of both versions, and their processes.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use lock_testkit::eventually_blocking;
use serde_json::Value;

/// The time limit for output that needs no timer of the program. Machines are busy.
const SOON: Duration = Duration::from_secs(60);

/// The folder with the programs, or the error output of the build.
static PROGRAMS: LazyLock<Result<PathBuf, String>> = LazyLock::new(|| {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/upgrade-programs");
    let output = Command::new(script).output().unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap().trim_end().into())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
});

#[derive(Clone, Copy, Debug)]
pub(super) enum Version {
    Release,
    Today,
}

/// Each version in each of two roles.
pub(super) const BOTH_ORDERS: [(Version, Version); 2] = [
    (Version::Release, Version::Today),
    (Version::Today, Version::Release),
];

impl Version {
    /// One of this version's programs, for the store at `url`. Spaces separate the arguments.
    pub(super) fn program(self, name: &str, url: &str, arguments: &str) -> Command {
        let programs = PROGRAMS
            .as_ref()
            .unwrap_or_else(|errors| panic!("cannot build the programs:\n{errors}"));
        let folder = match self {
            Self::Release => "release",
            Self::Today => "today",
        };
        let mut command = Command::new(programs.join(folder).join(name));
        command.args(arguments.split_whitespace());
        command.env_clear().env("LOCK_URL", url);
        command.env("PATH", std::env::var_os("PATH").unwrap());
        command
    }

    /// Runs `fencelock` successfully, and returns its output.
    pub(super) fn output(self, url: &str, arguments: &str) -> String {
        let output = self.program("fencelock", url, arguments).output().unwrap();
        assert!(output.status.success(), "{self:?} {arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub(super) fn json(self, url: &str, arguments: &str) -> Value {
        let output = self.output(url, &format!("{arguments} --json"));
        output.parse().expect(&output)
    }

    /// `fencelock run` for the shell command `script`, with time limits that no test reaches.
    pub(super) fn run(self, url: &str, options: &str, script: &str) -> Command {
        let arguments = format!("run --ttl 10m --op-timeout 1m {options} -- sh -c");
        let mut command = self.program("fencelock", url, &arguments);
        command.arg(script);
        command
    }

    /// Starts `fencelock run`. It prints its fencing token, and holds the lock until
    /// [`Process::finish`].
    pub(super) fn hold(self, url: &str, options: &str) -> Process {
        Process::start(self.run(url, options, "echo $FENCELOCK_TOKEN; cat"))
    }

    pub(super) fn assert_busy(self, url: &str, options: &str) {
        let mut command = self.run(url, &format!("{options} --try"), "true");
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(75), "{self:?}: {output:?}");
    }

    /// Starts `waiter` for the lock `k`, which must be busy, and returns when it sleeps.
    pub(super) fn wait(self, url: &str, mode: &str) -> Process {
        let waiter = Process::start(self.program("waiter", url, mode));
        assert_eq!(waiter.next_line(), "waiting", "{self:?}");
        waiter
    }
}

/// A running program, which is killed on drop.
pub(super) struct Process {
    child: Child,
    lines: Receiver<String>,
    description: String,
}

impl Process {
    pub(super) fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        let arguments: Vec<_> = command.get_args().collect();
        Self {
            child,
            lines,
            description: format!("{:?} {arguments:?}", command.get_program()),
        }
    }

    fn next_line(&self) -> String {
        let line = self.lines.recv_timeout(SOON);
        line.unwrap_or_else(|error| panic!("no output from {}: {error}", self.description))
    }

    /// Waits until the process has the lock, and returns its fencing token.
    pub(super) fn token(&self) -> u64 {
        let line = self.next_line();
        line.parse().expect(&line)
    }

    /// Sends the signal with this name, such as `STOP`.
    pub(super) fn signal(&self, name: &str) {
        let kill = format!("kill -s {name} {}", self.child.id());
        let status = Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(status.success(), "{kill}: {status}");
    }

    pub(super) fn has_exited(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Closes standard input, so that a holder releases its lock, and waits for a successful exit.
    pub(super) fn finish(mut self) {
        drop(self.child.stdin.take());
        let what = format!("{} exits", self.description);
        eventually_blocking(&what, || self.has_exited());
        let status = self.child.wait().unwrap();
        assert!(status.success(), "{}: {status}", self.description);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
