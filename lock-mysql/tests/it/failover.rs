//! Servers that must not be written to any more, although they keep their connections.

use std::net::Ipv4Addr;

use lock_core::{ForceRelease as _, LockKey, Locks};
use lock_mysql::MysqlBackend;
use lock_testkit::eventually;
use lock_testkit::server::MysqlServer;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::*;

/// A primary and its replica. `app` has all permissions, so `read_only` does not stop it.
pub(crate) async fn replicating(format: &str) -> [MysqlServer; 2] {
    let servers = [1, 2].map(|id| {
        let (id, format) = (
            format!("--server-id={id}"),
            format!("--binlog-format={format}"),
        );
        let server = MysqlServer::start_with(&[&id, &format, "--log-bin=log"]);
        server.sql("GRANT ALL ON *.* TO app; FLUSH BINARY LOGS");
        server
    });
    let [primary, replica] = &servers;
    let logs = primary.sql("SHOW BINARY LOGS");
    let log = logs.lines().last().unwrap().split('\t').next().unwrap();
    let source = format!(
        "MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {}, MASTER_USER = 'app', \
         MASTER_PASSWORD = 'secret', MASTER_LOG_FILE = '{log}', MASTER_LOG_POS = 4",
        primary.port()
    );
    let source = if is_mariadb(primary) {
        source
    } else {
        format!(
            "REPLICATION {}, SOURCE_SSL = 1",
            source.replace("MASTER", "SOURCE")
        )
    };
    replica.sql(&format!(
        "SET GLOBAL read_only = 1; CHANGE {source}; START REPLICA"
    ));
    primary.sql(&format!("USE shop; {}", MysqlBackend::TABLE));
    let has_table = async || !replica.sql("SHOW TABLES IN shop").is_empty();
    eventually("the replica has the table", has_table).await;
    servers
}

#[tokio::test]
async fn an_administrator_leaves_a_primary_that_was_demoted() {
    const ROWS: &str = "SELECT name, version FROM shop.fencelock";
    for format in ["ROW", "MIXED", "STATEMENT"] {
        let [old, new] = replicating(format).await;
        let address = TcpProxy::start(old.port());
        let url = url(address.port()) + "&recovery_pause=0";
        let client = async || Locks::new(MysqlBackend::connect(&url).await.unwrap());
        let (renews, creates) = (client().await, client().await);
        let held = renews.lock("held").acquire().await.unwrap();
        held.extend(SECOND).await.unwrap();

        old.sql("SET GLOBAL read_only = 1");
        let rows = old.sql(ROWS);
        eventually("the replica has all rows", async || new.sql(ROWS) == rows).await;
        new.sql("STOP REPLICA; SET GLOBAL read_only = 0");
        address.redirect((Ipv4Addr::LOCALHOST, new.port()).into());

        let _new_lock = creates.lock("new").acquire().await.unwrap();
        let rival = client().await.lock("new").try_acquire().await;
        assert!(rival.unwrap_err().is_busy(), "{format}");
        eventually("it is extended", async || held.extend(SECOND).await.is_ok()).await;
        assert_eq!(old.sql(ROWS), rows, "{format}");
    }
}

#[tokio::test]
async fn a_client_leaves_a_node_that_answers_with_an_unknown_error() {
    let (bad, good) = (start(), start());
    let address = TcpProxy::start(bad.port());
    let locks = Locks::new(MysqlBackend::connect(url(address.port())).await.unwrap());
    bad.sql(
        "CREATE TRIGGER shop.fails BEFORE INSERT ON shop.fencelock FOR EACH ROW \
         SIGNAL SQLSTATE '45000' SET MYSQL_ERRNO = 4999",
    );
    address.redirect((Ipv4Addr::LOCALHOST, good.port()).into());
    let _guard = locks
        .lock("k")
        .with_wait(60 * SECOND)
        .acquire()
        .await
        .unwrap();
    assert_eq!(good.sql(LOCK_NAMES), "k");
}

#[tokio::test]
async fn a_server_with_a_read_only_engine_is_refused() {
    if !is_mariadb(&SHARED) {
        return lock_testkit::not_applicable(
            "MySQL cannot create its users with a read-only engine",
        );
    }
    let server = MysqlServer::start_with(&["--innodb-read-only=1"]);
    let backend = MysqlBackend::builder(server.url()).connect_lazy().unwrap();
    let findings = backend.diagnose(&LockKey::new("k").unwrap()).await;
    assert!(
        findings[0].text.contains("the server is read-only"),
        "{findings:?}"
    );
}
