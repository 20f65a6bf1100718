//! What the tests share.

use std::sync::LazyLock;
use std::time::Duration;

use lock_mysql::MysqlBackend;
use lock_testkit::server::MysqlServer;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Selects the names of all rows except the marker of the recovery pause.
pub(crate) const LOCK_NAMES: &str =
    "SELECT name FROM shop.fencelock WHERE name <> '{server}:fencelock:recovery'";

/// For all tests that do not disturb their server.
pub(crate) static SHARED: LazyLock<MysqlServer> = LazyLock::new(start);

pub(crate) fn start() -> MysqlServer {
    let server = MysqlServer::start_with(&[]);
    server.sql(&format!("USE shop; {}", MysqlBackend::TABLE));
    server
}

/// Without TLS, so that a proxy can read the requests.
pub(crate) fn url(port: u16) -> String {
    format!("mysql://app:secret@127.0.0.1:{port}/shop?ssl-mode=disabled")
}

/// A counter of the server.
pub(crate) fn status(server: &MysqlServer, name: &str) -> u32 {
    let row = server.sql(&format!("SHOW GLOBAL STATUS LIKE '{name}'"));
    row.split_once('\t').unwrap().1.parse().unwrap()
}

pub(crate) fn is_mariadb(server: &MysqlServer) -> bool {
    server.sql("SELECT VERSION()").contains("MariaDB")
}
