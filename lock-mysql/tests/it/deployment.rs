//! The deployment cases of lock-testkit.

use std::convert::Infallible;
use std::future::ready;
use std::net::Ipv4Addr;

use lock_core::{BackendError, Owner};
use lock_mysql::MysqlBackend;
use lock_testkit::deployment::{Deployment, Password};
use lock_testkit::deployment_cases;
use lock_testkit::server::MysqlServer;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::{SHARED, start, url};

deployment_cases!(
    OneServer: connections, late_copies, distance, slowness, passwords, refusals, capacity, silence
);

/// The shared server, and the name of a user for this case.
struct OneServer(String);

impl Deployment for OneServer {
    type Backend = MysqlBackend;
    const ROUND_TRIPS: u32 = 4;

    async fn start() -> Self {
        Self(Owner::fresh(None).unwrap().expose()[..12].to_owned())
    }

    fn ports(&self) -> Vec<u16> {
        vec![SHARED.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<MysqlBackend, BackendError> {
        MysqlBackend::connect(url(ports[0])).await
    }

    async fn set_password(&self, password: &str) {
        let user = &self.0;
        SHARED.sql(&format!(
            "CREATE USER IF NOT EXISTS '{user}'; ALTER USER '{user}' IDENTIFIED BY '{password}'; \
             GRANT SELECT, INSERT, UPDATE, DELETE ON shop.fencelock TO '{user}'"
        ));
    }

    async fn client_with_password(
        &self,
        ports: &[u16],
        password: Password,
    ) -> Result<MysqlBackend, BackendError> {
        let user = self.0.clone();
        let ask = move || ready(Ok::<_, Infallible>((user.clone(), password.get())));
        MysqlBackend::builder(url(ports[0]))
            .with_credentials(ask)
            .connect()
            .await
    }
}

/// Two servers behind one address.
struct Switched([MysqlServer; 2], TcpProxy);

impl Deployment for Switched {
    type Backend = MysqlBackend;

    async fn start() -> Self {
        let servers = [start(), start()];
        let proxy = TcpProxy::start(servers[0].port());
        Self(servers, proxy)
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.1.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<MysqlBackend, BackendError> {
        MysqlBackend::connect(url(ports[0])).await
    }

    async fn demote(&self) {
        let [old, new] = &self.0;
        new.sql(&old.sql(
            "SET GLOBAL read_only = 1; SELECT CONCAT('INSERT shop.fencelock VALUES (0x', \
             CONCAT_WS(',', HEX(name), version, written, ends, '0x'), HEX(record), ');') \
             FROM shop.fencelock",
        ));
        self.1.redirect((Ipv4Addr::LOCALHOST, new.port()).into());
    }
}

mod switched {
    lock_testkit::deployment_cases!(super::Switched: failover);
}
