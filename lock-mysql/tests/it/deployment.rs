//! The deployment cases that need more than a server and a client. `conformance` has the others.

use std::future::ready;
use std::net::Ipv4Addr;
use std::sync::Mutex;

use lock_core::{BackendError, Owner};
use lock_mysql::MysqlBackend;
use lock_testkit::deployment::{Deployment, Password, User, UserChange};
use lock_testkit::server::MysqlServer;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::{SHARED, start, url};

lock_testkit::backend_tests!(deployment = OneServer, except network, failover, demotion, restore);

/// The shared server, and the name of a user for this case.
struct OneServer(String);

impl Deployment for OneServer {
    type Backend = MysqlBackend;
    const TOPIC_GAPS: &[(&str, &str)] = &[
        ("latency", "renewing many locks takes several round trips"),
        ("addresses", "a URL has one host"),
    ];

    async fn start() -> Self {
        Self(Owner::fresh(None).unwrap().expose()[..12].to_owned())
    }

    fn ports(&self) -> Vec<u16> {
        vec![SHARED.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<MysqlBackend, BackendError> {
        MysqlBackend::connect(url(ports[0])).await
    }

    async fn misconfigured_clients(&self, ports: &[u16]) -> Vec<(MysqlBackend, &'static str)> {
        let url = url(ports[0]);
        let client = |url| MysqlBackend::builder(url).connect_lazy().unwrap();
        vec![
            (client(url.replace("secret", "wrong")), "password"),
            #[cfg(feature = "tls-ring")]
            (client(url.replace("disabled", "required")), "TLS"),
        ]
    }

    /// A connection has one statement at a time. The error is 4999.
    fn unknown_error(_: &[u8]) -> Vec<u8> {
        b"\x0f\0\0\x01\xff\x87\x13#HY000broken".to_vec()
    }

    async fn change_user(&self, name: &str, change: UserChange) {
        SHARED.sql(&match change {
            UserChange::Create => format!(
                "CREATE USER {name} IDENTIFIED BY '{name}'; GRANT ALL ON shop.fencelock TO {name}"
            ),
            UserChange::Revoke => format!("REVOKE SELECT, INSERT ON shop.fencelock FROM {name}"),
            UserChange::Drop => format!("DROP USER {name}"),
        });
    }

    async fn client_with_user(
        &self,
        ports: &[u16],
        user: User,
    ) -> Result<MysqlBackend, BackendError> {
        let builder =
            MysqlBackend::builder(url(ports[0])).with_credentials(move || user.credentials());
        builder.connect().await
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
        let ask = move || ready(Ok::<_, !>((user.clone(), password.get())));
        MysqlBackend::builder(url(ports[0]))
            .with_credentials(ask)
            .connect()
            .await
    }
}

/// Two servers behind one address. `read_only` does not stop the account of the clients.
struct Switched([MysqlServer; 2], TcpProxy);

impl Deployment for Switched {
    type Backend = MysqlBackend;

    async fn start() -> Self {
        let servers = [start(), start()];
        servers[0].sql("GRANT ALL ON *.* TO app");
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
    lock_testkit::backend_tests!(deployment = super::Switched, only failover, demotion);
}

struct Restored(Mutex<MysqlServer>);

impl Deployment for Restored {
    type Backend = MysqlBackend;

    async fn start() -> Self {
        Self(Mutex::new(start()))
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.0.lock().unwrap().port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<MysqlBackend, BackendError> {
        MysqlBackend::connect(url(ports[0])).await
    }

    fn lazy_client(&self, ports: &[u16]) -> Result<MysqlBackend, BackendError> {
        MysqlBackend::builder(url(ports[0])).connect_lazy()
    }

    async fn back_up(&self) {
        let server = self.0.lock().unwrap();
        server.sql("USE shop; CREATE TABLE backup AS SELECT * FROM fencelock");
    }

    async fn restore(&self) {
        let mut server = self.0.lock().unwrap();
        server.sql("USE shop; REPLACE fencelock SELECT * FROM backup");
        server.restart();
    }
}

mod restored {
    lock_testkit::backend_tests!(deployment = super::Restored, only restore);
}
