//! Backends from a client that the application made.

use lock_redis::redis::Client;

use crate::support::*;

/// Cargo builds redis-rs once for the whole program, and its rustls features override native-tls.
/// `tools/tests/it/own_clients.rs` has a program whose client has TLS.
#[test]
fn our_tls_feature_enables_no_tls_in_redis_rs() {
    let error = Client::open("rediss://localhost").unwrap_err();
    assert!(
        error.to_string().contains("feature is not enabled"),
        "{error}"
    );
}

/// RESP3 comes first, although the client's default is RESP2.
#[tokio::test]
async fn resp2_is_used_if_the_server_has_no_hello() {
    let server = server_without("HELLO");
    round_trip(&external(&server.url())).await;
}
