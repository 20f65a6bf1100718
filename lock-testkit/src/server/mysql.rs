//! A MariaDB or MySQL server.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use super::{Directory, Port, Process};

const NO_SERVER: &str = "no MariaDB: install it (apt-get install mariadb-server-core), or set \
                         FENCELOCK_MYSQL_BIN to the folder of MySQL's programs";
const NO_CLIENT: &str = "no program `mariadb`: install it (apt-get install mariadb-client-core)";

const SMALL: [&str; 4] = [
    "--innodb-buffer-pool-size=32M",
    "--innodb-use-native-aio=0",
    "--loose-innodb-log-file-size=8M",
    "--loose-innodb-redo-log-capacity=8M",
];

/// The system's MariaDB, or the MySQL in the folder `FENCELOCK_MYSQL_BIN`. It has the database
/// `shop`, and the user `app` with the password `secret` and all permissions on that database.
///
/// All methods panic if the server does not do what they ask for.
#[derive(Debug)]
pub struct MysqlServer {
    process: Option<Process>,
    command: Command,
    port: Port,
    directory: Directory,
}

impl MysqlServer {
    /// Starts a server with further arguments.
    #[must_use]
    pub fn start_with(arguments: &[&str]) -> Self {
        let (directory, port) = (Directory::new(), Port::free());
        let mut command = Self::install(port.number(), directory.path());
        command.args(arguments);
        let mut server = Self {
            process: None,
            command,
            port,
            directory,
        };
        server.restart();
        server.sql("CREATE DATABASE shop; CREATE USER app IDENTIFIED BY 'secret'");
        server.sql("GRANT ALL ON shop.* TO app");
        server
    }

    /// Creates the files of an empty server in `directory`, and returns the command that runs it
    /// on `port`, as [`TcpFixture::command`](crate::TcpFixture::command) does.
    #[must_use]
    pub fn install(port: u16, directory: &Path) -> Command {
        let mysql =
            std::env::var_os("FENCELOCK_MYSQL_BIN").map(|it| PathBuf::from(it).join("mysqld"));
        let command = |mariadb: &str| {
            let mut command = Command::new(mysql.as_deref().unwrap_or(mariadb.as_ref()));
            let path = directory.display();
            command.args([
                "--no-defaults",
                &format!("--datadir={path}/data"),
                &format!("--tmpdir={path}"),
            ]);
            command.args(SMALL).args(
                rustix::process::geteuid()
                    .is_root()
                    .then_some("--user=root"),
            );
            command
        };
        let (mut install, mut command) =
            (command("mariadb-install-db"), command("/usr/sbin/mariadbd"));
        install.args(match mysql {
            Some(_) => ["--initialize-insecure", "--performance-schema=OFF"],
            None => ["--auth-root-authentication-method=normal", "--skip-test-db"],
        });
        succeeded(install.output().expect(NO_SERVER));
        command.args([
            "--bind-address=127.0.0.1",
            "--skip-name-resolve",
            "--max-connections=900",
        ]);
        command.args(["--loose-mysqlx=OFF", "--performance-schema=OFF"]);
        command.arg(format!("--socket={}/socket", directory.display()));
        command.arg(format!("--port={port}"));
        command
    }

    /// The port on 127.0.0.1.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port.number()
    }

    /// The path of the Unix socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("socket")
    }

    /// The URL of `app`, without parameters.
    #[must_use]
    pub fn url(&self) -> String {
        format!("mysql://app:secret@127.0.0.1:{}/shop", self.port())
    }

    /// Runs statements as root, with the program `mariadb`. Returns their rows.
    pub fn sql(&self, text: &str) -> String {
        succeeded(self.client(text).output().expect(NO_CLIENT))
    }

    fn client(&self, text: &str) -> Command {
        let mut client = Command::new("mariadb");
        client
            .args([
                "--no-defaults",
                "--user=root",
                "--skip-ssl",
                "-NBe",
                text,
                "--socket",
            ])
            .arg(self.socket());
        client
    }

    /// Kills the server.
    pub fn stop(&mut self) {
        self.process = None;
    }

    /// Kills the server, and starts it with its data.
    pub fn restart(&mut self) {
        self.stop();
        let mut client = self.client("DO 1");
        let process = Process::start(&self.command, self.directory.path(), "KILL");
        let process = self.process.insert(process.expect("sh can be started"));
        let is_up = process.wait_until(|| {
            std::thread::sleep(std::time::Duration::from_millis(100));
            client.output().expect(NO_CLIENT).status.success()
        });
        assert!(is_up, "{}", process.output());
    }

    /// See [`Process::set_paused`].
    pub fn set_paused(&self, is_paused: bool) {
        self.process
            .as_ref()
            .expect("it runs")
            .set_paused(is_paused);
    }
}

fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
