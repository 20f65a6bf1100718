//! The deployment cases of lock-testkit on one plain server.

use std::sync::Mutex;

use lock_testkit::deployment::{self, Password, User, UserChange};

use crate::support::fixture::{Deployment, Networked, url_at};
use crate::support::*;

/// Clients with long timeouts, for this version of the protocol.
struct Patient<const RESP: u8>;

impl<const RESP: u8> Deployment for Patient<RESP> {
    type Backend = Backend;
    type Servers = RedisServer;

    async fn client(urls: Vec<String>) -> Backend {
        connected_with_pause(format!("{}?protocol=resp{RESP}", urls[0])).await
    }
}

/// One server, and clients with the default timeouts for this version of the protocol.
struct Defaults<const RESP: u8>(Mutex<RedisServer>);

impl<const RESP: u8> Defaults<RESP> {
    fn builder(ports: &[u16]) -> BackendBuilder {
        Backend::builder(format!("{}?protocol=resp{RESP}", url_at(ports[0])))
    }
}

impl<const RESP: u8> deployment::Deployment for Defaults<RESP> {
    type Backend = Backend;

    async fn start() -> Self {
        Self(Mutex::new(RedisServer::start()))
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.0.lock().unwrap().port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<Backend, BackendError> {
        Self::builder(ports).connect().await
    }

    fn lazy_client(&self, ports: &[u16]) -> Result<Backend, BackendError> {
        Self::builder(ports).connect_lazy()
    }

    async fn misconfigured_clients(&self, ports: &[u16]) -> Vec<(Backend, &'static str)> {
        let client = |url| Backend::builder(url).connect_lazy().unwrap();
        vec![
            (
                client(url_at(ports[0]).replace("//", "//app:wrong@")),
                "password",
            ),
            (client(url_at(ports[0]) + "/99"), "DB index"),
        ]
    }

    fn unknown_error(requests: &[u8]) -> Vec<u8> {
        let lines = requests.split(|byte| *byte == b'\n');
        b"-ERR upstream failure\r\n".repeat(lines.filter(|it| it.starts_with(b"*")).count())
    }

    async fn back_up(&self) {
        assert_eq!(self.0.lock().unwrap().cli(&["SAVE"]).text(), "OK");
    }

    async fn restore(&self) {
        self.0.lock().unwrap().restart();
    }

    async fn change_user(&self, name: &str, change: UserChange) {
        let server = self.0.lock().unwrap();
        match change {
            UserChange::Create => {
                server.add_user(name, name, "~* &* +@all");
            }
            UserChange::Revoke => {
                server.cli(&["ACL", "SETUSER", name, "resetkeys"]);
            }
            UserChange::Drop => {
                server.cli(&["ACL", "DELUSER", name]);
            }
        }
    }

    async fn client_with_user(&self, ports: &[u16], user: User) -> Result<Backend, BackendError> {
        let builder = Self::builder(ports).with_credentials(move || user.credentials());
        builder.connect().await
    }

    async fn set_password(&self, password: &str) {
        self.0
            .lock()
            .unwrap()
            .add_user("app", password, "~* &* +@all");
    }

    async fn client_with_password(
        &self,
        ports: &[u16],
        password: Password,
    ) -> Result<Backend, BackendError> {
        let ask = move || std::future::ready(Ok::<_, !>(("app".into(), password.get())));
        Self::builder(ports).with_credentials(ask).connect().await
    }
}

mod resp2 {
    lock_testkit::backend_tests!(
        deployment = super::Defaults<2>,
        only connections, passwords, broken_node
    );
}

mod resp3 {
    lock_testkit::backend_tests!(
        deployment = super::Defaults<3>,
        except late_copies, distance, addresses, failover, demotion
    );
}

mod patient_resp2 {
    lock_testkit::backend_tests!(
        deployment = super::Networked<super::Patient<2>>,
        only late_copies
    );
}

mod patient_resp3 {
    lock_testkit::backend_tests!(
        deployment = super::Networked<super::Patient<3>>,
        only late_copies, distance
    );
}
