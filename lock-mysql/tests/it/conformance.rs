//! The suites of lock-testkit that need only a server and a client.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lock_core::{BackendError, LockKey};
use lock_mysql::MysqlBackend;
use lock_testkit::TcpFixture;
use lock_testkit::server::MysqlServer;
use tokio::task::block_in_place;

use crate::support::url;

lock_testkit::backend_tests!(server = Mysql);

/// The kit derives the gaps, so a lost capability would only make tests inapplicable.
#[test]
fn only_the_known_gaps_are_not_tested() {
    let known = [
        "`RecordBackend`",
        "order among waiters",
        "way to end an entry early",
    ];
    assert_eq!(Vec::from_iter(SUITE.lacks()), known);
}

/// The server runs these statements at each start. The hooks log in as `admin`.
const SETUP: &str = "\
    CREATE DATABASE IF NOT EXISTS shop;
    CREATE USER IF NOT EXISTS app IDENTIFIED BY 'secret';
    CREATE USER IF NOT EXISTS admin;
    GRANT ALL ON shop.* TO app, admin;
    USE shop;";

struct Mysql;

impl TcpFixture for Mysql {
    type Backend = MysqlBackend;
    // That of a `RecordBackend`, which this backend wraps.
    const RESOLUTION: Duration = Duration::from_millis(500);

    fn command(port: u16, directory: &Path) -> Command {
        let setup = directory.join("setup.sql");
        std::fs::write(&setup, format!("{SETUP}\n{};\n", MysqlBackend::TABLE)).unwrap();
        let mut command = MysqlServer::install(port, directory);
        command.arg(format!("--init-file={}", setup.display()));
        command
    }

    async fn connect(port: u16) -> Result<MysqlBackend, BackendError> {
        let builder = MysqlBackend::builder(url(port)).with_margin(Duration::ZERO);
        builder.connect().await
    }

    async fn evict(port: u16, key: &LockKey) -> bool {
        sql(port, "DELETE FROM shop.fencelock WHERE name = ?", key)
    }

    async fn obstruct(port: u16, key: &LockKey) -> bool {
        sql(
            port,
            "REPLACE shop.fencelock VALUES (?, 1, 0, 4e15, 'data')",
            key,
        )
    }
}

fn sql(port: u16, text: &str, key: &LockKey) -> bool {
    let text = text.replace('?', &format!("'{}'", key.as_str()));
    let mut client = Command::new("mariadb");
    client.args([
        "--no-defaults",
        "--skip-ssl",
        "--user=admin",
        "--host=127.0.0.1",
    ]);
    client.args([&format!("--port={port}"), "-e", &text]);
    let output = block_in_place(|| client.output()).unwrap();
    assert!(output.status.success(), "{output:?}");
    true
}
