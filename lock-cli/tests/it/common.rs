//! Runs `fencelock` as a child process, with a Redis server and a directory for each test.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fencelock::Moment;
pub(crate) use lock_testkit::eventually_blocking as eventually;
use lock_testkit::server::RedisServer;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tempfile::TempDir;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// The statement that creates the table of the locks on PostgreSQL.
pub(crate) const TABLE: &str = include_str!("../../../lock-postgres/src/sql/table.sql");

/// A server, and a directory that commands write to.
pub(crate) struct Stage {
    pub(crate) server: RedisServer,
    directory: TempDir,
    /// The store of the commands.
    url: String,
}

impl Stage {
    pub(crate) fn new() -> Self {
        handle_interrupts();
        let server = RedisServer::start();
        let directory = TempDir::with_prefix("fencelock-cli-").unwrap();
        let url = server.url();
        Self {
            server,
            directory,
            url,
        }
    }

    /// A stage with its locks on Redis, and one with its locks in files.
    pub(crate) fn of_each_store() -> Vec<Self> {
        let mut stages = vec![Self::new()];
        if cfg!(feature = "files") {
            let mut stage = Self::new();
            stage.url = format!("file://{}", stage.path("locks").display());
            stages.push(stage);
        }
        stages
    }

    /// Whether `fencelock status` finds the lock `k` free.
    pub(crate) fn is_free(&self) -> bool {
        printed(self.tool(["status", "--key", "k"])) == "free\n"
    }

    /// `fencelock` with these arguments. It runs in the directory, with the server's URL as
    /// `LOCK_URL`.
    pub(crate) fn tool<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_fencelock"));
        command
            .args(arguments)
            .env("LOCK_URL", &self.url)
            .env("FENCELOCK", env!("CARGO_BIN_EXE_fencelock"))
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// `fencelock run --key k` with these options. The command is a shell script.
    pub(crate) fn run(&self, options: &str, script: &str) -> Command {
        let head = ["run", "--key", "k"].into_iter();
        self.tool(
            head.chain(options.split_whitespace())
                .chain(["--", "sh", "-c", script]),
        )
    }

    /// Another program, with the directory and the variables of [`tool`](Self::tool).
    pub(crate) fn program(&self, name: &str) -> Command {
        let (mut command, tool) = (Command::new(name), self.tool([]));
        command
            .envs(tool.get_envs().map(|(name, value)| (name, value.unwrap())))
            .current_dir(&self.directory)
            .stdin(Stdio::null());
        command
    }

    /// Whether this machine can run `script`, which may need root or a program. If it cannot, the
    /// test is marked as skipped.
    pub(crate) fn can_run(&self, script: &str, needs: &str) -> bool {
        let output = self.program("sh").args(["-c", script]).output();
        let has_run = output.unwrap().status.success();
        if !has_run {
            lock_testkit::skip(format_args!("it needs {needs}"));
        }
        has_run
    }

    /// Lets steps of other users write to the directory.
    pub(crate) fn open_to_all_users(&self) {
        fs::set_permissions(&self.directory, fs::Permissions::from_mode(0o777)).unwrap();
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Waits until a command has written a line to the file `name`, and returns the text.
    pub(crate) fn read(&self, name: &str) -> String {
        let path = self.path(name);
        eventually(&format!("{name} is written"), || {
            fs::read_to_string(&path).is_ok_and(|text| text.ends_with('\n'))
        });
        fs::read_to_string(path).unwrap().trim_end().to_owned()
    }

    /// The ID of a process that a command wrote to the file `name`.
    pub(crate) fn pid(&self, name: &str) -> Pid {
        Pid::from_raw(self.read(name).parse().unwrap()).unwrap()
    }

    /// How many connections wait for the lock.
    pub(crate) fn waiters(&self) -> i64 {
        let channel = "{k}:fencelock:wake";
        self.server.cli(&["PUBSUB", "NUMSUB", channel]).array()[1].integer()
    }

    pub(crate) fn is_held(&self) -> bool {
        self.server.cli(&["EXISTS", "k"]).integer() == 1
    }
}

/// A running `fencelock`. Dropping it kills it, and then its enforcer ends the command.
pub(crate) struct Tool(Option<Child>);

impl Tool {
    pub(crate) fn start(mut command: Command) -> Self {
        Self::spawn(&mut command)
    }

    fn spawn(command: &mut Command) -> Self {
        Self(Some(command.spawn().unwrap()))
    }

