//! The deployment cases of lock-testkit, on replica sets of three.

use std::future::ready;
use std::sync::Mutex;

use lock_core::BackendError;
use lock_mongodb::MongodbBackend;
use lock_testkit::deployment::{Deployment, Password, User, UserChange};
use lock_testkit::server::{MongodbReplicaSet, MongodbServer};
use mongodb::bson::doc;

use crate::support::{SECURE, SET, new_name, start_set, url_through};

lock_testkit::backend_tests!(
    deployment = Primary,
    except addresses, failover, demotion, restore, users
);

/// The primary of the shared set, with `directConnection`, and the name of a user for this case.
/// Otherwise the driver would learn the members' own addresses, and bypass the proxies.
struct Primary(String);

fn url(ports: &[u16]) -> String {
    url_through(&SET.members[0], ports[0])
}

impl Deployment for Primary {
    type Backend = MongodbBackend;
    const ROUND_TRIPS: u32 = 4;

    fn is_here() -> bool {
        MongodbServer::is_here()
    }

    async fn start() -> Self {
        Self(new_name())
    }

    fn ports(&self) -> Vec<u16> {
        vec![SET.members[0].port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<MongodbBackend, BackendError> {
        MongodbBackend::connect(url(ports)).await
    }

    async fn misconfigured_clients(&self, ports: &[u16]) -> Vec<(MongodbBackend, &'static str)> {
        let client = |url| MongodbBackend::builder(url).connect_lazy().unwrap();
        vec![
            (client(url(ports).replace("//", "//app:wrong@")), "password"),
            (client(url(ports) + "&replicaSet=other"), "replicaSet"),
        ]
    }

    /// A connection has one command at a time. This is an `OP_MSG` that responds to it.
    fn unknown_error(request: &[u8]) -> Vec<u8> {
        let mut body = vec![0; 5];
        let error = doc! { "ok": 0, "code": 4999, "errmsg": "broken" };
        error.to_writer(&mut body).unwrap();
        let length = u32::try_from(16 + body.len()).unwrap().to_le_bytes();
        [
            &length,
            &[0; 4],
            &request[4..8],
            &2013_u32.to_le_bytes(),
            &body[..],
        ]
        .concat()
    }

    async fn set_password(&self, password: &str) {
        let primary = &SET.members[0];
        let change = doc! { "updateUser": &self.0, "pwd": password };
        if primary.try_run("shop", change).is_err() {
            let user = doc! { "createUser": &self.0, "pwd": password, "roles": ["readWrite"] };
            primary.run("shop", user);
        }
    }

    async fn client_with_password(
        &self,
        ports: &[u16],
        password: Password,
    ) -> Result<MongodbBackend, BackendError> {
        let user = self.0.clone();
        let ask = move || ready(Ok::<_, !>((user.clone(), password.get())));
        let builder = MongodbBackend::builder(url(ports)).with_credentials(ask);
        builder.connect().await
    }
}

/// A set of its own, in which the driver finds the members.
struct Discovered(Mutex<MongodbReplicaSet>);

fn seeds(ports: &[u16]) -> String {
    let hosts = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
    format!("mongodb://{}/shop?replicaSet=set", hosts.join(","))
}

impl Discovered {
    fn copy(&self, from: &str, to: &str) {
        let command = doc! { "aggregate": from, "pipeline": [{ "$out": to }], "cursor": {} };
        self.0.lock().unwrap().members[0].run("shop", command);
    }
}

impl Deployment for Discovered {
    type Backend = MongodbBackend;

    fn is_here() -> bool {
        MongodbServer::is_here()
    }

    async fn start() -> Self {
        Self(Mutex::new(start_set()))
    }

    fn ports(&self) -> Vec<u16> {
        let set = self.0.lock().unwrap();
        set.members.iter().map(MongodbServer::port).collect()
    }

    async fn client(&self, ports: &[u16]) -> Result<MongodbBackend, BackendError> {
        MongodbBackend::connect(seeds(ports)).await
    }

    fn lazy_client(&self, ports: &[u16]) -> Result<MongodbBackend, BackendError> {
        MongodbBackend::builder(seeds(ports)).connect_lazy()
    }

    async fn demote(&self) {
        self.0.lock().unwrap().make_primary(1);
    }

    async fn back_up(&self) {
        self.copy("fencelock", "backup");
    }

    async fn restore(&self) {
        self.copy("backup", "fencelock");
        let mut set = self.0.lock().unwrap();
        set.members[0].restart();
        set.make_primary(0);
    }
}

mod discovered {
    lock_testkit::backend_tests!(
        deployment = super::Discovered,
        only addresses, failover, demotion, restore
    );
}

/// A standalone server that checks permissions.
struct Secure;

impl Deployment for Secure {
    type Backend = MongodbBackend;

    fn is_here() -> bool {
        MongodbServer::is_here()
    }

    async fn start() -> Self {
        Self
    }

    fn ports(&self) -> Vec<u16> {
        vec![SECURE.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<MongodbBackend, BackendError> {
        MongodbBackend::connect(url_through(&SECURE, ports[0])).await
    }

    async fn change_user(&self, name: &str, change: UserChange) {
        let command = match change {
            UserChange::Create => doc! { "createUser": name, "pwd": name, "roles": ["readWrite"] },
            UserChange::Revoke => doc! { "updateUser": name, "roles": [] },
            UserChange::Drop => doc! { "dropUser": name },
        };
        SECURE.run("shop", command);
    }

    async fn client_with_user(
        &self,
        ports: &[u16],
        user: User,
    ) -> Result<MongodbBackend, BackendError> {
        let builder = MongodbBackend::builder(url_through(&SECURE, ports[0]));
        builder
            .with_credentials(move || user.credentials())
            .connect()
            .await
    }
}

mod secure {
    lock_testkit::backend_tests!(deployment = super::Secure, only users);
}
