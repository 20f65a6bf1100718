//! Child processes that end with the test process, their directories, and free ports.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};

use tempfile::TempDir;
use tokio::net::TcpSocket;

/// A shell script that ends the server and removes its directory when the test process is gone.
///
/// It reads the server's process id from its standard input, which ends with the test process. The
/// line "over" makes it exit without that. It ignores signals, because a terminal sends them to the
/// whole process group. Its arguments are the directory and the signal for the server.
///
/// A paused server and its child processes continue, because most signals wait until then. While
/// they end, they may write into the directory.
const WATCHDOG: &str = r#"
trap '' INT TERM HUP
while read -r line; do
    [ "$line" = over ] && exit
    pid=$line
done
if [ "$pid" ]; then
    children=$(cat "/proc/$pid/task/$pid/children")
    kill -s "$2" "$pid"
    kill -s CONT "$pid" $children
fi
tries=0
until rm -rf "$1" || [ $((tries += 1)) = 100 ]; do sleep 0.1; done"#;

/// A shell script that starts the server.
///
/// Its output is the input of the watchdog. It writes its process id there before it becomes the
/// server. So the test process can never be killed at a moment when nothing watches the server.
const LAUNCH: &str = r#"echo $$ && exec "$@" >output 2>&1"#;

/// A server process that is killed on drop, and also stops if the test process is killed.
///
/// With [`Directory`] and [`Port`], it is the base for the test server of any store:
///
/// ```
/// use std::net::TcpStream;
/// use std::process::Command;
///
/// use lock_testkit::server::{Directory, Port, Process};
///
/// # if !lock_testkit::server::Program::Redis.is_here() { return Ok(()); }
/// let (directory, port) = (Directory::new(), Port::free());
/// let mut command = Command::new("redis-server");
/// command.args(["--bind", "127.0.0.1", "--port", &port.number().to_string()]);
/// let mut server = Process::start(&command, directory.path(), "KILL")?;
/// let is_up = || TcpStream::connect(("127.0.0.1", port.number())).is_ok();
/// assert!(server.wait_until(is_up), "{}", server.output());
/// drop(server);
/// assert!(!is_up());
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug)]
pub struct Process {
    child: Child,
    watchdog: Watchdog,
    directory: PathBuf,
}

#[derive(Debug)]
struct Watchdog {
    shell: Child,
    input: ChildStdin,
}

impl Process {
    /// Starts the program of `command`, with its arguments and variables, in `directory`. Its
    /// output goes to the file `output` there. If there is no such program, the process exits
    /// immediately, and the output says so.
    ///
    /// **Warning:** If the test process exits first, `directory` is removed with all that it
    /// contains. The process then gets the signal `end`, such as `KILL`.
    ///
    /// # Errors
    ///
    /// If `sh` cannot be started in `directory`.
    pub fn start(command: &Command, directory: &Path, end: &str) -> io::Result<Self> {
        let mut watchdog = Watchdog::start(directory, end)?;
        let mut shell = Command::new("sh");
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => shell.env(name, value),
                None => shell.env_remove(name),
            };
        }
        let child = shell
            .args(["-c", LAUNCH, "sh"])
            .arg(command.get_program())
            .args(command.get_args())
            .stdin(Stdio::null())
            .stdout(watchdog.input.as_fd().try_clone_to_owned()?)
            .stderr(Stdio::null())
            .current_dir(directory)
            .spawn();
        match child {
            Ok(child) => Ok(Self {
                child,
                watchdog,
                directory: directory.to_owned(),
            }),
            Err(error) => {
                watchdog.stop();
                Err(error)
            }
        }
    }

    /// The process id, for signals.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Freezes the process, or lets it continue. To restart it, drop it and start another one.
    ///
    /// # Panics
    ///
    /// If the signal cannot be sent.
    pub fn set_paused(&self, is_paused: bool) {
        use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
        let pid = Pid::from_child(&self.child);
        kill_process(
            pid,
            if is_paused {
                Signal::STOP
            } else {
                Signal::CONT
            },
        )
        .expect("a child");
        if is_paused {
            // Its threads may run for a while after the signal.
            let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(pid), stopped).expect("a child");
        }
    }

    /// Whether the process has not exited.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Polls `is_ready` until it returns true. Returns false if the process exits first.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    pub fn wait_until(&mut self, mut is_ready: impl FnMut() -> bool) -> bool {
        super::eventually("the server is ready", || !self.is_running() || is_ready());
        self.is_running()
    }

    /// What the process has printed so far.
    #[must_use]
    pub fn output(&self) -> String {
        let output = std::fs::read(self.directory.join("output"));
        String::from_utf8_lossy(&output.unwrap_or_default()).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This fails only if the process has already exited. Its id stays reserved until `wait`.
        // The watchdog is stopped before that, so it never kills another process.
        let _ = self.child.kill();
        self.watchdog.stop();
        let _ = self.child.wait();
    }
}

