//! The options of a test server, and the command line for them.

use std::path::Path;
use std::process::Command;

use super::program::Program;
use super::redis::RedisServer;
#[cfg(feature = "tls")]
use super::tls::Identity;

/// The options of a test server.
#[derive(Debug, Clone, Default)]
pub struct RedisOptions {
    pub(super) program: Program,
    pub(super) password: Option<String>,
    pub(super) unix_socket: bool,
    pub(super) role: Role,
    #[cfg(feature = "tls")]
    pub(super) identity: Option<Identity>,
    args: Vec<String>,
}

/// The role of a server.
#[derive(Debug, Clone, Default)]
pub(super) enum Role {
    #[default]
    Standalone,
    /// Serves a part of a cluster's slots.
    ClusterNode,
    /// Has no data and watches other servers, with this configuration.
    Sentinel(String),
}

impl RedisOptions {
    /// A Redis server without persistence and without a password.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the server program.
    #[must_use]
    pub const fn with_program(mut self, program: Program) -> Self {
        self.program = program;
        self
    }

    /// Requires this password (`requirepass`).
    #[must_use]
    pub fn with_password(mut self, password: impl Into<String>) -> Self {
        self.password = Some(password.into());
        self
    }

    /// Also listens on a Unix socket: [`RedisServer::unix_socket`].
    #[must_use]
    pub const fn with_unix_socket(mut self) -> Self {
        self.unix_socket = true;
        self
    }

    /// Accepts only TLS connections on its port. [`RedisServer::cli`] uses a Unix socket.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_tls(mut self, identity: Identity) -> Self {
        self.identity = Some(identity);
        self.with_unix_socket()
    }

    /// Adds arguments, for example `["--maxmemory", "2mb"]`.
    #[must_use]
    pub fn with_args<'a>(mut self, args: impl IntoIterator<Item = &'a str>) -> Self {
        self.args.extend(args.into_iter().map(str::to_owned));
        self
    }

    pub(super) fn with_role(mut self, role: Role) -> Self {
        self.role = role;
        self
    }

    /// Starts the server and waits until it responds.
    ///
    /// # Panics
    ///
    /// If there is no server program, or it does not start.
    #[must_use]
    pub fn start(self) -> RedisServer {
        RedisServer::with(self)
    }

    /// Whether the port accepts only TLS connections.
    pub(super) const fn is_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.identity.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// The command that starts the server in `directory`.
    pub(super) fn command(&self, directory: &Path, port: u16) -> Command {
        let program = self.program.find();
        let mut command =
            Command::new(program.unwrap_or_else(|| panic!("{}", self.program.advice())));
        let port = port.to_string();
        if let Role::Sentinel(configuration) = &self.role {
            // A sentinel writes what it learns into its configuration, and continues from there
            // after a restart.
            let file = directory.join("sentinel.conf");
            if !file.exists() {
                let listen_options = self.listen_options(directory, &port);
                let text = format!("bind 127.0.0.1\n{listen_options}logfile log\n{configuration}");
                std::fs::write(&file, text).expect("the configuration can be written");
            }
            command.arg(file).arg("--sentinel");
            return command;
        }
        command.args(["--bind", "127.0.0.1", "--logfile", "log", "--save", ""]);
        command.args(["--appendonly", "no", "--dir"]).arg(directory);
        if self.is_tls() {
            self.add_tls(&mut command, directory, &port);
        } else {
            command.args(["--port", &port]);
        }
        if let Some(password) = &self.password {
            command.args(["--requirepass", password, "--masterauth", password]);
        }
        if self.unix_socket {
            command.arg("--unixsocket").arg(directory.join("socket"));
        }
        if matches!(self.role, Role::ClusterNode) {
            command.args(["--cluster-enabled", "yes"]);
        }
        command.args(&self.args);
        command
    }

    /// The lines of a sentinel's configuration that say where it listens.
    fn listen_options(&self, directory: &Path, port: &str) -> String {
        #[cfg(feature = "tls")]
        if let Some(identity) = &self.identity {
            let [authority, certificate, key] = identity.write_to(directory);
            let socket = directory.join("socket");
            let file = |name: &str, path: &Path| format!("{name} {}\n", path.display());
            return [
                format!("port 0\ntls-port {port}\ntls-auth-clients no\n"),
                // Also for connections to the servers that it watches.
                "tls-replication yes\n".to_owned(),
                file("tls-ca-cert-file", &authority),
                file("tls-cert-file", &certificate),
                file("tls-key-file", &key),
                file("unixsocket", &socket),
            ]
            .concat();
        }
        let _ = directory;
        format!("port {port}\n")
    }

    #[cfg(feature = "tls")]
    fn add_tls(&self, command: &mut Command, directory: &Path, port: &str) {
        let Some(identity) = &self.identity else {
            return;
        };
        let [authority, certificate, key] = identity.write_to(directory);
        command.args(["--port", "0", "--tls-port", port]);
        command.args(["--tls-auth-clients", "no", "--tls-cert-file"]);
        command.arg(certificate).arg("--tls-key-file").arg(key);
        command.arg("--tls-ca-cert-file").arg(authority);
        // Also for connections between the servers.
        command.args(["--tls-replication", "yes"]);
        if matches!(self.role, Role::ClusterNode) {
            command.args(["--tls-cluster", "yes"]);
        }
    }

    #[cfg(not(feature = "tls"))]
    fn add_tls(&self, _: &mut Command, _: &Path, _: &str) {}
}
