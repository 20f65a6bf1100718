//! Clients that the application made itself, with settings that lock-fred would not choose.

mod rotation;
mod route;
mod sentinel;
mod sharing;

use lock_core::ForceRelease as _;
use lock_fred::fred::clients::Client;
use lock_fred::fred::interfaces::EventInterface;
use lock_fred::fred::prelude::{Builder, ClientLike, Config, ReconnectPolicy};
use lock_fred::fred::types::config::Server;
use lock_fred::fred::{self, cmd};

use crate::fred::given::*;
use crate::support::*;

/// Such a client, and a backend on it.
async fn client_and_backend(url: &str) -> (Client, Backend) {
    let client = client(url).await;
    let backend = Backend::from_client(client.clone()).unwrap();
    (client, backend)
}

#[tokio::test]
async fn external_clients_work() {
    let server = RedisOptions::new().with_password("very-secret").start();
    let pool = pool(&server.url(), 3).await;
    let client = client(&server.url()).await;
    let before = connections(&server);
    for backend in [
        Backend::from_client(client).unwrap(),
        Backend::from_pool(&pool).unwrap(),
    ] {
        round_trip(&backend).await;
        assert!(backend.wakeups().is_some() && !backend.capabilities().resends);
        let shown = format!("{backend:?} {:?}", backend.wakeups());
        assert!(!shown.contains("very-secret"), "{shown}");
    }
    eventually("there are no other connections", async || {
        connections(&server) <= before
    })
    .await;
}

/// Starts to wait for a lock that is held. Returns when only a wake-up can end the wait.
pub(crate) async fn wait_for_wakeup(server: &RedisServer, lock: DistributedLock) -> Waiting {
    let before = calls(server, "evalsha");
    let waiting = start_waiter(lock.with_options(lasting().with_recheck(LASTING)));
    eventually("it has tried again after it subscribed", async || {
        calls(server, "evalsha") >= before + 2
    })
    .await;
    waiting
}

#[tokio::test]
async fn a_client_without_a_reconnect_policy_is_refused() {
    let config = Config::from_url(&format!("redis://:very-secret@{}", closed())).unwrap();
    let builder = Builder::from_config(config);
    for refused in [
        Backend::from_client(builder.build().unwrap()),
        Backend::from_pool(&builder.build_pool(2).unwrap()),
    ] {
        let error = refused.unwrap_err();
        assert_error(&error, BackendErrorKind::Invalid, "reconnect policy");
        assert!(!format!("{error:?}").contains("very-secret"), "{error:?}");
    }
    // For a cluster only the settings of the client are used.
    let config = Config::from_url(&format!("redis-cluster://{}", closed())).unwrap();
    Backend::from_client(Builder::from_config(config).build().unwrap()).unwrap();
}

/// Retries a request until there is a response. Each failed request must be known not to be
/// applied.
async fn known<T>(mut ask: impl AsyncFnMut() -> Result<T, BackendError>) -> T {
    let mut answer = None;
    eventually("an answer", async || match ask().await {
        Ok(known) => {
            answer = Some(known);
            true
        }
        Err(error) => {
            assert!(!error.may_have_been_applied(), "{error}");
            false
        }
    })
    .await;
    answer.unwrap()
}

/// Makes a new backend on `clients` choose their connections: they are in another database than
/// their settings say during its first request.
async fn sharing(clients: &[Client], backend: Result<Backend, BackendError>) -> Backend {
    let backend = backend.unwrap();
    for client in clients {
        command(client, &["SELECT", "1"]).await;
    }
    known(async || backend.inspect(&key("k")).await).await;
    for client in clients {
        command(client, &["SELECT", "0"]).await;
    }
    backend
}

async fn sharing_client(client: &Client) -> Backend {
    let backend = Backend::from_client(client.clone());
    sharing(std::slice::from_ref(client), backend).await
}

/// Sends a command of the application.
async fn command(client: &Client, command: &[&'static str]) -> String {
    let sent = client.custom(cmd!(command[0]), command[1..].to_vec());
    sent.await.unwrap()
}

/// How many connections the client has made since `connections` was created.
async fn made(client: &Client, connections: &mut Connections) -> usize {
    command(client, &["PING"]).await;
    std::iter::from_fn(|| connections.try_recv().ok()).count()
}

type Connections = tokio::sync::broadcast::Receiver<Server>;

/// A client that is forced to reconnect sends its pending commands again.
#[tokio::test]
async fn a_stall_a_list_and_a_check_never_reconnect_the_applications_client() {
    let case = async |is_sharing| {
        let server = RedisServer::start();
        let (client, mut backend) = client_and_backend(&server.url()).await;
        if is_sharing {
            backend = sharing_client(&client).await;
        }
        round_trip(&backend).await;
        let mut connections = client.reconnect_rx();

        server.pause();
        let mut increments = JoinSet::new();
        for _ in 0..10 {
            let client = client.clone();
            increments.spawn(async move { command(&client, &["INCR", "n"]).await });
        }
        let lock = Locks::new(backend.clone()).lock("stalled");
        let (attempt, ()) = tokio::join!(lock.try_acquire(), sleep(5 * SECOND));
        attempt.unwrap_err();
        server.resume();
        increments.join_all().await;

        known(async || backend.list("none:", 10).await).await;
        assert!(!backend.diagnose(&key("k")).await.is_empty());
        round_trip(&backend).await;
        assert_eq!(server.cli(&["GET", "n"]).text(), "10");
        assert_eq!(made(&client, &mut connections).await, 0);
    };
    tokio::join!(case(false), case(true));
}

#[tokio::test]
async fn a_silent_connection_is_replaced_without_the_applications() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (client, backend) = client_and_backend(&proxy.url()).await;
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    let mut connections = client.reconnect_rx();
    proxy.blackhole();
    eventually("a reply", async || {
        let renewal = renew(&backend, &key, &mine, TTL, Renew::AtLeast);
        matches!(timeout(SECOND, renewal).await, Ok(Ok(Ownership::Held)))
    })
    .await;
    assert!(connections.try_recv().is_err(), "the client reconnected");
}

