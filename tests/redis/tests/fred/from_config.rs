//! Backends from a `Config` that the application made, with settings that lock-fred would not
//! choose.

use lock_fred::fred::prelude::{Builder, ClientLike, Config};
use lock_fred::fred::types::config::Server;
use lock_fred::fred::{self, cmd};

use crate::support::*;

#[tokio::test]
async fn locks_stay_in_the_database_of_the_config_whatever_the_client_selects() {
    let server = RedisOptions::new().with_password("very-secret").start();
    let config = Config::from_url(&format!("{}/2", server.url())).unwrap();
    let client = Builder::from_config(config).build().unwrap();
    client.init().await.unwrap();
    let _: String = client.custom(cmd!("SELECT"), vec!["1"]).await.unwrap();
    let backend = Backend::from_config(client.client_config());
    take(&backend, &key("k"), &owner()).await;
    let by_url = connected(format!("{}/2", server.url())).await;
    busy(attempt(&by_url, &key("k"), &owner()).await);
    let shown = format!("{backend:?} {:?}", backend.wakeups());
    assert!(!shown.contains("very-secret"), "{shown}");
}

mod deployments {
    use super::*;

    #[tokio::test]
    async fn the_sentinel_password_is_used() {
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
        let backend = external(&url);
        let mut wakeup = subscribe(&backend, &key("k")).await;
        round_trip(&backend).await;
        soon("a wake-up", wakeup.notified()).await;
    }

    #[tokio::test]
    async fn the_certificates_are_used() {
        use lock_testkit::server::Authority;

        let authority = Authority::new();
        let server = RedisOptions::new().with_tls(authority.localhost()).start();
        let port = server.port();
        let mut config = Config::from_url(&format!("redis://localhost:{port}")).unwrap();
        config.tls = Some(trusting(&authority.certificate()).into());
        let backend = Backend::from_config(config);
        round_trip(&backend).await;
        subscribe(&backend, &key("k")).await;
    }

    /// The nodes' certificates name another host than they are reached at.
    #[tokio::test]
    async fn the_host_mapping_of_a_cluster_is_used() {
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
        let backend = Backend::from_config(config);
        for name in ["a", "b", "c", "d", "e", "f"] {
            take(&backend, &key(name), &owner()).await;
        }
    }

    #[tokio::test]
    async fn the_settings_of_a_cluster_are_used() {
        let cluster = lock_testkit::server::RedisCluster::start();
        let first = &cluster.nodes[0];
        let url = first.url().replace("redis://", "redis-cluster://");
        let backend = external(&url);
        for name in ["a", "b", "c", "d"] {
            let (key, mine) = (key(name), owner());
            take(&backend, &key, &mine).await;
            if let Some(wakeups) = backend.wakeups() {
                let mut wakeup = wakeups.subscribe(&key, None).await.unwrap();
                backend.release(&key, &mine).await.unwrap();
                soon("a wake-up", wakeup.notified()).await;
            }
        }
    }
}
