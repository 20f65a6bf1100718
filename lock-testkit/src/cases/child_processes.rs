//! Child processes of a case. Each one is this test program, told to run the same test again. The
//! test then finds out that it runs in a child process, and does the child's part.

use std::cell::Cell;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use lock_core::Moment;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::cases::scaled;
use crate::fixture::Fixture;
use crate::gap::Gap;

/// Tells a child process the directory for the files of its case.
const DIRECTORY: &str = "FENCELOCK_CASE_DIRECTORY";
/// Tells a child process its number.
const NUMBER: &str = "FENCELOCK_CASE_NUMBER";

/// Tells a child process to run the whole case.
const RUNS_WHOLE_CASE: &str = "FENCELOCK_CASE_ALONE";

/// How long child processes may take to exit.
fn exit_timeout() -> Duration {
    Duration::from_secs(scaled(100, 1700))
}

thread_local! {
    /// The test that this thread runs, as the test program names it.
    static CURRENT_TEST: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Sets the test that this thread runs. `test` is its path, which begins with the name of the
/// crate.
pub(crate) fn set_current_test(test: &'static str) {
    CURRENT_TEST.set(test.split_once("::").map(|(_, test)| test));
}

/// Runs this thread's test again in a process of its own, so that no other test uses that process's
/// memory.
///
/// Returns `false` if this is already that process, or if no test is set. The caller then does the
/// work itself.
pub(crate) async fn run_in_own_process() -> bool {
    let Some(test) = CURRENT_TEST.get() else {
        return false;
    };
    if env::var_os(RUNS_WHOLE_CASE).is_some() {
        return false;
    }
    let mut command = test_command(test);
    command.env(RUNS_WHOLE_CASE, "").stdout(Stdio::null());
    let done = Handle::current().spawn_blocking(move || command.output());
    let done = done.await.expect("the task did not panic");
    let done = done.expect("a process can be started");
    let stderr = String::from_utf8_lossy(&done.stderr);
    assert!(
        done.status.success(),
        "the test failed in its own process: {}\n{stderr}",
        done.status
    );
    true
}

/// A command that runs one test of this program.
fn test_command(test: &str) -> Command {
    let program = env::current_exe().expect("this program has a name");
    let mut command = Command::new(program);
    command
        .args(["--exact", test, "--nocapture"])
        .stdin(Stdio::null());
    command
}

/// What a child process knows about its case.
pub(crate) struct ChildContext {
    pub(crate) directory: PathBuf,
    pub(crate) number: usize,
}

impl ChildContext {
    /// Returns `None` in the process that started the case.
    pub(crate) fn from_env() -> Option<Self> {
        let number = env::var(NUMBER).ok()?;
        Some(Self {
            directory: env::var_os(DIRECTORY)?.into(),
            number: number.parse().expect("a number"),
        })
    }

    /// The address of the store.
    pub(crate) fn address(&self) -> String {
        let address = fs::read_to_string(address_file(&self.directory));
        address.expect("the address was written to a file")
    }
}

/// The child processes of a case, and a directory for the files that they share. Dropping this
/// kills the processes that still run.
pub(crate) struct ChildProcesses {
    children: Vec<Child>,
    directory: TempDir,
}

impl ChildProcesses {
    /// Starts `count` processes that use the fixture's store. Call this before the first await
    /// point of the case.
    pub(crate) fn start<F: Fixture>(fixture: &F, count: usize) -> Self {
        Self::start_with(fixture, count, &[])
    }

    /// The same, with more environment variables.
    pub(crate) fn start_with<F: Fixture>(
        fixture: &F,
        count: usize,
        variables: &[(&str, &str)],
    ) -> Self {
        let address = fixture.address();
        let address = address.unwrap_or_else(|| panic!("{}", Gap::Processes.advice()));
        let test = CURRENT_TEST
            .get()
            .expect("cases with several processes run only through `backend_tests!`");
        let directory = TempDir::with_prefix("fencelock-case-").expect("a directory can be made");
        fs::write(address_file(directory.path()), address).expect("a file can be written");
        let start = |number: usize| {
            let stderr =
                File::create(stderr_file(directory.path(), number)).expect("a file can be written");
            let mut command = test_command(test);
            command
                .envs(variables.iter().copied())
                .env(DIRECTORY, directory.path())
                .env(NUMBER, number.to_string())
                .stdout(Stdio::null())
                .stderr(stderr);
            command.spawn().expect("a process can be started")
        };
        Self {
            children: (0..count).map(start).collect(),
            directory,
        }
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Kills the first process, and waits until all have exited. The others exit by themselves,
    /// with any status.
    pub(crate) async fn kill(&mut self) {
        self.children[0].kill().expect("the process can be killed");
        let start = Moment::now();
        while let Some(child) = self.children.last_mut() {
            if child
                .try_wait()
                .expect("it is a child of this process")
                .is_some()
            {
                self.children.pop();
            } else {
                assert!(
                    start.elapsed() < exit_timeout(),
                    "a child process did not exit"
                );
                sleep(Duration::from_millis(5)).await;
            }
        }
    }

    /// Stops the first process until it is [resumed](Self::resume). Returns `false` if this system
    /// cannot.
    pub(crate) fn stop(&self) -> bool {
        signal(&self.children[0], true)
    }

    pub(crate) fn resume(&self) {
        signal(&self.children[0], false);
    }

    /// Waits until all processes have exited. Panics with the error output of a process that
    /// failed.
    pub(crate) async fn end(&mut self) {
        let start = Moment::now();
        while let Some(child) = self.children.last_mut() {
            match child.try_wait().expect("it is a child of this process") {
                Some(status) => {
                    self.children.pop();
                    let stderr = stderr_file(self.directory.path(), self.children.len());
                    assert!(
                        status.success(),
                        "a child process of the case failed: {status}\n{}",
                        fs::read_to_string(stderr).unwrap_or_default()
                    );
                }
                None => {
                    assert!(
                        start.elapsed() < exit_timeout(),
                        "a child process did not exit"
                    );
                    sleep(Duration::from_millis(5)).await;
                }
            }
        }
    }
}

impl Drop for ChildProcesses {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn address_file(directory: &Path) -> PathBuf {
    directory.join("address")
}

/// The file for the error output of the process with this number.
fn stderr_file(directory: &Path, number: usize) -> PathBuf {
    directory.join(format!("stderr-{number}"))
}

#[cfg(unix)]
fn signal(child: &Child, stop: bool) -> bool {
    use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
    let signal = if stop { Signal::STOP } else { Signal::CONT };
    let child = Pid::from_child(child);
    kill_process(child, signal).expect("it is a child of this process");
    if stop {
        // On a busy machine, its threads may run for a while after the signal.
        let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(child), stopped).expect("it is a child of this process");
    }
    true
}

#[cfg(not(unix))]
fn signal(_: &Child, _: bool) -> bool {
    false
}
