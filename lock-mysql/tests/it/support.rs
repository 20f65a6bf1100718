//! What the tests share.

use std::sync::LazyLock;
use std::time::Duration;

use lock_mysql::MysqlBackend;
use lock_testkit::server::MysqlServer;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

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
