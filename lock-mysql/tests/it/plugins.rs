//! Parts of MariaDB that are not in its core: Galera, and the login plugin `ed25519`.

use std::net::Ipv4Addr;

use lock_core::{Locks, Moment};
use lock_mysql::MysqlBackend;
use lock_testkit::eventually;
use lock_testkit::server::{MysqlServer, Port};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::time::sleep;

use crate::support::*;

/// The folder of `scripts/server mariadb-plugins`. `None` if the test is skipped.
fn plugins() -> Option<String> {
    let folder = std::env::var("FENCELOCK_MARIADB_PLUGINS").ok();
    if folder.is_none() {
        lock_testkit::skip("only `.ci/run mariadb_plugins` installs the plugins of MariaDB");
    }
    folder
}

#[tokio::test]
async fn a_user_with_ed25519_logs_in() {
    let Some(plugins) = plugins() else { return };
    let folder = format!("--plugin-dir={plugins}");
    let server = MysqlServer::start_with(&[&folder, "--plugin-load-add=auth_ed25519"]);
    server.sql("ALTER USER app IDENTIFIED VIA ed25519 USING PASSWORD('secret')");
    MysqlBackend::connect(server.url()).await.unwrap();
    let wrong = MysqlBackend::connect(server.url().replace("secret", "wrong")).await;
    assert!(wrong.unwrap_err().to_string().contains("access denied"));
}

/// A node that joins the one at `peer`, or else begins a cluster and outweighs the next node. Also
/// returns its ports for the cluster and for incremental state transfers.
fn node(plugins: &str, peer: Option<&Port>) -> (MysqlServer, [Port; 2]) {
    let address = |port: &Port| format!("127.0.0.1:{}", port.number());
    let ports = [Port::free(), Port::free()];
    let [own, incremental] = ports.each_ref().map(address);
    let (peer, weight) = peer.map_or((String::new(), 2), |it| (address(it), 1));
    let server = MysqlServer::start_with(&[
        "--wsrep-on=ON",
        "--binlog-format=ROW",
        "--wsrep-sst-method=copy",
        &format!("--wsrep-cluster-address=gcomm://{peer}"),
        &format!("--wsrep-provider={plugins}/libgalera_smm.so"),
        &format!("--wsrep-node-address={own}"),
        &format!(
            "--wsrep-provider-options=gmcast.listen_addr=tcp://{own};ist.recv_addr={incremental};\
             gcache.size=8M;pc.weight={weight}"
        ),
    ]);
    (server, ports)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_outlasts_a_galera_node_that_leaves_its_cluster() {
    let Some(plugins) = plugins() else { return };
    let (good, ports) = node(&plugins, None);
    // Starting the next node creates them for the whole cluster.
    good.sql("DROP DATABASE shop; DROP USER app");
    let (bad, _ports) = node(&plugins, Some(&ports[0]));
    bad.sql(&format!("USE shop; {}", MysqlBackend::TABLE));

    let balancer = TcpProxy::start(bad.port());
    let locks = Locks::new(MysqlBackend::connect(url(balancer.port())).await.unwrap());
    let (guard, start) = (locks.lock("k").acquire().await.unwrap(), Moment::now());
    bad.sql("SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1'");
    let has_left = async || bad.sql("SHOW STATUS LIKE 'wsrep_ready'").ends_with("OFF");
    eventually("the node has left", has_left).await;
    let error = locks.lock("other").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("error 1047"), "{error}");
    sleep(5 * SECOND).await;
    balancer.redirect((Ipv4Addr::LOCALHOST, good.port()).into());

    sleep((35 * SECOND).saturating_sub(start.elapsed())).await;
    assert!(guard.is_held());
    let rival = Locks::new(MysqlBackend::connect(url(good.port())).await.unwrap());
    assert!(rival.lock("k").try_acquire().await.unwrap_err().is_busy());
    // A cluster has no marker, and so no recovery pause.
    assert_eq!(good.sql("SELECT name FROM shop.fencelock"), "k");
    let release = async {
        sleep(5 * SECOND).await;
        guard.release().await.unwrap();
    };
    let waiter = rival.lock("k");
    assert!(tokio::join!(waiter.acquire(), release).0.unwrap().is_held());
}
