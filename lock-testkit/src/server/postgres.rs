//! A PostgreSQL server.

use std::ffi::OsStr;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::process::{Pid, Signal, getuid, kill_process};

use super::eventually;
use super::process::{Directory, Port, Process, data_folder};
#[cfg(feature = "tls")]
use super::tls::Identity;
use crate::skip::skip;

mod changes;

const ADVICE: &str = "no PostgreSQL: install it (apt-get install postgresql), or set \
                      FENCELOCK_POSTGRES_BIN to the folder of its programs";

/// How many times a start is tried, because the port may be taken.
const STARTS: u32 = 10;

/// Many tests share a server. It need not keep its data if the machine crashes. Releases commit
/// asynchronously, and a restart loses only the last few milliseconds of them.
const SETTINGS: [&str; 6] = [
    "listen_addresses=127.0.0.1",
    "unix_socket_directories=",
    "max_connections=1000",
    "shared_buffers=32MB",
    "fsync=off",
    "wal_writer_delay=5ms",
];

/// The user as which the servers run, because they refuse to run as root.
const USER: &str = "postgres";

/// A PostgreSQL server with its own data, on a free port of 127.0.0.1. Users log in without a
/// password, until they [get one](Self::set_password). Dropping this stops the server and removes
/// its data.
///
/// It needs the server programs: on Debian `apt-get install postgresql`. The folder in
/// `FENCELOCK_POSTGRES_BIN` takes precedence over the newest installed version.
pub struct PostgresServer {
    process: Option<Process>,
    port: Port,
    settings: Vec<String>,
    directory: Directory,
}

impl PostgresServer {
    /// Whether the server programs are installed. If not, marks the test as [skipped](skip()).
    ///
    /// # Panics
    ///
    /// If they are not installed and `CI` is set: CI must not skip tests.
    #[must_use]
    pub fn is_here() -> bool {
        let found = is_installed();
        if !found {
            assert!(std::env::var_os("CI").is_none(), "{ADVICE}");
            skip(format_args!("there is {ADVICE}"));
        }
        found
    }

    /// Starts a server.
    ///
    /// # Panics
    ///
    /// If the server programs are missing or it does not start.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with more settings, such as `default_transaction_isolation=serializable`.
    ///
    /// # Panics
    ///
    /// As [`start`](Self::start).
    #[must_use]
    pub fn start_with(settings: &[&str]) -> Self {
        Self::launched(Directory::new(), settings)
    }

    /// Starts a server that also accepts encrypted connections, with this certificate.
    ///
    /// # Panics
    ///
    /// As [`start`](Self::start).
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn start_with_tls(identity: &Identity) -> Self {
        use std::os::unix::fs::PermissionsExt as _;

        let directory = Directory::new();
        let [_, certificate, key] = identity.write_to(directory.path());
        fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("permissions are set");
        give_to_server_user(&key);
        let [certificate, key] = [("cert", certificate), ("key", key)]
            .map(|(name, file)| format!("ssl_{name}_file={}", file.display()));
        Self::launched(directory, &["ssl=on", &certificate, &key])
    }

    fn launched(directory: Directory, settings: &[&str]) -> Self {
        assert!(is_installed(), "{ADVICE}");
        // Creating a database takes seconds, and copying it does not.
        let (template, data) = (template(), directory.path().join("data"));
        run(Command::new("cp").arg("-a").arg(template).arg(data));
        Self::launched_on(directory, settings)
    }

    /// Starts a server on the folder `data` in `directory`.
    fn launched_on(directory: Directory, settings: &[&str]) -> Self {
        let mut server = Self {
            process: None,
            port: Port::free(),
            settings: SETTINGS
                .iter()
                .chain(settings)
                .map(|it| (*it).to_owned())
                .collect(),
            directory,
        };
        for _ in 0..STARTS {
            if server.launch() {
                return server;
            }
            server.port = Port::free();
        }
        let output = fs::read_to_string(server.directory.path().join("output"));
        panic!(
            "PostgreSQL did not start on any of {STARTS} ports:\n{}",
            output.unwrap_or_default()
        );
    }