    /// The child process that is not the command.
    pub(crate) fn enforcer(&self, command: Pid) -> Option<Pid> {
        let children = format!("/proc/{0}/task/{0}/children", self.pid().as_raw_nonzero());
        let children = fs::read_to_string(children).unwrap_or_default();
        let mut others = children
            .split_whitespace()
            .filter_map(|pid| Pid::from_raw(pid.parse().ok()?));
        others.find(|pid| *pid != command)
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(self.0.as_ref().unwrap())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    pub(crate) fn output(mut self) -> Output {
        self.0.take().unwrap().wait_with_output().unwrap()
    }

    /// The exit code.
    pub(crate) fn code(self) -> i32 {
        exit_code(&self.output())
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Makes child processes receive SIGINT. Shells start background jobs with SIGINT ignored, and
/// children inherit that unless this process handles the signal.
fn handle_interrupts() {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.map_or(0, |mask| u64::from_str_radix(mask.trim(), 16).unwrap());
    if ignored & 0b10 != 0 {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        let _entered = runtime.enter();
        drop(tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt()).unwrap());
    }
}

fn exit_code(output: &Output) -> i32 {
    let code = output.status.code();
    code.unwrap_or_else(|| panic!("{output:?}"))
}

/// Runs `fencelock` to its end. If the store answers too late, as on a busy machine, no command has
/// run under the lock, and `fencelock` is run again.
pub(crate) fn output(mut command: Command) -> Output {
    let mut run = || {
        let start = Moment::now();
        let output = Tool::spawn(&mut command).output();
        let is_late = output.status.code() == Some(69) && start.elapsed() >= SECOND;
        (output, is_late)
    };
    for _ in 0..4 {
        let (output, is_late) = run();
        if !is_late {
            return output;
        }
    }
    run().0
}

/// Runs `fencelock` to its end and returns the exit code.
pub(crate) fn code(command: Command) -> i32 {
    exit_code(&output(command))
}

/// Runs `fencelock` to its end, which must be a success, and returns what it printed.
pub(crate) fn printed(command: Command) -> String {
    let output = output(command);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs `fencelock` to its end, and returns the exit code and standard error.
pub(crate) fn told(command: Command) -> (i32, String) {
    let output = output(command);
    (
        exit_code(&output),
        String::from_utf8(output.stderr).unwrap(),
    )
}

/// The options of a daily job, in a time zone where it is about noon. So no test sees a midnight.
pub(crate) fn daily() -> String {
    let hour = i32::try_from(now() / 3_600_000 % 24).unwrap();
    format!("--once-per day --time-zone NOON{:+}", hour - 12)
}

/// Asserts that the `fencelock` inside `tool` does not wait for the lock `key`, which is around it,
/// and that it does not create the file `ran`.
pub(crate) fn assert_refused_inside(stage: &Stage, tool: Tool, key: &str) {
    let output = tool.output();
    assert_eq!(output.status.code(), Some(75), "{output:?}");
    let said = String::from_utf8(output.stderr).unwrap();
    let reason = format!("already holds the lock \"{key}\"");
    assert!(said.contains(&reason), "{said}");
    assert!(!stage.path("ran").exists());
}

/// Whether a process is stopped, as by SIGSTOP.
pub(crate) fn is_stopped(process: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", process.as_raw_nonzero()));
    stat.unwrap().rsplit(')').next().unwrap().starts_with(" T")
}

/// Whether a process exists and is not a zombie.
pub(crate) fn is_alive(pid: Pid) -> bool {
    let stat = Path::new("/proc")
        .join(pid.as_raw_nonzero().to_string())
        .join("stat");
    match fs::read_to_string(stat) {
        Ok(stat) => !stat
            .rsplit(')')
            .next()
            .is_some_and(|rest| rest.starts_with(" Z")),
        Err(_) => !Path::new("/proc/self").exists() && test_kill_process(pid).is_ok(),
    }
}

/// Milliseconds since 1970, as `date +%s%3N` prints them.
pub(crate) fn now() -> u128 {
    #[allow(
        clippy::disallowed_methods,
        reason = "compared with what a shell script wrote"
    )]
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap().as_millis()
}

/// Under nohup, children inherit that SIGHUP is ignored. They do not inherit a handler.
pub(crate) fn let_children_get_sighup() {
    use tokio::signal::unix::{SignalKind, signal};
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build();
    runtime
        .unwrap()
        .block_on(async { drop(signal(SignalKind::hangup()).unwrap()) });
}
