//! A single Redis server.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::control::{ControlClient, Endpoint, Reply};
use super::options::RedisOptions;
use super::process::{Directory, Port, Process};

/// How many times a start is tried, because the port may be taken.
const STARTS: u32 = 10;

/// A Redis server with its own directory, on a free port of 127.0.0.1. Dropping this kills the
/// server and removes the directory.
pub struct RedisServer {
    process: Option<Process>,
    /// The port for clients, and the port for the other nodes of its cluster.
    ports: [Port; 2],
    options: RedisOptions,
    directory: Directory,
}

impl RedisServer {
    /// Starts a Redis server without persistence, like [`RedisOptions::start`] without options.
    ///
    /// # Panics
    ///
    /// If the server program is missing or does not start.
    #[must_use]
    pub fn start() -> Self {
        RedisOptions::new().start()
    }

    pub(super) fn with(options: RedisOptions) -> Self {
        let mut server = Self {
            process: None,
            ports: Port::free_pair(),
            options,
            directory: Directory::new(),
        };
        for _ in 0..STARTS {
            if server.launch() {
                return server;
            }
            server.ports = Port::free_pair();
        }
        let read = |file| std::fs::read_to_string(server.directory.path().join(file));
        let (output, log) = (
            read("output").unwrap_or_default(),
            read("log").unwrap_or_default(),
        );
        let program = server.options.program;
        panic!(
            "{program:?} did not start on any of {STARTS} ports:\n{output}\n{log}\nIf there is none: {}",
            program.advice()
        );
    }

    /// The URL to connect to, password included.
    #[must_use]
    pub fn url(&self) -> String {
        let password = match &self.options.password {
            Some(password) => format!(":{password}@"),
            None => String::new(),
        };
        if self.options.is_tls() {
            // The certificate has this name.
            format!("rediss://{password}localhost:{}", self.port())
        } else {
            format!("redis://{password}127.0.0.1:{}", self.port())
        }
    }

    /// The URL for a user that [`add_user`](Self::add_user) has created.
    #[must_use]
    pub fn url_for(&self, user: &str, password: &str) -> String {
        let url = self.url();
        let (scheme, rest) = url.split_once("://").unwrap_or(("redis", &url));
        let host = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
        format!("{scheme}://{user}:{password}@{host}")
    }

    /// The TCP port on 127.0.0.1.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.ports[0].number()
    }

    /// The path of the Unix socket: see [`RedisOptions::with_unix_socket`].
    #[must_use]
    pub fn unix_socket(&self) -> PathBuf {
        self.directory.path().join("socket")
    }

    /// The process id.
    ///
    /// # Panics
    ///
    /// If the server is stopped.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process
            .as_ref()
            .expect("the server is not stopped")
            .id()
    }

    /// Whether the server was started and not stopped since.
    #[must_use]
    pub const fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Kills the server and waits until it has exited. Its port stays reserved for
    /// [`restart`](Self::restart).
    pub fn stop(&mut self) {
        self.process = None;
    }

    /// Kills the server and starts it again on the same port, with the data that it has persisted.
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
        panic!("the server did not start again on port {}", self.port());
    }

    /// Like [`restart`](Self::restart), but without the data.
    ///
    /// # Panics
    ///
    /// If it does not start again.
    pub fn restart_empty(&mut self) {
        self.stop();
        for file in ["dump.rdb", "appendonlydir", "appendonly.aof"] {
            let path = self.directory.path().join(file);
            let _ = std::fs::remove_file(&path);
            let _ = std::fs::remove_dir_all(&path);
        }
        self.restart();
    }

    /// Stops the execution of the server (SIGSTOP). Connections stay open, and no request gets a
    /// response.
    pub fn pause(&self) {
        let server = self.signal(Signal::STOP);
        // On a busy machine, its threads may run for a while after the signal.
        let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(server), stopped).expect("the server is a child process");
    }

    /// Continues a paused server (SIGCONT).
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) -> Pid {
        let pid = i32::try_from(self.pid())
            .ok()
            .and_then(Pid::from_raw)
            .expect("a process id");
        kill_process(pid, signal).expect("the server is a child process");
        pid
    }

    /// Whether the server is older than Redis 7, so that scripts cannot query permissions.
    ///
    /// # Panics
    ///
    /// If the server does not respond.
    #[must_use]
    pub fn is_before_redis_7(&self) -> bool {
        let info = self.cli(&["INFO", "server"]).text();
        info.contains("redis_version:6.")
    }

    /// Creates a user with these rules and no others, for example `"~lock:* +set"`.
    ///
    /// # Panics
    ///
    /// If the server rejects the rules.
    pub fn add_user(&self, name: &str, password: &str, rules: &str) {
        let password = format!(">{password}");
        let mut command = vec!["ACL", "SETUSER", name, "reset", "on", &password];
        command.extend(rules.split_whitespace());
        assert_eq!(
            self.cli(&command),
            Reply::Status("OK".to_owned()),
            "{rules}"
        );
    }

    /// Sends one command over a new connection, and returns the reply.
    ///
    /// # Panics
    ///
    /// If the server does not respond.
    pub fn cli(&self, command: &[&str]) -> Reply {
        let parts: Vec<&[u8]> = command.iter().map(|part| part.as_bytes()).collect();
        self.cli_bytes(&parts)
    }

    /// Like [`cli`](Self::cli), for arguments that are not text.
    ///
    /// # Panics
    ///
    /// If the server does not respond.
    pub fn cli_bytes(&self, command: &[&[u8]]) -> Reply {
        self.ask(command)
            .unwrap_or_else(|error| panic!("the server did not respond: {error}"))
    }

    /// Like [`cli`](Self::cli), for commands that may get no reply. For example, a server that
    /// becomes a replica closes its connections.
    ///
    /// # Errors
    ///
    /// If the server does not respond.
    pub fn try_cli(&self, command: &[&str]) -> io::Result<Reply> {
        let parts: Vec<&[u8]> = command.iter().map(|part| part.as_bytes()).collect();
        self.ask(&parts)
    }

    pub(super) fn ask(&self, command: &[&[u8]]) -> io::Result<Reply> {
        let mut control = ControlClient::connect(&self.endpoint())?;
        if let Some(password) = &self.options.password {
            control.ask(&[b"AUTH", password.as_bytes()])?;
        }
        control.ask(command)
    }

    /// The value of one field of `INFO`.
    pub(super) fn info(&self, section: &str, name: &str) -> Option<String> {
        let Ok(Reply::Bulk(text)) = self.ask(&[b"INFO", section.as_bytes()]) else {
            return None;
        };
        let text = String::from_utf8_lossy(&text).into_owned();
        let value = |line: &str| {
            line.strip_prefix(name)?
                .strip_prefix(':')
                .map(str::to_owned)
        };
        text.lines().find_map(value)
    }

    fn endpoint(&self) -> Endpoint {
        if self.options.is_tls() {
            Endpoint::Socket(self.unix_socket())
        } else {
            Endpoint::Port(self.port())
        }
    }

    /// Starts the process. Returns whether the server comes up. It exits if its port is taken, for
    /// example.
    fn launch(&mut self) -> bool {
        let command = self.options.command(self.directory.path(), self.port());
        let mut process = Process::start(&command, self.directory.path(), "KILL")
            .unwrap_or_else(|error| panic!("cannot start sh: {error}"));
        let endpoint = self.endpoint();
        for _ in 0..2000 {
            if !process.is_running() {
                return false;
            }
            let pong =
                ControlClient::connect(&endpoint).and_then(|mut control| control.ask(&[b"PING"]));
            match pong {
                Ok(Reply::Error(text)) if text.starts_with("LOADING") => {}
                // Any other reply, even NOAUTH, comes from a server that is up. If it is another
                // server, it reports another process id, and ours will exit. If it may not report
                // its id, our process must still run a moment later.
                Ok(_) => match self.info("server", "process_id") {
                    Some(id) if id != process.id().to_string() => {}
                    _ => {
                        std::thread::sleep(Duration::from_millis(5));
                        let came_up = process.is_running();
                        self.process = came_up.then_some(process);
                        return came_up;
                    }
                },
                Err(_) => {}
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        false
    }
}

impl fmt::Debug for RedisServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisServer")
            .field("program", &self.options.program)
            .field("port", &self.port())
            .finish_non_exhaustive()
    }
}