    /// The URL of the database `postgres`, for a user with all permissions.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_for(USER, "postgres")
    }

    /// The URL for another user or another database.
    #[must_use]
    pub fn url_for(&self, user: &str, database: &str) -> String {
        format!("postgres://{user}@127.0.0.1:{}/{database}", self.port())
    }

    /// The TCP port on 127.0.0.1.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port.number()
    }

    /// Runs a statement with `psql`, and returns the rows as lines of text.
    ///
    /// # Panics
    ///
    /// If the server rejects it or does not respond.
    pub fn sql(&self, statement: &str) -> String {
        let mut psql = Command::new(program("psql"));
        psql.args(["--no-psqlrc", "--tuples-only", "--no-align", "--quiet"]);
        run(psql.args([
            "--set",
            "ON_ERROR_STOP=1",
            &self.url(),
            "--command",
            statement,
        ]))
    }

    /// Runs a client program of the server's version, such as `pg_dump`, and returns its output.
    ///
    /// # Panics
    ///
    /// If the program is missing or fails.
    pub fn run_client(name: &str, arguments: &[&str]) -> String {
        run(Command::new(program(name)).args(arguments))
    }

    /// Terminates the connections of all clients. They may reconnect immediately.
    ///
    /// # Panics
    ///
    /// If the server does not respond.
    pub fn cut_connections(&self) {
        self.sql(
            "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
             WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()",
        );
    }

    /// Stops the server as in a crash: without waiting for clients. Its port stays reserved for
    /// [`restart`](Self::restart).
    pub fn stop(&mut self) {
        let Some(mut process) = self.process.take() else {
            return;
        };
        let first = pid(process.id());
        let _ = kill_process(first, Signal::QUIT);
        // Paused processes would not exit.
        let _ = kill_process(first, Signal::CONT);
        for pid in processes(process.id()) {
            let _ = kill_process(pid, Signal::CONT);
        }
        eventually("PostgreSQL has ended", || !process.is_running());
    }

    /// [Stops](Self::stop) the server and starts it again on the same port, with what it has
    /// written.
    ///
    /// # Panics
    ///
    /// If it does not start again.
    pub fn restart(&mut self) {
        self.stop();
        for _ in 0..STARTS {
            if self.launch() {
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        panic!("PostgreSQL did not start again on port {}", self.port());
    }

    /// Pauses all processes of the server. Connections stay open, and no request gets a response.
    /// Only on Linux.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Continues a paused server.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let process = self.process.as_ref().expect("the server is not stopped");
        // The first one starts the others, so it is paused before they are listed.
        let _ = kill_process(pid(process.id()), signal);
        for pid in processes(process.id()) {
            let _ = kill_process(pid, signal);
        }
    }

    /// Starts the process. Returns whether the server comes up. It exits if its port is taken.
    fn launch(&mut self) -> bool {
        let mut command = as_server_user(&program("postgres"));
        command.args(["-D", "data", "-p", &self.port().to_string()]);
        for setting in &self.settings {
            command.args(["-c", setting]);
        }
        // If it were killed, its shared memory would stay behind.
        let mut process = Process::start(&command, self.directory.path(), "QUIT")
            .unwrap_or_else(|error| panic!("cannot start sh: {error}"));
        let state = self.directory.path().join("data/postmaster.pid");
        let id = process.id().to_string();
        let is_up = process.wait_until(|| {
            // The file may be left from before a crash. It begins with the process id.
            let state = fs::read_to_string(&state).unwrap_or_default();
            let mut lines = state.lines();
            lines.next() == Some(id.as_str()) && lines.any(|line| line.trim() == "ready")
        });
        self.process = is_up.then_some(process);
        is_up
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Debug for PostgresServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresServer")
            .field("port", &self.port())
            .finish_non_exhaustive()
    }
}

/// The data of a new server. All test processes of this user share it.
fn template() -> PathBuf {
    let initdb = program("initdb");
    let version = run(Command::new(&initdb).arg("--version"));
    let version: String = version
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .collect();
    let name = format!("fencelock-{version}-{}", getuid().as_raw());
    let template = data_folder().join(name);
    if !template.exists() {
        let directory = Directory::new();
        let data = directory.path().join("data");
        fs::create_dir(&data).expect("a directory can be made");
        give_to_server_user(&data);
        let mut initdb = as_server_user(&initdb);
        initdb.args(["--auth=trust", "--no-sync", "--encoding=UTF8", "--locale=C"]);
        run(initdb
            .args(["--wal-segsize=1", "-U", USER, "-D"])
            .arg(&data));
        // The rename is atomic. Another process may have done it first.
        let _ = fs::rename(&data, &template);
    }
    template
}

fn is_installed() -> bool {
    static FOUND: LazyLock<bool> = LazyLock::new(|| {
        let mut version = Command::new(program("initdb"));
        version.arg("--version").output().is_ok()
    });
    *FOUND
}

/// A program of PostgreSQL. Debian keeps those of each version in a folder of their own.
fn program(name: &str) -> PathBuf {
    if let Some(folder) = std::env::var_os("FENCELOCK_POSTGRES_BIN") {
        return Path::new(&folder).join(name);
    }
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let versions = versions.flatten().map(|version| version.path());
    let newest = versions.max_by_key(|version| {
        let number = version.file_name().and_then(OsStr::to_str);
        number.and_then(|number| number.parse::<u32>().ok())
    });
    newest.map_or(name.into(), |newest| newest.join("bin").join(name))
}

/// A command of a server that refuses to run as root.
pub(super) fn as_server_user(program: &Path) -> Command {
    if !getuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    let [user, group] = ["reuid", "regid"].map(|option| format!("--{option}={USER}"));
    command.args([&user, &group, "--init-groups"]).arg(program);
    command
}

fn give_to_server_user(path: &Path) {
    if getuid().is_root() {
        run(Command::new("chown").arg(USER).arg(path));
    }
}

/// Runs a command to its end, and returns what it printed.
fn run(command: &mut Command) -> String {
    let output = command.output();
    let output = output.unwrap_or_else(|error| {
        panic!("cannot run {command:?}: {error}; on Debian: apt-get install postgresql")
    });
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    assert!(
        output.status.success(),
        "{command:?} failed: {}",
        text(&output.stderr)
    );
    text(&output.stdout)
}

/// The child processes of `parent`.
fn processes(parent: u32) -> Vec<Pid> {
    let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
    let children = children.unwrap_or_default();
    let pids = children.split_whitespace().map(str::parse);
    pids.flatten().map(pid).collect()
}

fn pid(id: u32) -> Pid {
    let id = i32::try_from(id).ok().and_then(Pid::from_raw);
    id.expect("a process id")
}
