use std::io;

use lock_testkit::server::{Authority, Identity};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::crypto::ring;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::{Connector, Settings, UrlFiles};

/// Connects to `localhost`. The server presents `certificate`, and signs with `key`.
#[allow(deprecated, reason = "ring has no post-quantum algorithms")]
async fn handshake(client: ClientConfig, certificate: &str, key: &str) -> io::Result<()> {
    let provider = Arc::new(ring::default_provider());
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let chain = crate::certificates(certificate.as_bytes()).unwrap();
    let identity = SingleCertAndKey::from(CertifiedKey::new(chain, key));
    let server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(identity));
    let server = TlsAcceptor::from(Arc::new(server));
    let client = Connector::from(client);
    let (near, far) = tokio::io::duplex(1 << 16);
    let (connected, _accepted) = tokio::join!(client.wrap("localhost", near), server.accept(far));
    connected.map(drop)
}

/// The configuration of a Redis URL whose `cacert` has this content.
fn with_cacert(pem: &str) -> ClientConfig {
    let settings = Settings {
        authorities: Some(pem.into()),
        ..Settings::default()
    };
    let files = UrlFiles::new(settings, false).unwrap();
    files.client_config().unwrap()
}

/// Valid certificates that do not list `localhost`.
fn without_our_name() -> [Identity; 3] {
    [
        Authority::new().elsewhere(),
        Authority::self_signed(&["elsewhere.invalid"]),
        Authority::self_signed(&[]),
    ]
}

#[track_caller]
fn assert_fails(result: io::Result<()>, reason: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

#[tokio::test]
async fn a_certificate_in_cacert_needs_no_name() {
    for server in without_our_name() {
        let client = with_cacert(server.certificate());
        let connected = handshake(client, server.certificate(), server.key()).await;
        connected.unwrap();
    }
}

#[tokio::test]
async fn a_certificate_in_cacert_needs_its_key_and_must_not_have_expired() {
    let authority = Authority::new();
    let server = authority.elsewhere();
    let impostor = authority.elsewhere();
    let client = with_cacert(server.certificate());
    let connected = handshake(client.clone(), server.certificate(), impostor.key()).await;
    assert_fails(connected, "BadSignature");
    let connected = handshake(client, impostor.certificate(), impostor.key()).await;
    assert_fails(connected, "UnknownIssuer");

    let expired = authority.expired();
    let client = with_cacert(expired.certificate());
    let connected = handshake(client, expired.certificate(), expired.key()).await;
    assert_fails(connected, "expired");
}

/// Returns a server's certificate, the certificate of its CA, and the server's key. The server's
/// subject is `server`.
fn issued_by(subject: &str, last_year: i32) -> [String; 3] {
    let mut authority = CertificateParams::default();
    authority
        .distinguished_name
        .push(DnType::CommonName, subject);
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let mut server = CertificateParams::default();
    server.distinguished_name.push(DnType::CommonName, "server");
    let key = KeyPair::generate().unwrap();
    let certificate = server.signed_by(&key, &authority).unwrap();
    [certificate.pem(), authority.pem(), key.serialize_pem()]
}

#[tokio::test]
async fn a_certificate_in_cacert_may_have_the_subject_of_its_ca() {
    let [certificate, _, key] = issued_by("server", 4000);
    let connected = handshake(with_cacert(&certificate), &certificate, &key).await;
    connected.unwrap();
}

#[tokio::test]
async fn a_certificate_in_cacert_may_come_with_an_expired_ca() {
    let [certificate, authority, key] = issued_by("authority", 2001);
    let chain = format!("{certificate}{authority}");
    let connected = handshake(with_cacert(&certificate), &chain, &key).await;
    connected.unwrap();
}

#[tokio::test]
async fn a_certificate_that_a_ca_in_cacert_has_issued_needs_the_name() {
    let authority = Authority::new();
    let server = authority.elsewhere();
    let chain = format!("{}{}", server.certificate(), authority.certificate());
    let client = with_cacert(&authority.certificate());
    let connected = handshake(client, &chain, server.key()).await;
    assert_fails(connected, "not valid for name");
}

/// These are the settings of PostgreSQL's `verify-full`, MySQL's `VERIFY_IDENTITY`, and etcd.
#[tokio::test]
async fn full_verification_checks_the_name_even_of_a_certificate_in_the_ca_file() {
    for server in without_our_name() {
        let settings = Settings {
            verification: Verification::Full,
            authorities: Some(server.certificate().into()),
            identity: None,
        };
        let client = settings.client_config().unwrap();
        let connected = handshake(client, server.certificate(), server.key()).await;
        assert_fails(connected, "not valid for name");
    }
}
