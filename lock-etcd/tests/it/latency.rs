//! A server at a round trip of several seconds.

use lock_core::LockBackend as _;
use lock_etcd::EtcdBackend;
use lock_testkit::server::EtcdServer;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::*;

/// With a user, a login has two round trips. They do not fit into its first time limit.
#[tokio::test]
async fn a_lazy_client_connects_in_the_end() {
    need_etcd!();
    let server = EtcdServer::start();
    require_login(&server, "secret");
    let proxy = TcpProxy::start(server.port());
    proxy.set_delay(SECOND.mul_f64(1.5));
    let url = format!("etcd://root:root@{}/locks/", proxy.address());
    let backend = EtcdBackend::builder(url).connect_lazy().unwrap();
    let mut errors = Vec::new();
    while let Err(error) = backend.inspect(&key("k")).await {
        errors.push(error.to_string());
        assert!(errors.len() < 4, "{errors:?}");
    }
    assert!(!errors.is_empty(), "the first limit was enough");
}
