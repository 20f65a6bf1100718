//! Backends from a client that the application made.

use lock_redis::redis::Client;
use lock_testkit::server::Authority;

use crate::support::*;

#[tokio::test]
async fn the_certificates_are_used() {
    choose_provider();
    let authority = Authority::new();
    let server = RedisOptions::new().with_tls(authority.localhost()).start();
    let client = Client::build_with_tls(server.url(), trusting(&authority.certificate())).unwrap();
    round_trip(&Backend::from_client(client)).await;
}

/// RESP3 comes first, although the client's default is RESP2.
#[tokio::test]
async fn resp2_is_used_if_the_server_has_no_hello() {
    let server = server_without("HELLO");
    round_trip(&external(&server.url())).await;
}
