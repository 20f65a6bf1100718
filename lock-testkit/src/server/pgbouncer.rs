//! PgBouncer in transaction mode, the most used pooler for PostgreSQL.

use std::fmt::{self, Write as _};
use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;

use super::eventually;
use super::postgres::{PostgresServer, as_server_user};
use super::process::{Directory, Port, Process};

/// The default number of sessions for each user and database.
const SESSIONS: u32 = 20;

/// A pooler that sends each transaction of a client over any of its connections to a server.
/// Dropping this stops it.
///
/// It needs the program `pgbouncer`: on Debian `apt-get install pgbouncer`.
pub struct PgBouncer {
    _process: Process,
    port: Port,
    _directory: Directory,
}

impl PgBouncer {
    /// Starts a pooler for the users `postgres` and `app` of `server`.
    ///
    /// # Panics
    ///
    /// If the program is missing or does not start.
    #[must_use]
    pub fn start(server: &PostgresServer) -> Self {
        Self::start_with_password(server, "")
    }

    /// Starts a pooler that requires this password from both users, unless it is empty.
    ///
    /// # Panics
    ///
    /// As [`start`](Self::start).
    #[must_use]
    pub fn start_with_password(server: &PostgresServer, password: &str) -> Self {
        Self::launched(server.port(), password, SESSIONS)
    }

    /// Starts a pooler with one session for each user, so that a client finds all settings that
    /// other clients have left.
    ///
    /// # Panics
    ///
    /// As [`start`](Self::start).
    #[must_use]
    pub fn start_with_one_session(server: &PostgresServer) -> Self {
        Self::launched(server.port(), "", 1)
    }

    /// Starts a pooler for the server behind a port of 127.0.0.1, such as that of a proxy.
    ///
    /// # Panics
    ///
    /// As [`start`](Self::start).
    #[must_use]
    pub fn start_for_port(server_port: u16) -> Self {
        Self::launched(server_port, "", SESSIONS)
    }

    fn launched(server_port: u16, password: &str, sessions: u32) -> Self {
        let method = if password.is_empty() { "trust" } else { "md5" };
        let (directory, port) = (Directory::new(), Port::free());
        let mut settings = format!("[databases]\n* = host=127.0.0.1 port={server_port}\n");
        let _ = write!(
            settings,
            "[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\n\
             auth_type = {method}\nauth_file = users\npool_mode = transaction\n\
             max_client_conn = 1000\ndefault_pool_size = {sessions}\nserver_login_retry = 1\n\
             ignore_startup_parameters = options\n",
            port.number()
        );
        let write = |name: &str, text: &str| {
            fs::write(directory.path().join(name), text).expect("a file can be written");
        };
        write("settings", &settings);
        write(
            "users",
            &format!("\"postgres\" \"{password}\"\n\"app\" \"{password}\"\n"),
        );
        // Debian installs it in a directory that is only on root's `PATH`.
        let folders = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin";
        let mut command = as_server_user(Path::new("pgbouncer"));
        command.env("PATH", folders);
        let mut process = Process::start(command.arg("settings"), directory.path(), "KILL")
            .unwrap_or_else(|error| panic!("cannot start sh: {error}"));
        eventually("PgBouncer accepts connections", || {
            if !process.is_running() {
                let output = fs::read_to_string(directory.path().join("output"));
                panic!("PgBouncer did not start: {}", output.unwrap_or_default());
            }
            TcpStream::connect((Ipv4Addr::LOCALHOST, port.number())).is_ok()
        });
        Self {
            _process: process,
            port,
            _directory: directory,
        }
    }

    /// The URL of the database `postgres` through the pooler.
    #[must_use]
    pub fn url(&self) -> String {
        format!(
            "postgres://postgres@127.0.0.1:{}/postgres",
            self.port.number()
        )
    }
}

impl fmt::Debug for PgBouncer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PgBouncer")
            .field("port", &self.port.number())
            .finish_non_exhaustive()
    }
}
