//! `fencelock check` on one address that leads to several servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use lock_testkit::server::{PostgresServer, RedisServer};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::common::{Stage, TABLE, Tool};

/// A load balancer. It ends when it is dropped.
struct Balancer {
    port: u16,
    connections: Arc<AtomicUsize>,
    _runtime: Runtime,
}

impl Balancer {
    /// `choose` gets the number of a connection, and returns the port of its server.
    fn start(choose: impl Fn(usize) -> u16 + Send + 'static) -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let port = listener.local_addr().unwrap().port();
        let connections = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&connections);
        let handle = runtime.handle().clone();
        runtime.spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let port = choose(counter.fetch_add(1, Ordering::SeqCst));
                handle.spawn(async move {
                    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                    client.set_nodelay(true)?;
                    server.set_nodelay(true)?;
                    copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        Self {
            port,
            connections,
            _runtime: runtime,
        }
    }
}

/// Checks two independent servers with these `ports`. `url` is that of the first one.
fn check_two_servers(url: &str, ports: [u16; 2]) {
    let stage = Stage::new();
    let check = |balancer: &Balancer| {
        let url = url.replace(&format!(":{}", ports[0]), &format!(":{}", balancer.port));
        let output = Tool::start(stage.tool(["check", "--url", &url])).output();
        (
            output.status.code(),
            String::from_utf8(output.stdout).unwrap(),
        )
    };
    let single = Balancer::start(move |_| ports[0]);
    let (code, text) = check(&single);
    assert!(code == Some(0) && !text.contains("hosts"), "{text}");

    // The last connections are those of the new clients.
    let late = single.connections.load(Ordering::SeqCst).saturating_sub(8);
    // The old primary stays alive, and the new one has none of its locks.
    let failover = Balancer::start(move |number| ports[usize::from(number >= late)]);
    let (code, text) = check(&failover);
    assert!(code == Some(0) && !text.contains("hosts"), "{text}");

    let in_turn = Balancer::start(move |number| ports[number.saturating_sub(late) % 2]);
    let (code, text) = check(&in_turn);
    assert!(
        code == Some(69) && text.contains("independent servers"),
        "{text}"
    );
}

#[test]
fn two_redis_servers_fail_the_check_and_a_failover_does_not() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let url = format!("{}?recovery_pause=30s", servers[0].url());
    check_two_servers(&url, servers.each_ref().map(RedisServer::port));
}

#[test]
fn two_postgres_servers_fail_the_check_and_a_failover_does_not() {
    let servers = [(); 2].map(|()| PostgresServer::start());
    for server in &servers {
        server.sql(TABLE);
    }
    let url = format!("{}?recovery_pause=30s", servers[0].url());
    check_two_servers(&url, servers.each_ref().map(PostgresServer::port));
}
