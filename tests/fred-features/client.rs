//! lock-fred, without any of its features, with a `Config` that has TLS, a credential provider, or
//! a separate password for sentinels.

use std::sync::Arc;
use std::time::Duration;

use fred::prelude::{Config, Error, ServerConfig};
use fred::rustls::crypto::ring;
use fred::rustls::pki_types::CertificateDer;
use fred::rustls::pki_types::pem::PemObject;
use fred::rustls::{ClientConfig, RootCertStore};
use fred::types::config::{CredentialProvider, Server, TlsConnector};
use lock_core::{LockBackend, LockKey, Locks};
use lock_fred::FredBackend;
use lock_testkit::server::{Authority, RedisCluster, RedisOptions, RedisSentinel};

#[allow(deprecated, reason = "ring has no post-quantum algorithms")]
fn with_tls(server: ServerConfig, authority: Option<&Authority>) -> Config {
    let tls = authority.map(|authority| {
        let certificate = CertificateDer::from_pem_slice(authority.certificate().as_bytes());
        let mut roots = RootCertStore::empty();
        roots.add(certificate.unwrap()).unwrap();
        let config = ClientConfig::builder_with_provider(ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        TlsConnector::from(config.with_no_client_auth()).into()
    });
    Config {
        server,
        tls,
        ..Config::default()
    }
}

/// Takes locks and subscribes.
async fn assert_works(config: Config) {
    let backend = FredBackend::from_config(config);
    let locks = Locks::new(backend.clone());
    for name in ["a", "b", "c"] {
        let lock = locks.lock(name).with_wait(Duration::from_secs(20));
        drop(lock.acquire().await.unwrap());
    }
    let key = LockKey::new("k").unwrap();
    if let Some(wakeups) = backend.wakeups() {
        wakeups.subscribe(&key, None).await.unwrap();
    }
}

#[tokio::test]
async fn the_certificate_is_verified_for_the_host_name() {
    let authority = Authority::new();
    let options = RedisOptions::new().with_tls(authority.named("localhost"));
    let server = options.start();
    let config = ServerConfig::new_centralized("localhost", server.port());
    assert_works(with_tls(config, Some(&authority))).await;
}

#[tokio::test]
async fn the_certificate_is_verified_for_the_name_in_the_settings() {
    let authority = Authority::new();
    let server = RedisOptions::new().with_tls(authority.elsewhere()).start();
    let name = Some("elsewhere.invalid".to_owned());
    let config = ServerConfig::Centralized {
        server: Server::new_with_tls("127.0.0.1", server.port(), name),
    };
    assert_works(with_tls(config, Some(&authority))).await;
}

#[tokio::test]
async fn the_certificates_of_a_cluster_are_verified_for_its_host_names() {
    let authority = Authority::new();
    let options = RedisOptions::new().with_tls(authority.named("localhost"));
    let options = options.with_args([
        "--cluster-announce-hostname",
        "localhost",
        "--cluster-preferred-endpoint-type",
        "hostname",
    ]);
    let cluster = RedisCluster::with(&options, 3, 0);
    let config = ServerConfig::new_clustered(vec![("localhost", cluster.nodes[0].port())]);
    assert_works(with_tls(config, Some(&authority))).await;
}

#[tokio::test]
async fn separate_credentials_for_sentinels_need_our_feature() {
    let secret = || Some("the-secret".to_owned());
    let acquire = async |sentinel: RedisSentinel, for_sentinels, for_primary| {
        let server = ServerConfig::Sentinel {
            hosts: vec![Server::new("127.0.0.1", sentinel.sentinels[0].port())],
            service_name: RedisSentinel::NAME.to_owned(),
            username: None,
            password: for_sentinels,
        };
        let mut config = with_tls(server, None);
        config.password = for_primary;
        let locks = Locks::new(FredBackend::from_config(config));
        locks.lock("k").acquire().await?.release().await
    };
    let protected = RedisSentinel::start_with_password("the-secret");
    let error = acquire(protected, secret(), None).await.unwrap_err();
    let error = error.to_string();
    assert!(error.contains("`fred-sentinel-auth`"), "{error}");
    assert!(!error.contains("the-secret"), "{error}");
    // Sentinels without a password accept that of the primary.
    let open = RedisSentinel::start();
    acquire(open, None, secret()).await.unwrap();
}

#[derive(Debug)]
struct Refreshed;

#[async_trait::async_trait]
impl CredentialProvider for Refreshed {
    async fn fetch(&self, _: Option<&Server>) -> Result<(Option<String>, Option<String>), Error> {
        Ok((None, Some("pw".to_owned())))
    }

    fn refresh_interval(&self) -> Option<Duration> {
        Some(Duration::from_secs(3600))
    }
}

#[tokio::test]
async fn a_credential_provider_logs_in_and_is_dropped_with_the_backend() {
    let server = RedisOptions::new().with_password("pw").start();
    let provider = Arc::new(Refreshed);
    let config = Config {
        server: ServerConfig::new_centralized("127.0.0.1", server.port()),
        credential_provider: Some(provider.clone()),
        ..Config::default()
    };
    assert_works(config).await;
    lock_testkit::eventually("only the application has the provider", async || {
        Arc::strong_count(&provider) == 1
    })
    .await;
}
