//! The contestants on etcd. The baselines use the messages of lock-etcd.

#[path = "../../../../lock-etcd/src/client/keys.rs"]
#[allow(dead_code, reason = "only a part of it is used")]
mod keys;
#[path = "../../../../lock-etcd/src/client/messages.rs"]
#[allow(dead_code, reason = "only a part of it is used")]
mod messages;

use fencelock::{EtcdBackend, LockGuard, Locks};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::client::{Again, Client, PATIENCE, Target, Workload};
use keys::Keys;
use messages::{Call, LeaseGrant, Txn};

/// For workloads without contention.
pub(crate) fn uncontended(workload: &mut impl Workload) {
    workload.add::<Bare>();
    workload.add::<Again<Bare>>();
    workload.add::<OnEtcd>();
    workload.add::<LockCall>();
}

/// For workloads with waiters.
pub(crate) fn contended(workload: &mut impl Workload) {
    workload.add::<LockCall>();
    workload.add::<OnEtcd>();
}

/// fencelock with `etcd`.
#[derive(Clone)]
struct OnEtcd(Locks);

impl Client for OnEtcd {
    type Held = LockGuard;

    fn name() -> String {
        "fencelock (etcd)".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let backend = EtcdBackend::connect(&target.url).await.expect("connected");
        let locks = Locks::new(backend).with_ttl(target.ttl);
        Self(locks.with_op_timeout(PATIENCE))
    }

    async fn take(&self, key: &str) -> LockGuard {
        self.0.lock(key).acquire().await.expect("granted")
    }

    async fn give_back(&self, guard: LockGuard) {
        guard.release().await.expect("released");
    }
}

/// A new lease, a transaction that puts the key if it is free, and a deletion. It cannot wait.
#[derive(Clone)]
struct Bare {
    channel: Channel,
    ttl: i64,
}

impl Bare {
    async fn call<C: Call>(&self, request: C) -> C::Response {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.expect("connected");
        let path = C::PATH.try_into().expect("a path");
        let response = grpc.unary(tonic::Request::new(request), path, ProstCodec::default());
        response.await.expect("answered").into_inner()
    }
}

impl Client for Bare {
    type Held = Keys;

    fn name() -> String {
        "raw tonic".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let endpoint = Endpoint::from_shared(target.url.replace("etcd:", "http:"));
        Self {
            channel: endpoint.expect("a URL").connect().await.expect("connected"),
            ttl: target.ttl_millis() / 1000,
        }
    }

    async fn take(&self, key: &str) -> Keys {
        let lease = self.call(LeaseGrant { ttl: self.ttl }).await.id;
        let key = Keys::one(key.as_bytes());
        let put = Txn {
            compare: vec![key.are_absent()],
            success: vec![key.put(b"owner".into(), Some(lease))],
            failure: Vec::new(),
        };
        assert!(self.call(put).await.succeeded, "the key is free");
        key
    }

    async fn give_back(&self, key: Keys) {
        let success = vec![key.delete()];
        self.call(Txn {
            success,
            ..Txn::default()
        })
        .await;
    }
}

/// The service `v3lockpb.Lock`, in which the server runs the code of `etcdctl lock`. All locks of
/// a client have one lease.
#[derive(Clone)]
struct LockCall(Bare, i64);

#[derive(Clone, prost::Message)]
struct Lock {
    #[prost(tag = "1", string)]
    name: String,
    #[prost(tag = "2", int64)]
    lease: i64,
}

#[derive(Clone, prost::Message)]
struct Locked {
    #[prost(tag = "2", string)]
    key: String,
}

#[derive(Clone, prost::Message)]
struct Unlock {
    #[prost(tag = "1", string)]
    key: String,
}

impl Call for Lock {
    const PATH: &'static str = "/v3lockpb.Lock/Lock";
    type Response = Locked;
}

impl Call for Unlock {
    const PATH: &'static str = "/v3lockpb.Lock/Unlock";
    type Response = ();
}

impl Client for LockCall {
    type Held = String;

    fn name() -> String {
        "etcd's lock call".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let bare = Bare::connect(target).await;
        // Longer than any run, so that it needs no renewal.
        let lease = bare.call(LeaseGrant { ttl: 86_400 }).await.id;
        Self(bare, lease)
    }

    async fn take(&self, key: &str) -> String {
        let (name, lease) = (key.to_owned(), self.1);
        self.0.call(Lock { name, lease }).await.key
    }

    async fn give_back(&self, key: String) {
        self.0.call(Unlock { key }).await;
    }
}