/// Arguments that let replicas log in as a user of their own, so that they can be disconnected.
pub(super) const REPLICATION: [&str; 11] = [
    "--user",
    "replication",
    "on",
    ">replication",
    "+psync",
    "+replconf",
    "+ping",
    "--masteruser",
    "replication",
    "--masterauth",
    "replication",
];

impl RedisServer {
    /// Disconnects the replicas of this server until they are allowed again. They keep their data
    /// and get no updates.
    pub(super) fn disconnect_replicas(&self) {
        self.cli(&["ACL", "SETUSER", "replication", "off"]);
        self.cli(&["CLIENT", "KILL", "TYPE", "replica"]);
        super::eventually("no replica is connected", || {
            self.info("replication", "connected_slaves").as_deref() == Some("0")
        });
    }

    pub(super) fn allow_replicas(&self) {
        self.cli(&["ACL", "SETUSER", "replication", "on"]);
    }

    /// The number of replicas that have confirmed that they have all data.
    pub(super) fn replicas(&self) -> usize {
        match self.ask(&[b"INFO", b"replication"]) {
            Ok(Reply::Bulk(text)) => String::from_utf8_lossy(&text)
                .matches("state=online")
                .count(),
            _ => 0,
        }
    }

    /// Whether this server is a replica that has all that its primary had.
    pub(super) fn is_linked(&self) -> bool {
        self.info("replication", "master_link_status").as_deref() == Some("up")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_server_on_the_port_is_not_taken_for_ours() {
        let other = RedisServer::start();
        let mut late = RedisServer {
            process: None,
            ports: [Port::of_another(other.port()), Port::free()],
            options: RedisOptions::new(),
            directory: Directory::new(),
        };
        assert!(!late.launch());
        assert_eq!(other.cli(&["PING"]).text(), "PONG");
    }

    /// Otherwise a test that restarts its server could meet the server of another test, or find no
    /// free port.
    #[test]
    #[cfg(target_os = "linux")]
    fn a_server_that_was_stopped_keeps_its_port() {
        use std::net::{Ipv4Addr, SocketAddr};
        use tokio::net::TcpSocket;
        let mut server = RedisServer::start();
        server.stop();
        // It checks whether the port is free, like the system when it chooses a port.
        let other = TcpSocket::new_v4().expect("a socket");
        let taken = other.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, server.port())));
        let error = taken.expect_err("the port is reserved");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        server.restart();
        assert_eq!(server.cli(&["PING"]).text(), "PONG");
    }
}
