//! One server with TLS and a password.

use std::sync::LazyLock;

use lock_testkit::server::{Authority, Identity};

use crate::support::fixture::Deployment;
use crate::support::*;

pub static AUTHORITY: LazyLock<Authority> = LazyLock::new(Authority::new);

pub fn options(identity: Identity) -> RedisOptions {
    RedisOptions::new().with_tls(identity).with_password("pw")
}

pub struct Tls;

impl Deployment for Tls {
    type Backend = Backend;
    type Servers = RedisServer;

    fn options() -> RedisOptions {
        options(AUTHORITY.localhost())
    }

    fn urls(server: &RedisServer) -> Vec<String> {
        // With the certificate of the CA, which another process does not know.
        vec![server.url(), AUTHORITY.certificate()]
    }

    async fn client(urls: Vec<String>) -> Backend {
        let builder = Backend::builder(&urls[0]).with_certificates(trusting(&urls[1]));
        patient(builder).connect().await.unwrap()
    }
}
