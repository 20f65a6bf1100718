//! lock-fred, without any of its features, on a client that has TLS, its own resolver, a
//! credential provider, or a separate password for sentinels.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fred::bytes_utils::Str;
use fred::prelude::{Builder, Client, ClientLike, Config, Error, ReconnectPolicy, ServerConfig};
use fred::rustls::pki_types::CertificateDer;
use fred::rustls::pki_types::pem::PemObject;
use fred::rustls::{ClientConfig, RootCertStore};
use fred::types::Resolve;
use fred::types::config::{CredentialProvider, Server, TlsConnector};
use lock_core::backend::force::Verdict;
use lock_core::{ForceRelease, LockBackend, LockKey, Locks};
use lock_fred::FredBackend;
use lock_testkit::server::{
    Authority, Port, RedisCluster, RedisOptions, RedisSentinel, RedisServer,
};

/// Returns one address for every name.
struct Fixed(SocketAddr);

#[async_trait::async_trait]
impl Resolve for Fixed {
    async fn resolve(&self, _: Str, _: u16) -> Result<Vec<SocketAddr>, Error> {
        Ok(vec![self.0])
    }
}

fn client(server: ServerConfig, authority: Option<&Authority>) -> Client {
    let tls = authority.map(|authority| {
        let certificate = CertificateDer::from_pem_slice(authority.certificate().as_bytes());
        let mut roots = RootCertStore::empty();
        roots.add(certificate.unwrap()).unwrap();
        let config = ClientConfig::builder().with_root_certificates(roots);
        TlsConnector::from(config.with_no_client_auth()).into()
    });
    let mut builder = Builder::from_config(Config {
        server,
        tls,
        ..Config::default()
    });
    builder.set_policy(ReconnectPolicy::new_constant(0, 10));
    builder.build().unwrap()
}

/// Takes locks and subscribes, and checks that the backend does so over its own connections.
async fn assert_works(client: Client) {
    client.init().await.unwrap();
    let backend = FredBackend::from_client(client).unwrap();
    let locks = Locks::new(backend.clone());
    for name in ["a", "b", "c"] {
        let lock = locks.lock(name).with_wait(Duration::from_secs(20));
        drop(lock.acquire().await.unwrap());
    }
    let key = LockKey::new("k").unwrap();
    if let Some(wakeups) = backend.wakeups() {
        wakeups.subscribe(&key, None).await.unwrap();
    }
    let findings = backend.diagnose(&key).await;
    let connection = findings
        .iter()
        .find(|finding| finding.topic == "connection");
    assert_eq!(connection.unwrap().verdict, Verdict::Passed, "{findings:?}");
}

#[tokio::test]
async fn the_certificate_is_verified_for_the_host_name() {
    let authority = Authority::new();
    let options = RedisOptions::new().with_tls(authority.named("localhost"));
    let server = options.start();
    let config = ServerConfig::new_centralized("localhost", server.port());
    assert_works(client(config, Some(&authority))).await;
}

#[tokio::test]
async fn the_certificate_is_verified_for_the_name_in_the_settings() {
    let authority = Authority::new();
    let server = RedisOptions::new().with_tls(authority.elsewhere()).start();
    let name = Some("elsewhere.invalid".to_owned());
    let config = ServerConfig::Centralized {
        server: Server::new_with_tls("127.0.0.1", server.port(), name),
    };
    assert_works(client(config, Some(&authority))).await;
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
    assert_works(client(config, Some(&authority))).await;
}

#[tokio::test]
async fn the_resolver_of_the_client_is_used() {
    let authority = Authority::new();
    let options = RedisOptions::new().with_tls(authority.named("localhost"));
    let encrypted = options.start();
    let plain = RedisServer::start();
    // The system's resolver leads to this port, where no server listens.
    let closed = Port::free();
    for (server, authority) in [(&plain, None), (&encrypted, Some(&authority))] {
        let config = ServerConfig::new_centralized("localhost", closed.number());
        let client = client(config, authority);
        let address = SocketAddr::from(([127, 0, 0, 1], server.port()));
        client.set_resolver(Arc::new(Fixed(address))).await;
        assert_works(client).await;
    }
}

#[tokio::test]
async fn sentinels_get_their_own_password() {
    let password = "sentinel-secret";
    let sentinel = RedisSentinel::start_with_password(password);
    let config = ServerConfig::Sentinel {
        hosts: vec![Server::new("127.0.0.1", sentinel.sentinels[0].port())],
        service_name: RedisSentinel::NAME.to_owned(),
        username: None,
        password: Some(password.to_owned()),
    };
    assert_works(client(config, None)).await;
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
async fn a_dropped_backend_leaves_no_task_that_refreshes_credentials() {
    let server = RedisOptions::new().with_password("pw").start();
    let provider = Arc::new(Refreshed);
    let mut builder = Builder::from_config(Config {
        server: ServerConfig::new_centralized("127.0.0.1", server.port()),
        credential_provider: Some(provider.clone()),
        ..Config::default()
    });
    builder.set_policy(ReconnectPolicy::new_constant(0, 10));
    let client = builder.build().unwrap();
    let before = Arc::strong_count(&provider);
    assert_works(client.clone()).await;
    lock_testkit::eventually("only the application has the provider", async || {
        Arc::strong_count(&provider) == before
    })
    .await;
}
