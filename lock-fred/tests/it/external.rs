//! Clients that the application made itself, with settings that lock-fred would not choose.

use lock_fred::fred::clients::Client;
use lock_fred::fred::cmd;
use lock_fred::fred::interfaces::{EventInterface, PubsubInterface};
use lock_fred::fred::prelude::{Builder, ClientLike, Config, ReconnectPolicy};
use lock_fred::fred::types::config::Server;
use lock_testkit::stall;

use crate::given::*;
use crate::suite::scale::a_hundred_waiters_do_not_delay_releases;
use crate::suite::support::fixture::Networked;
use crate::suite::support::*;

/// Such a client, and a backend on it.
async fn client_and_backend(url: &str) -> (Client, Backend) {
    let client = client(url).await;
    let backend = Backend::from_client(client.clone()).unwrap();
    (client, backend)
}

lock_testkit::deployment_cases!(Networked<Given<false>>: late_copies);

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

#[tokio::test]
async fn the_clients_of_a_pool_take_turns() {
    let server = RedisServer::start();
    let pool = pool(&server.url(), 2).await;
    let backend = Backend::from_pool(&pool).unwrap();
    for _ in 0..2 {
        round_trip(&backend).await;
    }
    let clients = server.cli(&["CLIENT", "LIST"]).text();
    assert_eq!(clients.matches("cmd=evalsha").count(), 2, "{clients}");
    // One that has lost its connection for good is left out.
    pool.clients()[0].quit().await.unwrap();
    for _ in 0..4 {
        round_trip(&backend).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_waiters_on_one_connection_do_not_delay_its_releases() {
    let server = RedisServer::start();
    let pool = pool(&server.url(), 1).await;
    // Two wait queues, so that a hundred waiters ask the server.
    let clients = [(); 2].map(|()| Locks::new(Backend::from_pool(&pool).unwrap()));
    let clients = clients.map(|locks| locks.with_options(lasting()));
    a_hundred_waiters_do_not_delay_releases(clients, async || {
        // Each has one for all waiters, and one for this client.
        eventually("all wait", async || channels(&server) == 200).await;
        let clients = server.cli(&["CLIENT", "LIST"]).text();
        assert_eq!(clients.matches("cmd=evalsha").count(), 1, "{clients}");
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

/// By default the client sends commands again when a connection breaks. It must not do that with
/// ours.
#[tokio::test]
async fn a_client_that_repeats_commands_does_not_repeat_lock_requests() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (client, backend) = client_and_backend(&proxy.url()).await;
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    backend.release(&key, &mine).await.unwrap();

    // A command of the application, for comparison.
    let increment = proxy.on(Match::command(["INCR"]));
    increment.action(Action::cut_after_forwarding());
    let incr = cmd!("INCR");
    let count: i64 = client.custom(incr, vec!["n"]).await.unwrap();
    assert_eq!(count, 2, "the client does not send twice any more");

    let mine = owner();
    let lose_reply_to = |requests: Match| {
        let first = proxy.on(requests).nth(1);
        first.action(Action::cut_after_forwarding());
        calls(&server, "evalsha")
    };
    let sent_since = |before| calls(&server, "evalsha") - before;

    let before = lose_reply_to(Match::acquire());
    let error = attempt(&backend, &key, &mine).await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    // Our own entry is never busy for us.
    let answer = known(async || attempt(&backend, &key, &mine).await).await;
    granted(Ok(answer));
    assert_eq!(sent_since(before), 2, "sent by itself");

    let before = lose_reply_to(Match::renew());
    let renewal = async || renew(&backend, &key, &mine, TTL, Renew::AtLeast).await;
    let error = renewal().await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    assert_eq!(known(renewal).await, Ownership::Held);
    assert_eq!(sent_since(before), 2, "sent by itself");

    let before = lose_reply_to(Match::release());
    let release = async || backend.release(&key, &mine).await;
    let error = release().await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    assert_eq!(known(release).await, Ownership::Absent);
    assert_eq!(sent_since(before), 2, "sent by itself");
}

/// Repeats a request until there is an answer. Each failed request must be known not to be applied.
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

#[tokio::test(flavor = "multi_thread")]
async fn an_unresponsive_client_reconnects_although_the_callers_runtime_is_not_polled() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = Backend::from_client(client(&proxy.url()).await).unwrap();
    let (key, mine) = (key("k"), owner());
    take(&backend, &key, &mine).await;
    proxy.blackhole();
    let mut idle = tokio::runtime::Builder::new_current_thread();
    let idle = idle.enable_all().build().unwrap();
    let calls = async {
        let start = Moment::now();
        for _ in 0..2 {
            let call = renew(&backend, &key, &mine, TTL, Renew::AtLeast);
            let answer = timeout(20 * MS, call).await;
            // On a busy machine, the client may have reconnected meanwhile.
            assert!(answer.is_err() || start.elapsed() > 400 * MS);
        }
    };
    tokio::task::block_in_place(|| idle.block_on(calls));
    eventually("an answer", async || {
        let call = renew(&backend, &key, &mine, TTL, Renew::AtLeast);
        let answer = timeout(200 * MS, call).await;
        answer.is_ok_and(|answer| answer.is_ok())
    })
    .await;
    idle.shutdown_background();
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

#[tokio::test]
async fn a_client_reconnects_if_its_server_is_a_replica() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = Backend::from_client(client(&proxy.url()).await).unwrap();
    take(&backend, &key("a"), &owner()).await;
    server.cli(&["REPLICAOF", "127.0.0.1", &closed_port().to_string()]);
    let error = attempt(&backend, &key("b"), &owner()).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    server.cli(&["REPLICAOF", "NO", "ONE"]);
    eventually("another connection", async || proxy.connections() == 2).await;
    let mine = owner();
    let answer = known(async || attempt(&backend, &key("b"), &mine).await);
    granted(Ok(answer.await));
}

/// How many connections the client has made since `connections` was created.
async fn made(client: &Client, connections: &mut Connections) -> usize {
    let pong = client.custom::<String, _>(cmd!("PING"), Vec::<String>::new());
    pong.await.unwrap();
    std::iter::from_fn(|| connections.try_recv().ok()).count()
}

type Connections = tokio::sync::broadcast::Receiver<Server>;

#[tokio::test]
async fn an_external_client_reconnects_once_after_an_outage() {
    let mut server = RedisServer::start();
    let (client, backend) = client_and_backend(&server.url()).await;
    round_trip(&backend).await;
    let mut connections = client.reconnect_rx();
    server.stop();
    eventually("the client knows", async || !client.is_connected()).await;
    for _ in 0..20 {
        for error in errors_of_all_calls(&backend, &key("k"), &owner()).await {
            assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
        }
    }
    server.restart_empty();
    eventually("it is connected again", async || client.is_connected()).await;
    assert_eq!(made(&client, &mut connections).await, 1);
    take(&backend, &key("k"), &owner()).await;
    assert_eq!(made(&client, &mut connections).await, 0);
}

#[tokio::test]
async fn an_unresponsive_client_reconnects_once_for_all_its_backends() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let client = client(&proxy.url()).await;
    let backends = [(); 3].map(|()| Backend::from_client(client.clone()).unwrap());
    let [backend, ..] = &backends;
    let (key, mine) = (key("k"), owner());
    take(backend, &key, &mine).await;
    let mut connections = client.reconnect_rx();
    proxy.refuse_new().await;
    proxy.blackhole();
    let unanswered_calls = async || {
        for backend in &backends {
            let call = renew(backend, &key, &mine, TTL, Renew::AtLeast);
            let _ = timeout(20 * MS, call).await;
            sleep(20 * MS).await;
        }
    };
    eventually("the client gives up its connection", async || {
        unanswered_calls().await;
        !client.is_connected()
    })
    .await;
    // Later ones do not make it reconnect again.
    for _ in 0..10 {
        unanswered_calls().await;
    }
    proxy.serve_new().await;
    let renewal = async || renew(backend, &key, &mine, TTL, Renew::AtLeast).await;
    assert_eq!(known(renewal).await, Ownership::Held);
    assert_eq!(made(&client, &mut connections).await, 1);
}

#[tokio::test]
async fn dropped_calls_do_not_reconnect_a_client_that_answers() {
    let server = RedisServer::start();
    let other = client(&server.url()).await;
    let (client, backend) = client_and_backend(&server.url()).await;
    round_trip(&backend).await;
    let mut connections = client.reconnect_rx();
    let dropped_calls = async {
        for _ in 0..20 {
            let (key, mine) = (key("k"), owner());
            let call = attempt(&backend, &key, &mine);
            let _ = timeout(MS / 1000, call).await;
        }
        sleep(SECOND).await;
    };
    let ping = || async {
        let pong = other.custom::<String, _>(cmd!("PING"), Vec::<String>::new());
        pong.await.unwrap();
    };
    let ((), stall) = stall::measure_with(dropped_calls, ping).await;
    if made(&client, &mut connections).await > 0 {
        // The client must answer its last `PING` within half a second.
        stall::fail_unless_stalled(stall, 400 * MS, "the client has reconnected");
    }
}

#[tokio::test]
async fn a_client_that_stopped_reconnecting_is_skipped_until_it_is_initialised_again() {
    let mut server = RedisServer::start();
    let mut builder = builder(&server.url());
    builder.set_policy(ReconnectPolicy::new_constant(1, 10));
    let pool = builder.build_pool(2).unwrap();
    let connected = pool.init().await.unwrap();
    let backend = Backend::from_pool(&pool).unwrap();
    round_trip(&backend).await;
    server.stop();
    // One attempt of each, after 10 ms.
    let ended = soon("the end of both clients", connected).await.unwrap();
    assert!(ended.is_err());
    server.restart_empty();
    for _ in 0..4 {
        let error = attempt(&backend, &key("a"), &owner()).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Transient, "policy");
    }

    pool.clients()[0].init().await.unwrap();
    for n in 0..4 {
        take(&backend, &key(&format!("again {n}")), &owner()).await;
    }
}

#[tokio::test]
async fn a_client_that_waits_to_reconnect_gets_no_requests() {
    let server = RedisServer::start();
    let client = slow_to_reconnect(&server.url(), LASTING).await;
    let backend = Backend::from_client(client.clone()).unwrap();
    round_trip(&backend).await;
    let mut errors = client.error_rx();
    server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    let ended = soon("the end of the connection", errors.recv()).await;
    ended.unwrap();
    assert!(client.is_connected(), "it does not say that it is not");
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
}

#[tokio::test]
async fn a_dropped_call_is_not_sent_later() {
    let server = RedisServer::start();
    let client = slow_to_reconnect(&server.url(), 3 * SECOND).await;
    let backend = Backend::from_client(client.clone()).unwrap();
    round_trip(&backend).await;
    let mut connections = client.reconnect_rx();
    let mut busy = JoinSet::new();
    let told = client.clone();
    busy.spawn(async move { told.force_reconnection().await });
    sleep(100 * MS).await;
    assert!(client.is_connected(), "it does not say that it is not");
    let (key, mine) = (key("late"), owner());
    let call = attempt(&backend, &key, &mine);
    assert!(timeout(50 * MS, call).await.is_err());
    assert!(connections.try_recv().is_err(), "it was not busy");
    let busy = soon("the connection", busy.join_next()).await;
    busy.unwrap().unwrap().unwrap();
    made(&client, &mut connections).await;
    assert!(!exists(&server, "late"));
}

/// A client that pauses for `delay` before it connects again.
async fn slow_to_reconnect(url: &str, delay: Duration) -> Client {
    let mut builder = builder(url);
    let delay = u32::try_from(delay.as_millis()).unwrap();
    builder.set_policy(ReconnectPolicy::new_constant(0, delay));
    let client = builder.build().unwrap();
    client.init().await.unwrap();
    client
}

#[tokio::test]
async fn a_client_that_subscribed_over_resp2_is_refused_with_advice() {
    let server = RedisServer::start();
    let (client, backend) = client_and_backend(&server.url()).await;
    round_trip(&backend).await;
    client.subscribe("news").await.unwrap();
    for error in errors_of_all_calls(&backend, &key("k"), &owner()).await {
        assert_error(&error, BackendErrorKind::Permanent, "RESP3");
    }
}

mod deployments {
    use super::*;

    #[cfg(feature = "sentinel-auth")]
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

    #[cfg(feature = "tls")]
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
    #[cfg(feature = "tls")]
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
