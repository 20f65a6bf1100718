//! A server at a round trip of several seconds.

use lock_core::{LockBackend as _, LockKey};
use lock_mysql::MysqlBackend;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::{SECOND, SHARED, url};

/// A login has four round trips and the greeting. They do not fit into its first time limit.
#[tokio::test]
async fn a_lazy_client_connects_in_the_end() {
    let proxy = TcpProxy::start(SHARED.port());
    proxy.set_delay(SECOND.mul_f64(1.75));
    let backend = MysqlBackend::builder(url(proxy.port()))
        .connect_lazy()
        .unwrap();
    let mut errors = Vec::new();
    while let Err(error) = backend.inspect(&LockKey::new("distant").unwrap()).await {
        errors.push(error.to_string());
        assert!(errors.len() < 4, "{errors:?}");
    }
    assert!(!errors.is_empty(), "the first limit was enough");
}
