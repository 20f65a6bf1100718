//! A server at a round trip of several seconds.

use lock_testkit::tcp_proxy::TcpProxy;

use crate::suite::support::*;

/// With a password, a database and RESP2, a login has two round trips or more. They do not fit into
/// its first time limit.
#[tokio::test]
async fn a_lazy_client_connects_in_the_end() {
    let server = RedisServer::start();
    server.add_user("locks", "pw", "~* &* +@all");
    let proxy = TcpProxy::start(server.port());
    proxy.set_delay(2600 * MS);
    let url = format!("redis://locks:pw@{}/1?protocol=resp2", proxy.address());
    let backend = Backend::builder(url).connect_lazy().unwrap();
    let connects = async {
        while let Err(error) = backend.inspect(&key("k")).await {
            assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
        }
    };
    timeout(150 * SECOND, connects).await.unwrap();
}
