//! A quorum of redis-rs, fred and PostgreSQL, with the default timeouts, whose stores are slow.

use fencelock::{Connector, PostgresBackend, Quorum};
use lock_testkit::deployment::Deployment;
use lock_testkit::server::PostgresServer;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::task::JoinSet;

use crate::support::*;

struct Mixed([RedisServer; 2], PostgresServer);

impl Deployment for Mixed {
    type Backend = Quorum;

    async fn start() -> Self {
        let postgres = PostgresServer::start();
        postgres.sql(PostgresBackend::TABLE);
        Self([RedisServer::start(), RedisServer::start()], postgres)
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.0[0].port(), self.0[1].port(), self.1.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<Quorum, BackendError> {
        let schemes = ["redis://", "fred+redis://", "postgres://postgres@"].into_iter();
        let urls = schemes
            .zip(ports)
            .map(|(it, port)| format!("{it}127.0.0.1:{port}"));
        let members = Connector::from_urls(urls).connect().await?.members();
        Ok(Quorum::new(members.into_iter().map(|member| member as _)).unwrap())
    }
}

lock_testkit::backend_tests!(deployment = Mixed, only slowness);

#[tokio::test]
async fn a_shutdown_that_succeeds_leaves_no_entry_at_the_slowest_store() {
    let servers = Mixed::start().await;
    let proxy = TcpProxy::start(servers.1.port());
    let mut ports = servers.ports();
    ports[2] = proxy.port();
    for round in 0..12 {
        proxy.set_delay(SECOND / 200 * round);
        let locks = Locks::new(servers.client(&ports).await.unwrap());
        let mut tasks = JoinSet::new();
        for task in 0..32 {
            let lock = locks.lock(("k", round, task % 16));
            tasks.spawn(async move { while lock.acquire().await.is_ok() {} });
        }
        tokio::time::sleep(SECOND / 2).await;
        while !locks.shutdown().await {}
        let entries = "SELECT count(*) FROM fencelock WHERE owner IS NOT NULL AND ends > now()";
        assert_eq!(servers.1.sql(entries), "0", "round {round}");
    }
}
