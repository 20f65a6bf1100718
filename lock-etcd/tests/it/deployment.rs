//! The deployment cases of lock-testkit.

use std::future::ready;
use std::io::Write as _;
use std::process::Stdio;
use std::sync::Mutex;

use lock_core::{BackendError, LockBackend as _};
use lock_etcd::EtcdBackend;
use lock_testkit::deployment::{Deployment, Password, User, UserChange};
use lock_testkit::server::{EtcdCluster, EtcdServer};

use crate::support::*;

fn url(user: &str, ports: &[u16]) -> String {
    let members: Vec<_> = ports.iter().map(|it| format!("127.0.0.1:{it}")).collect();
    format!("etcd://{user}{}/locks/", members.join(","))
}

/// The shared server.
struct OneMember;

impl Deployment for OneMember {
    type Backend = EtcdBackend;
    const TOPIC_GAPS: &[(&str, &str)] = &[("latency", "a renewal takes several round trips")];
    const ROUND_TRIPS: u32 = 3;
    // Three requests, and the control frames of HTTP/2.
    const WRITES_PER_RENEWAL: u32 = 7;

    fn is_here() -> bool {
        EtcdServer::is_here()
    }

    async fn start() -> Self {
        Self
    }

    fn ports(&self) -> Vec<u16> {
        vec![SHARED.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<EtcdBackend, BackendError> {
        EtcdBackend::connect(url("", ports)).await
    }

    /// Each `HEADERS` frame of HTTP/2 gets one that ends its stream, with gRPC's status `UNKNOWN`.
    fn unknown_error(mut requests: &[u8]) -> Vec<u8> {
        const FIELDS: &[u8] = b"\x88\x0f\x10\x10application/grpc\0\x0bgrpc-status\x012";
        let mut answers = Vec::new();
        while let Some(([_, high, low, kind, _, stream @ ..], rest)) =
            requests.split_first_chunk::<9>()
        {
            if *kind == 1 {
                let header = [0, 0, u8::try_from(FIELDS.len()).unwrap(), 1, 5];
                answers.extend([&header[..], stream, FIELDS].concat());
            }
            requests = rest
                .get(u16::from_be_bytes([*high, *low]).into()..)
                .unwrap_or_default();
        }
        answers
    }
}

struct WithUsers(EtcdServer);

impl Deployment for WithUsers {
    type Backend = EtcdBackend;

    fn is_here() -> bool {
        EtcdServer::is_here()
    }

    async fn start() -> Self {
        let server = EtcdServer::start();
        require_login(&server, "first");
        Self(server)
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.0.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<EtcdBackend, BackendError> {
        EtcdBackend::connect(url("root:root@", ports)).await
    }

    async fn misconfigured_clients(&self, ports: &[u16]) -> Vec<(EtcdBackend, &'static str)> {
        let client = EtcdBackend::connect_lazy(url("app:wrong@", ports));
        vec![(client.unwrap(), "password")]
    }

    async fn change_user(&self, name: &str, change: UserChange) {
        let user = |arguments: &[&str]| {
            self.0
                .cli(&[&["--user=root:root", "user"], arguments].concat())
        };
        match change {
            UserChange::Create => {
                user(&["add", &format!("{name}:{name}")]);
                user(&["grant-role", name, "locks"])
            }
            UserChange::Revoke => user(&["revoke-role", name, "locks"]),
            UserChange::Drop => user(&["delete", name]),
        };
    }

    async fn client_with_user(
        &self,
        ports: &[u16],
        user: User,
    ) -> Result<EtcdBackend, BackendError> {
        let builder =
            EtcdBackend::builder(url("app@", ports)).with_credentials(move || user.credentials());
        builder.connect().await
    }

    async fn set_password(&self, password: &str) {
        let mut etcdctl = self.0.etcdctl();
        etcdctl.args("--user=root:root user passwd app --interactive=false".split(' '));
        let mut etcdctl = etcdctl
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        writeln!(etcdctl.stdin.take().unwrap(), "{password}").unwrap();
        assert!(etcdctl.wait().unwrap().success());
    }

    async fn client_with_password(
        &self,
        ports: &[u16],
        password: Password,
    ) -> Result<EtcdBackend, BackendError> {
        let ask = move || ready(Ok::<_, !>((String::new(), password.get())));
        let builder = EtcdBackend::builder(url("app@", ports));
        builder.with_credentials(ask).connect().await
    }
}

struct Restored(Mutex<EtcdServer>);

impl Deployment for Restored {
    type Backend = EtcdBackend;
    // They follow the revision, which only the operator can raise after a restore.
    const TOKENS_OUTLAST_A_RESTORE: bool = false;

    fn is_here() -> bool {
        EtcdServer::is_here()
    }

    async fn start() -> Self {
        Self(Mutex::new(EtcdServer::start()))
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.0.lock().unwrap().port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<EtcdBackend, BackendError> {
        EtcdBackend::connect(url("", ports)).await
    }

    fn lazy_client(&self, ports: &[u16]) -> Result<EtcdBackend, BackendError> {
        EtcdBackend::connect_lazy(url("", ports))
    }

    async fn back_up(&self) {
        let mut server = self.0.lock().unwrap();
        wait_until_saved(&server);
        server.back_up();
    }

    async fn restore(&self) {
        self.0.lock().unwrap().restore();
    }
}

/// The leader comes first.
struct ThreeMembers(EtcdCluster, usize);

impl Deployment for ThreeMembers {
    type Backend = EtcdBackend;

    fn is_here() -> bool {
        EtcdServer::is_here()
    }

    async fn start() -> Self {
        let cluster = EtcdCluster::start();
        let leader = cluster.leader();
        Self(cluster, leader)
    }

    fn ports(&self) -> Vec<u16> {
        let members = self.0.members.iter().cycle().skip(self.1).take(3);
        members.map(EtcdServer::port).collect()
    }

    async fn client(&self, ports: &[u16]) -> Result<EtcdBackend, BackendError> {
        EtcdBackend::connect(url("", ports)).await
    }

    async fn demote(&self) {
        self.0.cut_off(Some(self.1));
    }
}

mod one_member {
    lock_testkit::backend_tests!(
        deployment = super::OneMember,
        except passwords, refusals, misconfiguration, users, restore, failover, demotion
    );
}

mod with_users {
    lock_testkit::backend_tests!(
        deployment = super::WithUsers,
        only passwords, refusals, misconfiguration, users
    );
}

mod restored {
    lock_testkit::backend_tests!(deployment = super::Restored, only restore);
}

mod three_members {
    lock_testkit::backend_tests!(deployment = super::ThreeMembers, only failover, demotion);
}

#[tokio::test]
async fn renewals_and_spare_leases_work_through_the_proxy_of_etcd() {
    need_etcd!();
    let proxy = SHARED.grpc_proxy();
    let (client, key) = (
        connect(&format!("{}/grpc-proxy/", proxy.url())).await,
        key("k"),
    );
    for _ in 0..3 {
        let owner = take(&client, &key, LASTING).await;
        renew(&client, &key, &owner, LASTING).await;
        client.release(&key, &owner).await.unwrap();
    }
}
