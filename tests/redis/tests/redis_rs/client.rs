//! What the suite needs to know of this client.

pub use lock_redis::{RedisBackend as Backend, RedisBackendBuilder as BackendBuilder};

/// Commands that the client sends on each new connection, and that may be rejected.
pub const ASKED_WHEN_CONNECTING: [&str; 0] = [];

/// The permissions for these commands, and for the inspection of the server.
pub const RIGHTS_TO_ASK: &str = "+info";

/// URLs for [`external`] with these credentials and this address.
pub fn configured(rest: &str) -> Vec<String> {
    vec![format!("redis://{rest}")]
}

/// A backend with the settings that the application has for its own client.
pub fn external(url: &str) -> Backend {
    Backend::from_client(lock_redis::redis::Client::open(url).unwrap())
}

/// For `with_certificates`: trusts this CA.
pub fn trusting(authority: &str) -> lock_redis::TlsCertificates {
    lock_redis::TlsCertificates {
        client_tls: None,
        root_cert: Some(authority.into()),
    }
}

/// The same, with a client certificate.
pub fn showing(
    identity: &lock_testkit::server::Identity,
    authority: &lock_testkit::server::Authority,
) -> lock_redis::TlsCertificates {
    let client_tls = lock_redis::ClientTlsConfig {
        client_cert: identity.certificate().as_bytes().to_vec(),
        client_key: identity.key().as_bytes().to_vec(),
    };
    lock_redis::TlsCertificates {
        client_tls: Some(client_tls),
        ..trusting(&authority.certificate())
    }
}
