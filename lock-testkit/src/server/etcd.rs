//! An etcd server, alone or as a member of a cluster.

mod cluster;
mod peers;

use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::process::{Directory, Port, Process};
use crate::skip::skip;
pub use cluster::EtcdCluster;

const SERVER: &str = "FENCELOCK_ETCD_SERVER";
const ETCDCTL: &str = "FENCELOCK_ETCDCTL";

const ADVICE: &str = "no etcd: run scripts/test --all, or set FENCELOCK_ETCD_SERVER and \
                      FENCELOCK_ETCDCTL to the paths of etcd and etcdctl";

/// The program in `FENCELOCK_ETCD_SERVER`, on a port of 127.0.0.1. It does not wait for the disk.
///
/// All methods panic if the server does not do what they ask for.
#[derive(Debug)]
pub struct EtcdServer {
    process: Option<Process>,
    arguments: Vec<String>,
    port: Port,
    peer_port: Port,
    directory: Directory,
}

impl EtcdServer {
    /// Whether etcd and etcdctl are available. If not, marks the test as [skipped](skip()).
    ///
    /// # Panics
    ///
    /// If they are not available and `CI` is set: CI must not skip tests.
    #[must_use]
    pub fn is_here() -> bool {
        let found = [SERVER, ETCDCTL]
            .map(std::env::var_os)
            .iter()
            .all(Option::is_some);
        if !found {
            assert!(std::env::var_os("CI").is_none(), "{ADVICE}");
            skip(format_args!("there is {ADVICE}"));
        }
        found
    }

    /// Starts a cluster of one member.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts it with more arguments. With `--cert-file=..`, clients need TLS.
    #[must_use]
    pub fn start_with(arguments: &[&str]) -> Self {
        let mut server = Self::new(arguments);
        let peer_port = server.peer_port.number();
        server.join(peer_port, &[peer_port]);
        server.restart();
        server
    }

    /// Restarts the server, and keeps a copy of its data for [`restore`](Self::restore).
    pub fn back_up(&mut self) {
        self.restart_after("cp -a data backup");
    }

    /// Restarts the server with the data of [`back_up`](Self::back_up).
    pub fn restore(&mut self) {
        self.restart_after("rm -r data && mv backup data");
    }

    fn restart_after(&mut self, script: &str) {
        self.stop();
        let mut shell = Command::new("sh");
        let shell = shell
            .args(["-c", script])
            .current_dir(self.directory.path());
        assert!(shell.status().is_ok_and(|it| it.success()), "{script}");
        self.restart();
    }

    /// Starts `etcd grpc-proxy` in front of this server.
    #[must_use]
    pub fn grpc_proxy(&self) -> Self {
        let mut proxy = Self::new(&[]);
        let port = proxy.port();
        proxy.arguments = vec![
            "grpc-proxy".into(),
            "start".into(),
            format!("--endpoints=127.0.0.1:{}", self.port()),
            format!("--listen-addr=127.0.0.1:{port}"),
        ];
        proxy.spawn();
        super::eventually("the proxy listens", || {
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
        });
        proxy
    }

    fn new(more: &[&str]) -> Self {
        let (port, peer_port) = (Port::free(), Port::free());
        let has_tls = more.iter().any(|it| it.starts_with("--cert-file"));
        let scheme = if has_tls { "https" } else { "http" };
        let url = format!("{scheme}://127.0.0.1:{}", port.number());
        let mut arguments = vec![
            format!("--listen-client-urls={url}"),
            format!("--advertise-client-urls={url}"),
            format!("--listen-peer-urls={}", http(peer_port.number())),
        ];
        let usual = [
            "--data-dir=data",
            "--unsafe-no-fsync",
            "--bcrypt-cost=4",
            "--enable-grpc-gateway=false",
        ];
        arguments.extend(usual.iter().chain(more).map(ToString::to_string));
        Self {
            process: None,
            arguments,
            port,
            peer_port,
            directory: Directory::new(),
        }
    }

    /// Names the ports at which the members reach this one, and each other.
    fn join(&mut self, own: u16, all: &[u16]) {
        let all: Vec<_> = all.iter().map(|it| format!("{it}={}", http(*it))).collect();
        // In front, so that the arguments of the test override them.
        self.arguments.splice(
            ..0,
            [
                format!("--name={own}"),
                format!("--initial-advertise-peer-urls={}", http(own)),
                format!("--initial-cluster={}", all.join(",")),
            ],
        );
    }

    fn spawn(&mut self) {
        self.stop();
        let _ = std::fs::remove_file(self.directory.path().join("output"));
        let mut command = Command::new(program(SERVER));
        command.args(&self.arguments);
        let process = Process::start(&command, self.directory.path(), "KILL");
        self.process = Some(process.expect("sh can be started"));
    }

    fn await_start(&mut self) {
        let output = self.directory.path().join("output");
        let is_ready = || {
            let output = std::fs::read_to_string(&output).unwrap_or_default();
            output.contains("ready to serve client requests")
        };
        let process = self.process.as_mut().expect("the server was started");
        assert!(process.wait_until(is_ready), "{}", process.output());
    }

    /// The port for clients.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port.number()
    }

    /// `etcd://127.0.0.1:<port>`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("etcd://127.0.0.1:{}", self.port())
    }

    /// The program in `FENCELOCK_ETCDCTL`, with the address of this server.
    #[must_use]
    pub fn etcdctl(&self) -> Command {
        let mut command = Command::new(program(ETCDCTL));
        command.arg(format!("--endpoints=127.0.0.1:{}", self.port()));
        command.args(["--dial-timeout=60s", "--command-timeout=60s"]);
        command
    }

    /// Runs etcdctl, and returns what it prints.
    pub fn cli(&self, arguments: &[&str]) -> String {
        let output = self.etcdctl().args(arguments).output();
        let output = output.expect("etcdctl can be started");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The sum of the metrics that begin with `name`. `None` if the server does not respond.
    #[must_use]
    pub fn metric(&self, name: &str) -> Option<f64> {
        let metrics = || {
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port()))?;
            stream.set_read_timeout(Some(Duration::from_secs(20)))?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            let mut text = String::new();
            stream.read_to_string(&mut text)?;
            io::Result::Ok(text)
        };
        let metrics = metrics().ok()?;
        let lines = metrics.lines().filter(|line| line.starts_with(name));
        lines
            .map(|it| it.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    /// Kills the server.
    pub fn stop(&mut self) {
        self.process = None;
    }

    /// Kills the server if it runs, and starts it with its data.
    pub fn restart(&mut self) {
        self.spawn();
        self.await_start();
    }

    /// Stops the process (SIGSTOP). Its connections stay open.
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
        let id = self.process.as_ref().expect("the server runs").id();
        let pid = i32::try_from(id).ok().and_then(Pid::from_raw);
        let pid = pid.expect("a process id");
        kill_process(pid, signal).expect("the server is a child process");
        pid
    }
}

fn program(variable: &str) -> OsString {
    std::env::var_os(variable).expect(ADVICE)
}

fn http(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}
