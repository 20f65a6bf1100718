//! The first contact with a TLS server: the URL gets a lock, or the error says what to write.

use lock_core::ForceRelease as _;
use lock_testkit::server::{Authority, Directory, RedisCluster, RedisSentinel};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::tls_files::parameter;
use crate::setups::tls::{AUTHORITY, options};
use crate::support::*;

const NAME_THE_CA: &str = "or of its self-signed certificate, with cacert=FILE in the URL";
const NAME_THE_CERTIFICATE: &str = "the server's own certificate with cacert=FILE in the URL";
const WRITE_REDISS: &str = "write rediss:// instead of redis://";

/// Checks the errors of connecting and of an attempt, and the finding of `fencelock check`.
async fn assert_advises(url: &str, kind: BackendErrorKind, advice: &str) {
    let builder = || unpaused(Backend::builder(url));
    let error = builder().connect().await.unwrap_err();
    assert_error(&error, kind, advice);

    let lock = Locks::new(builder().connect_lazy().unwrap()).lock("k");
    let error = lock
        .with_options(lasting())
        .try_acquire()
        .await
        .unwrap_err();
    assert!(printed(&error).contains(advice), "{error}");

    let backend = builder().connect_lazy().unwrap();
    let findings = format!("{:?}", backend.diagnose(&key("k")).await);
    assert!(findings.contains(advice), "{findings}");
}

/// Checks the connections for commands and for wake-ups.
async fn assert_locks(url: &str) {
    for protocol in ["resp2", "resp3"] {
        let backend = connected(format!("{url}&protocol={protocol}")).await;
        let mut wakeup = subscribe(&backend, &key("k")).await;
        round_trip(&backend).await;
        soon("a wake-up", wakeup.notified()).await;
    }
}

#[tokio::test]
async fn a_private_ca_needs_cacert() {
    let directory = Directory::new();
    let server = options(AUTHORITY.localhost()).start();
    let url = server.url();
    assert_advises(&url, BackendErrorKind::Permanent, NAME_THE_CA).await;
    let other = parameter(&directory, "cacert", &Authority::new().certificate());
    let with_other = format!("{url}?{other}");
    assert_advises(&with_other, BackendErrorKind::Permanent, NAME_THE_CA).await;
    let cacert = parameter(&directory, "cacert", &AUTHORITY.certificate());
    assert_locks(&format!("{url}?{cacert}")).await;
}

#[tokio::test]
async fn a_self_signed_certificate_needs_cacert_and_no_name() {
    for names in [&["localhost"][..], &[]] {
        let directory = Directory::new();
        let identity = Authority::self_signed(names);
        let cacert = parameter(&directory, "cacert", identity.certificate());
        let server = options(identity).start();
        assert_advises(&server.url(), BackendErrorKind::Permanent, NAME_THE_CA).await;
        assert_locks(&format!("{}?{cacert}", server.url())).await;
    }
}

/// The name is long, because an error quotes only the start of the client library's text.
#[tokio::test]
async fn a_certificate_for_another_name_must_itself_be_in_cacert() {
    let directory = Directory::new();
    let identity = AUTHORITY.named(&["elsewhere"; 20].join("."));
    let server = options(identity.clone()).start();
    let cacert = parameter(&directory, "cacert", &AUTHORITY.certificate());
    let url = format!("{}?{cacert}", server.url());
    assert_advises(&url, BackendErrorKind::Permanent, NAME_THE_CERTIFICATE).await;
    parameter(&directory, "cacert", identity.certificate());
    assert_locks(&url).await;
}

#[tokio::test]
async fn the_advice_says_that_the_certificates_of_the_builder_override_cacert() {
    let server = options(AUTHORITY.localhost()).start();
    let stranger = trusting(&Authority::new().certificate());
    let builder = unpaused(Backend::builder(server.url())).with_certificates(stranger);
    let error = builder.connect().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "`with_certificates`");
}

#[tokio::test]
async fn a_url_without_tls_for_a_tls_port_needs_rediss() {
    let server = options(AUTHORITY.localhost()).start();
    let port = server.port();
    for url in [
        format!("redis://127.0.0.1:{port}"),
        format!("redis://:pw@127.0.0.1:{port}"),
        format!("redis://:pw@127.0.0.1:{port}?protocol=resp3"),
    ] {
        assert_advises(&url, BackendErrorKind::Transient, WRITE_REDISS).await;
    }
}

/// The TLS proxies of hosted services do not all close the connection.
#[tokio::test]
async fn a_port_that_ignores_plain_text_or_sends_an_alert_may_need_rediss() {
    const ALERT: &[u8] = b"\x15\x03\x03\x00\x02\x02\x46";
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", silent.local_addr().unwrap());
    let lock = Locks::new(Backend::builder(&url).connect_lazy().unwrap()).lock("k");
    let builder = Backend::builder(url).with_connect_timeout(SECOND);
    let (connected, attempt) = tokio::join!(builder.connect(), lock.try_acquire());
    let error = connected.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, WRITE_REDISS);
    let error = attempt.unwrap_err();
    assert!(printed(&error).contains(WRITE_REDISS), "{error}");

    let alerting = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", alerting.local_addr().unwrap());
    let alert_all = async {
        loop {
            let (mut stream, _) = alerting.accept().await.unwrap();
            drop(stream.read(&mut [0; 1024]).await);
            drop(stream.write_all(ALERT).await);
        }
    };
    tokio::select! {
        () = assert_advises(&url, BackendErrorKind::Transient, WRITE_REDISS) => {}
        () = alert_all => unreachable!(),
    }
}

#[tokio::test]
async fn a_closed_port_gets_no_advice_about_tls() {
    let builder = unpaused(Backend::builder(format!("redis://{}", closed())));
    let error = builder.connect().await.unwrap_err();
    assert!(!error.to_string().contains("TLS"), "{error}");
}

#[tokio::test]
async fn clusters_and_sentinels_give_the_same_advice() {
    let options = RedisOptions::new().with_tls(AUTHORITY.localhost());
    let cluster = RedisCluster::with(&options, 1, 0);
    let node = format!("cluster://localhost:{}", cluster.nodes[0].port());
    let sentinels = RedisSentinel::with(&options);
    let port = sentinels.sentinels[0].port();
    let sentinel = format!("sentinel://localhost:{port}/{}", RedisSentinel::NAME);
    for rest in [node, sentinel] {
        for (scheme, advice) in [("rediss", NAME_THE_CA), ("redis", WRITE_REDISS)] {
            let url = format!("{scheme}-{rest}");
            let lock = Locks::new(Backend::builder(&url).connect_lazy().unwrap()).lock("k");
            eventually("an attempt returns the advice", async || {
                printed(&lock.try_acquire().await.unwrap_err()).contains(advice)
            })
            .await;
        }
    }
}
