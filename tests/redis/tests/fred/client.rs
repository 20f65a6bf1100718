//! What the suite needs to know of this client.

use lock_fred::fred::rustls::pki_types::pem::PemObject;
use lock_fred::fred::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use lock_fred::fred::rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, client::WantsClientCert, crypto::ring,
};

pub use lock_fred::{FredBackend as Backend, FredBackendBuilder as BackendBuilder};

/// Commands that the client sends on each new connection, and that may be rejected.
pub const ASKED_WHEN_CONNECTING: [&str; 2] = ["client|id", "info"];

/// The permissions for these commands, and for the inspection of the server.
pub const RIGHTS_TO_ASK: &str = "+client|id +info";

/// URLs for [`external`] with these credentials and this address.
pub fn configured(rest: &str) -> Vec<String> {
    let (password, _) = rest.trim_start_matches(':').split_once('@').unwrap();
    let service = format!("sentinelServiceName=x&sentinelPassword={password}");
    vec![
        format!("redis://{rest}"),
        format!("redis-cluster://{rest}"),
        format!("redis-sentinel://{rest}?{service}"),
    ]
}

/// A backend with the settings that the application has for its own client.
pub fn external(url: &str) -> Backend {
    Backend::from_config(lock_fred::fred::prelude::Config::from_url(url).unwrap())
}

/// For `with_certificates`: trusts this CA.
pub fn trusting(authority: &str) -> lock_fred::fred::types::config::TlsConnector {
    tls_builder(authority).with_no_client_auth().into()
}

/// The same, with a client certificate.
pub fn showing(
    identity: &lock_testkit::server::Identity,
    authority: &lock_testkit::server::Authority,
) -> lock_fred::fred::types::config::TlsConnector {
    let certificate = CertificateDer::from_pem_slice(identity.certificate().as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(identity.key().as_bytes()).unwrap();
    let builder = tls_builder(&authority.certificate());
    let config = builder.with_client_auth_cert(vec![certificate], key);
    config.unwrap().into()
}

/// Names its crypto provider, because another crate of the build may enable a second one.
#[allow(deprecated, reason = "ring has no post-quantum algorithms")]
fn tls_builder(authority: &str) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(authorities(authority))
}

fn authorities(authority: &str) -> RootCertStore {
    let mut authorities = RootCertStore::empty();
    let certificate = CertificateDer::from_pem_slice(authority.as_bytes());
    authorities.add(certificate.unwrap()).unwrap();
    authorities
}