impl Watchdog {
    fn start(directory: &Path, end: &str) -> io::Result<Self> {
        let mut shell = Command::new("sh")
            .args(["-c", WATCHDOG, "sh"])
            .arg(directory)
            .arg(end)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let input = shell.stdin.take().expect("the input is a pipe");
        Ok(Self { shell, input })
    }

    fn stop(&mut self) {
        let _ = self.input.write_all(b"over\n");
        let _ = self.shell.wait();
    }
}

/// The folder that has the data of all servers.
pub(super) fn data_folder() -> PathBuf {
    std::env::var_os("FENCELOCK_SERVER_DATA").map_or_else(std::env::temp_dir, PathBuf::from)
}

/// A directory for a server, which is removed on drop. It is in the folder that
/// `FENCELOCK_SERVER_DATA` names, or else in the system's temporary directory.
#[derive(Debug)]
pub struct Directory(TempDir);

impl Directory {
    /// Creates an empty directory.
    ///
    /// # Panics
    ///
    /// If it cannot be created.
    #[must_use]
    #[allow(clippy::new_without_default, reason = "it changes the file system")]
    pub fn new() -> Self {
        let prefix = format!("fencelock-{}-", std::process::id());
        let directory = TempDir::with_prefix_in(prefix, data_folder());
        Self(directory.unwrap_or_else(|error| panic!("cannot create a directory: {error}")))
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

/// A port of 127.0.0.1 that stays reserved as long as this lives, whether a server listens on it or
/// not. The system gives it neither to the server of another test nor to a connection.
#[derive(Debug)]
pub struct Port {
    number: u16,
    /// Bound but not listening. On Linux, a server that allows address reuse, as Redis does, can
    /// still bind the port.
    _kept: Option<TcpSocket>,
}

impl Port {
    /// Reserves a free port. Only Linux keeps it reserved.
    ///
    /// # Panics
    ///
    /// If no port is free.
    #[must_use]
    pub fn free() -> Self {
        let bound = || {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
            Ok((socket.local_addr()?.port(), socket))
        };
        let bound: io::Result<_> = bound();
        let (number, socket) = bound.expect("a free port on 127.0.0.1");
        Self {
            number,
            _kept: cfg!(target_os = "linux").then_some(socket),
        }
    }

    /// A port for the clients of Redis, and the port for the other nodes of its cluster. Before
    /// Redis 7 that is always 10,000 higher.
    pub(super) fn free_pair() -> [Self; 2] {
        let pair = (0..20_000).map(|_| Self::free()).find_map(|port| {
            let bus = Self::exactly(port.number.checked_add(10_000)?).ok()?;
            Some([port, bus])
        });
        let pair = pair.expect("two free ports on 127.0.0.1");
        Self::delay_reuse(pair[0].number);
        pair
    }

    /// Keeps Linux from choosing this port again for a minute. A client can outlive its test while
    /// it retries a release, and would otherwise reach the server of a later test.
    ///
    /// Nothing may listen on the port yet, and its server must allow address reuse.
    pub(crate) fn delay_reuse(number: u16) {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, number));
        // A socket that has connected to itself stays in `TIME_WAIT` after it is closed.
        let connect_to_itself = || -> io::Result<()> {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            rustix::io::ioctl_fionbio(&socket, false)?;
            Ok(rustix::net::connect(&socket, &address)?)
        };
        if cfg!(target_os = "linux") {
            // The port also works without the delay.
            let _ = connect_to_itself();
        }
    }

    fn exactly(number: u16) -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, number)))?;
        // Allow address reuse only after binding, because otherwise a port that another test has
        // reserved could be bound too.
        socket.set_reuseaddr(true)?;
        Ok(Self {
            number,
            _kept: cfg!(target_os = "linux").then_some(socket),
        })
    }

    /// A port that another server uses.
    #[cfg(test)]
    pub(super) const fn of_another(number: u16) -> Self {
        Self {
            number,
            _kept: None,
        }
    }

    /// The number of the port.
    #[must_use]
    pub const fn number(&self) -> u16 {
        self.number
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_a_finished_test_is_not_chosen_again() {
        let finished = [(); 20].map(|()| Port::free_pair()[0].number());
        for _ in 0..5000 {
            assert!(!finished.contains(&Port::free().number()));
        }
    }
}
