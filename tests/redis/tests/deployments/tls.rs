//! Locks over TLS.

use lock_testkit::server::Authority;

use crate::setups::tls::{AUTHORITY, options};
use crate::support::*;

#[tokio::test]
async fn a_server_without_a_valid_certificate_is_refused() {
    let stranger = Authority::new();
    for (identity, authority, reason) in [
        (AUTHORITY.elsewhere(), &*AUTHORITY, "not valid for name"),
        (AUTHORITY.expired(), &*AUTHORITY, "expired"),
        (AUTHORITY.localhost(), &stranger, "invalid peer certificate"),
    ] {
        let server = options(identity).start();
        let builder = unpaused(Backend::builder(server.url()));
        let builder = builder.with_certificates(trusting(&authority.certificate()));
        let error = builder.connect().await.unwrap_err();
        assert_error(&error, BackendErrorKind::Permanent, reason);
        assert!(!format!("{error:?}").contains(":pw@"), "{error:?}");
        // The system's CAs do not know ours either.
        Backend::connect(server.url()).await.unwrap_err();
    }
}

/// The clients connect to an address that was looked up before. Some servers have no TLS 1.3.
#[tokio::test]
async fn a_certificate_needs_the_name_in_the_url_and_no_address() {
    for (protocol, tls) in [("resp2", "TLSv1.2"), ("resp3", "TLSv1.3")] {
        let server = options(AUTHORITY.named("localhost")).with_args(["--tls-protocols", tls]);
        let server = server.start();
        let url = format!("{}?protocol={protocol}", server.url());
        let builder = Backend::builder(url);
        let builder = builder.with_certificates(trusting(&AUTHORITY.certificate()));
        let backend = unpaused(builder).connect().await.unwrap();
        round_trip(&backend).await;
        subscribe(&backend, &key("k")).await;
    }
}

#[tokio::test]
async fn plain_text_to_a_tls_port_and_tls_to_a_plain_port_are_refused() {
    let server = options(AUTHORITY.localhost()).start();
    let plain = format!("redis://127.0.0.1:{}", server.port());
    let connecting = soon("a refusal", Backend::connect(plain));
    let error = connecting.await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");

    let server = RedisServer::start();
    let url = format!("rediss://localhost:{}", server.port());
    let builder = Backend::builder(url).with_certificates(trusting(&AUTHORITY.certificate()));
    let error = soon("a refusal", builder.connect()).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
}

/// Redis responds only if the random bytes of the handshake contain a line end.
#[tokio::test]
async fn a_port_that_ignores_the_handshake_gets_advice_about_tls() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("rediss://{}", silent.local_addr().unwrap());
    let builder = Backend::builder(url).with_certificates(trusting(&AUTHORITY.certificate()));
    let error = builder.with_connect_timeout(SECOND).connect().await;
    assert_error(&error.unwrap_err(), BackendErrorKind::Transient, "no TLS");
}

#[tokio::test]
async fn certificates_for_a_plain_url_are_invalid() {
    let builder = Backend::builder(format!("redis://{}", closed()));
    let builder = builder.with_certificates(trusting(&AUTHORITY.certificate()));
    let error = builder.connect().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Invalid, "rediss://");
}

#[tokio::test]
async fn a_server_may_require_a_client_certificate() {
    let server = options(AUTHORITY.localhost()).with_args(["--tls-auth-clients", "yes"]);
    let server = server.start();
    let builder = Backend::builder(server.url());
    let ours = showing(&AUTHORITY.localhost(), &AUTHORITY);
    let works = unpaused(builder.clone()).with_certificates(ours);
    round_trip(&works.connect().await.unwrap()).await;
    let strangers = showing(&Authority::new().localhost(), &AUTHORITY);
    for certificates in [trusting(&AUTHORITY.certificate()), strangers] {
        let connecting = builder.clone().with_certificates(certificates).connect();
        soon("a refusal", connecting).await.unwrap_err();
    }
}
