//! What the tests share.

use std::sync::LazyLock;
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, BackendErrorKind, LockBackend as _, LockKey, Locks, Moment, Owner,
    Ownership, Renew, RenewRequest,
};
use lock_etcd::EtcdBackend;
pub(crate) use lock_testkit::eventually;
use lock_testkit::server::EtcdServer;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// A ttl that is longer than any test.
pub(crate) const LASTING: Duration = Duration::from_secs(300);

/// How long to wait for something that is certain to happen.
pub(crate) const BOUND: Duration = Duration::from_secs(60);

/// For all tests that do not disturb their server.
pub(crate) static SHARED: LazyLock<EtcdServer> = LazyLock::new(EtcdServer::start);

/// Skips the test if there is no etcd.
macro_rules! need_etcd {
    () => {
        if !lock_testkit::server::EtcdServer::is_here() {
            return;
        }
    };
}
pub(crate) use need_etcd;

/// A busy machine can exceed the time limit for connecting.
pub(crate) async fn connect(url: &str) -> EtcdBackend {
    let start = Moment::now();
    loop {
        match EtcdBackend::connect(url).await {
            Ok(backend) => return backend,
            Err(error) => {
                let is_transient = error.kind() == BackendErrorKind::Transient;
                assert!(is_transient && start.elapsed() < BOUND, "{error}");
            }
        }
        tokio::time::sleep(SECOND / 10).await;
    }
}

/// Locks with time limits for a busy machine.
pub(crate) async fn locks(url: &str) -> Locks {
    let locks = Locks::new(connect(url).await).with_ttl(LASTING);
    locks.with_op_timeout(BOUND).with_wait(BOUND)
}

/// Call this before a kill. The tested etcd 3.4 acknowledges a write before it saves it, if it is
/// the only member. It saves the write before it acknowledges the next one.
pub(crate) fn wait_until_saved(server: &EtcdServer) {
    let version = server.metric("etcd_server_version{server_version=\"3.4.");
    if version == Some(1.0) {
        server.cli(&["del", "nothing"]);
    }
}

pub(crate) fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

pub(crate) fn owner() -> Owner {
    Owner::fresh(None).unwrap()
}

pub(crate) async fn is_granted(client: &EtcdBackend, request: AcquireRequest<'_>) -> bool {
    matches!(
        client.try_acquire(request).await.unwrap(),
        Attempt::Granted(_)
    )
}

pub(crate) async fn take(client: &EtcdBackend, key: &LockKey, ttl: Duration) -> Owner {
    let owner = owner();
    assert!(is_granted(client, AcquireRequest::new(key, &owner, ttl)).await);
    owner
}

pub(crate) async fn renew(client: &EtcdBackend, key: &LockKey, owner: &Owner, ttl: Duration) {
    let renewal = RenewRequest::new(key, owner, ttl, Renew::AtLeast);
    let answer = client.renew(&[renewal]).await.remove(0);
    assert_eq!(answer.unwrap(), Ownership::Held);
}

pub(crate) async fn remaining(client: &EtcdBackend, key: &LockKey) -> Duration {
    let holder = client.inspect(key).await.unwrap();
    holder.expect("the lock is held").remaining.unwrap()
}

/// The keys on the shared server that begin with `prefix`.
pub(crate) fn keys_in(prefix: &str) -> Vec<String> {
    let keys = SHARED.cli(&["get", "--prefix", "--keys-only", prefix]);
    let keys = keys.lines().filter(|line| !line.is_empty());
    keys.map(str::to_owned).collect()
}

/// Turns authentication on. The user `app` has the permissions that the guide names.
pub(crate) fn require_login(server: &EtcdServer, password: &str) {
    for command in [
        "user add root:root",
        "user grant-role root root",
        &format!("user add app:{password}"),
        "role add locks",
        "role grant-permission locks --prefix=true readwrite /locks/",
        "user grant-role app locks",
        "auth enable",
    ] {
        server.cli(&command.split(' ').collect::<Vec<_>>());
    }
}

/// The leases in the output of `etcdctl get -w=fields`, as `etcdctl lease` takes them.
pub(crate) fn leases_in(fields: &str) -> Vec<String> {
    let leases = fields
        .lines()
        .filter_map(|it| it.strip_prefix("\"Lease\" : "));
    leases
        .map(|it| format!("{:x}", it.parse::<i64>().unwrap()))
        .collect()
}

/// Enters the queue of a busy lock, and stays there without further attempts.
pub(crate) async fn enqueue(client: &EtcdBackend, key: &LockKey) -> lock_core::Place {
    let owner = owner();
    let mut request = AcquireRequest::new(key, &owner, LASTING);
    request.max_silence = LASTING;
    let Attempt::Busy(busy) = client.try_acquire(request).await.unwrap() else {
        panic!("the lock is free");
    };
    assert!(!is_granted(client, request.with_place(busy.place.as_ref())).await);
    busy.place.unwrap()
}
