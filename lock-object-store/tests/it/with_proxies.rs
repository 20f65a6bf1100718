//! The deployment cases, on MinIO. They have the default timeouts.

use std::sync::Mutex;

use lock_core::{BackendError, Locks};
use lock_object_store::ObjectStoreBackend;
use lock_testkit::deployment::{Deployment, Password};
use lock_testkit::server::Directory;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::server::{KEYS, Kind, Server, new_folder};
use crate::{SECOND, connect};

/// A folder on the shared MinIO.
struct OneServer(String);

impl Deployment for OneServer {
    type Backend = ObjectStoreBackend;
    const TOPIC_GAPS: &[(&str, &str)] = &[
        ("latency", "renewing many locks takes several round trips"),
        ("addresses", "a bucket has one address"),
        ("failover", "a bucket has no primary"),
        ("demotion", "a bucket has no primary"),
        ("passwords", "the store has no `with_credentials`"),
        ("users", "the store has no `with_credentials`"),
    ];
    const HAS_COSTLY_REQUESTS: bool = true;
    const ROUND_TRIPS: u32 = 3;
    // The headers and the body.
    const WRITES_PER_RENEWAL: u32 = 2;

    fn is_here() -> bool {
        Kind::Minio.is_here()
    }

    async fn start() -> Self {
        Self(new_folder())
    }

    fn ports(&self) -> Vec<u16> {
        vec![Kind::Minio.shared().port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<ObjectStoreBackend, BackendError> {
        connect(&Kind::Minio.shared().url(ports[0], &self.0)).await
    }

    async fn misconfigured_clients(
        &self,
        ports: &[u16],
    ) -> Vec<(ObjectStoreBackend, &'static str)> {
        let url = Kind::Minio.shared().url(ports[0], &self.0);
        let wrong = [KEYS[0], ("AWS_SECRET_ACCESS_KEY", "wrong")];
        let client = |url: &str, keys| {
            let builder = ObjectStoreBackend::builder(url).with_variables(keys);
            builder.connect_lazy().unwrap()
        };
        vec![
            (client(&url, wrong), "credentials"),
            (
                client(&url.replace("//locks", "//missing"), [KEYS[0], KEYS[1]]),
                "bucket",
            ),
        ]
    }

    fn unknown_error(requests: &[u8]) -> Vec<u8> {
        let count = String::from_utf8_lossy(requests)
            .matches(" HTTP/1.1\r\n")
            .count();
        b"HTTP/1.1 599 Broken\r\nContent-Length: 0\r\n\r\n".repeat(count)
    }
}

/// A MinIO that restarts with another secret key, or with older data.
struct Rotated(Mutex<Server>);

impl Deployment for Rotated {
    type Backend = ObjectStoreBackend;

    fn is_here() -> bool {
        Kind::Minio.is_here()
    }

    async fn start() -> Self {
        Self(Mutex::new(Server::start(Kind::Minio)))
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.0.lock().unwrap().port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<ObjectStoreBackend, BackendError> {
        let url = self.0.lock().unwrap().url(ports[0], "folder");
        let secret = self.0.lock().unwrap().secret.clone();
        let keys = [KEYS[0], ("AWS_SECRET_ACCESS_KEY", &secret)];
        ObjectStoreBackend::builder(url)
            .with_variables(keys)
            .connect()
            .await
    }

    fn lazy_client(&self, ports: &[u16]) -> Result<ObjectStoreBackend, BackendError> {
        let url = self.0.lock().unwrap().url(ports[0], "folder");
        ObjectStoreBackend::builder(url)
            .with_variables(KEYS)
            .connect_lazy()
    }

    async fn back_up(&self) {
        self.0.lock().unwrap().restart_after("cp -a data backup");
    }

    async fn restore(&self) {
        self.0
            .lock()
            .unwrap()
            .restart_after("rm -r data && mv backup data");
    }

    async fn set_password(&self, password: &str) {
        let mut server = self.0.lock().unwrap();
        server.secret = format!("dummy-{password}");
        server.restart();
    }

    /// A client reads its key once.
    async fn client_with_password(
        &self,
        ports: &[u16],
        _: Password,
    ) -> Result<ObjectStoreBackend, BackendError> {
        self.client(ports).await
    }
}

mod rotated {
    lock_testkit::backend_tests!(deployment = super::Rotated, only refusals, restore);
}

#[tokio::test]
async fn a_client_that_replaces_a_silent_one_needs_no_new_token() {
    let Some(server) = Kind::Minio.is_here().then(|| Kind::Minio.shared()) else {
        return;
    };
    let (proxy, directory) = (TcpProxy::start(server.port()), Directory::new());
    let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, file) = (
        format!("http://{}", service.local_addr().unwrap()),
        directory.path().join("token"),
    );
    std::fs::write(&file, "dummy").unwrap();
    let builder = ObjectStoreBackend::builder(server.url(proxy.port(), &new_folder()))
        .with_variables([
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*address),
            (
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
                file.to_str().unwrap(),
            ),
            // A client that overlooked those would ask this address.
            ("AWS_METADATA_ENDPOINT", &*address),
        ]);
    let answer_once = async {
        let (mut client, _) = service.accept().await.unwrap();
        assert!(client.read(&mut [0; 4096]).await.unwrap() > 0);
        let body = r#"{"AccessKeyId": "dummy-id", "SecretAccessKey": "dummy-secret", "Token": "",
            "Expiration": "2099-01-01T00:00:00Z"}"#;
        let answer = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
        client.write_all(answer.as_bytes()).await.unwrap();
    };
    let (backend, ()) = tokio::join!(builder.connect(), answer_once);
    let guard = Locks::new(backend.unwrap())
        .lock("k")
        .acquire()
        .await
        .unwrap();
    proxy.silence();
    let before = guard.deadline();
    lock_testkit::eventually("the lock is renewed", async || {
        assert!(guard.is_held());
        guard.deadline() > before + SECOND
    })
    .await;
}

mod deployment {
    lock_testkit::backend_tests!(deployment = super::OneServer, except refusals, restore);
}