#[tokio::test]
async fn a_replica_is_left_without_reconnecting_the_applications_client() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (client, backend) = client_and_backend(&proxy.url()).await;
    take(&backend, &key("a"), &owner()).await;
    let mut connections = client.reconnect_rx();
    let before = proxy.connections();
    server.cli(&["REPLICAOF", "127.0.0.1", &closed_port().to_string()]);
    let error = attempt(&backend, &key("b"), &owner()).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    server.cli(&["REPLICAOF", "NO", "ONE"]);
    let mine = owner();
    let reply = known(async || attempt(&backend, &key("b"), &mine).await);
    granted(Ok(reply.await));
    assert!(proxy.connections() > before);
    assert_eq!(made(&client, &mut connections).await, 0);
}

mod deployments {
    use super::*;

    #[tokio::test]
    async fn the_sentinel_password_of_an_external_client_is_used() {
        use lock_testkit::server::RedisSentinel;

        let sentinel = RedisSentinel::start_with_password("sentinel-secret");
        for server in &sentinel.servers {
            server.add_user("locks", "pw", "~* &* +@all");
        }
        let ports: Vec<_> = sentinel.sentinels.iter().map(RedisServer::port).collect();
        let nodes = format!("127.0.0.1:{}?node=127.0.0.1:{}", ports[0], ports[1]);
        let service = format!("sentinelServiceName={}", RedisSentinel::NAME);
        let password = "sentinelPassword=sentinel-secret";
        let url = format!("redis-sentinel://locks:pw@{nodes}&{service}&{password}");
        let backend = Backend::from_client(client(&url).await).unwrap();
        let mut wakeup = subscribe(&backend, &key("k")).await;
        round_trip(&backend).await;
        soon("a wake-up", wakeup.notified()).await;
    }

    #[tokio::test]
    async fn the_certificates_of_an_external_client_are_used() {
        use lock_testkit::server::Authority;

        choose_provider();
        let authority = Authority::new();
        let server = RedisOptions::new().with_tls(authority.localhost()).start();
        let port = server.port();
        let mut config = Config::from_url(&format!("redis://localhost:{port}")).unwrap();
        config.tls = Some(trusting(&authority.certificate()).into());
        let mut builder = Builder::from_config(config);
        builder.set_policy(ReconnectPolicy::new_constant(0, 10));
        let client = builder.build().unwrap();
        client.init().await.unwrap();
        let backend = Backend::from_client(client).unwrap();
        round_trip(&backend).await;
        subscribe(&backend, &key("k")).await;
    }

    /// The nodes' certificates name another host than they are reached at.
    #[tokio::test]
    async fn the_host_mapping_of_a_cluster_client_is_used() {
        use lock_fred::fred::prelude::ServerConfig;
        use lock_fred::fred::types::config::{HostMapping, TlsConfig, TlsHostMapping};
        use lock_testkit::server::{Authority, RedisCluster};

        #[derive(Debug)]
        struct Elsewhere;
        impl HostMapping for Elsewhere {
            fn map(&self, _: &std::net::IpAddr, _: &str) -> Option<String> {
                Some("elsewhere.invalid".to_owned())
            }
        }

        choose_provider();
        let authority = Authority::new();
        let options = RedisOptions::new().with_tls(authority.elsewhere());
        let cluster = RedisCluster::with(&options, 3, 0);
        // By its first node: the others are known by how the client maps addresses.
        let mut first = Server::new("127.0.0.1", cluster.nodes[0].port());
        first.tls_server_name = Some("elsewhere.invalid".into());
        let mut server = ServerConfig::new_clustered(Vec::<(String, u16)>::new());
        if let ServerConfig::Clustered { hosts, .. } = &mut server {
            hosts.push(first);
        }
        let config = Config {
            server,
            tls: Some(TlsConfig {
                connector: trusting(&authority.certificate()),
                hostnames: TlsHostMapping::Custom(std::sync::Arc::new(Elsewhere)),
            }),
            ..Config::default()
        };
        let client = Builder::from_config(config).build().unwrap();
        client.init().await.unwrap();
        let backend = Backend::from_client(client).unwrap();
        for name in ["a", "b", "c", "d", "e", "f"] {
            take(&backend, &key(name), &owner()).await;
        }
    }

    #[tokio::test]
    async fn the_settings_of_a_cluster_client_are_used() {
        let cluster = lock_testkit::server::RedisCluster::start();
        let first = &cluster.nodes[0];
        let url = first.url().replace("redis://", "redis-cluster://");
        let client = client(&url).await;
        let before = connections(first);
        let backend = Backend::from_client(client).unwrap();
        assert!(!backend.capabilities().resends);
        for name in ["a", "b", "c", "d"] {
            let (key, mine) = (key(name), owner());
            take(&backend, &key, &mine).await;
            if let Some(wakeups) = backend.wakeups() {
                let mut wakeup = wakeups.subscribe(&key, None).await.unwrap();
                backend.release(&key, &mine).await.unwrap();
                soon("a wake-up", wakeup.notified()).await;
            }
        }
        assert!(connections(first) > before, "the client was used");
    }
}
