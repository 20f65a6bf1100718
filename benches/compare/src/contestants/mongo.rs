//! The contestants on MongoDB.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use distributed_lock_core::traits::{DistributedLock as _, LockHandle as _};
use distributed_lock_mongo::MongoDistributedLock;
use distributed_lock_mongo::handle::MongoLockHandle;
use fencelock::{LockGuard, Locks, MongodbBackend};
use mongodb::Database;
use mongodb::bson::doc;

use super::raw::Held;
use crate::client::{Again, Client, Target, Workload};

pub(crate) fn uncontended(workload: &mut impl Workload) {
    workload.add::<Raw>();
    workload.add::<Again<Raw>>();
    workload.add::<OnMongodb>();
    workload.add::<DistributedLock>();
}

/// fencelock with `mongodb`.
#[derive(Clone)]
struct OnMongodb(Locks);

impl Client for OnMongodb {
    type Held = LockGuard;

    fn name() -> String {
        "fencelock (mongodb)".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let backend = MongodbBackend::connect(&target.url)
            .await
            .expect("connected");
        backend.create_collection().await.expect("a collection");
        Self(Locks::new(backend).with_ttl(target.ttl))
    }

    async fn take(&self, key: &str) -> LockGuard {
        self.0.lock(key).acquire().await.expect("granted")
    }

    async fn give_back(&self, guard: LockGuard) {
        guard.release().await.expect("released");
    }
}

async fn database(target: &Target) -> Database {
    let client = mongodb::Client::with_uri_str(&target.url).await;
    client
        .expect("a URL")
        .default_database()
        .expect("a database")
}

/// The two commands of fencelock, through the driver alone. It has one lock.
#[derive(Clone)]
struct Raw {
    database: Database,
    id: String,
    version: Arc<AtomicI64>,
}

impl Raw {
    async fn write(&self, record: &str) {
        let version = self.version.fetch_add(1, Ordering::Relaxed);
        let fields = doc! {
            "record": { "$literal": record },
            "version": version + 1,
            "written": "$$NOW",
            "delete_after": { "$add": ["$$NOW", 86_400_000] },
        };
        let statement = doc! {
            "q": { "_id": &self.id, "version": version },
            "u": [{ "$set": fields }],
            "upsert": version == 0,
        };
        let concern = doc! { "w": "majority", "j": true, "wtimeout": 10_000 };
        let command = doc! {
            "update": "bare", "updates": [statement], "writeConcern": concern, "maxTimeMS": 10_000,
        };
        let answer = self.database.run_command(command).await.expect("an answer");
        assert_eq!(answer.get_i32("n"), Ok(1), "{answer}");
    }
}

impl Client for Raw {
    type Held = Held;

    fn name() -> String {
        "raw driver".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let database = database(target).await;
        let index = doc! { "name": "end", "key": { "delete_after": 1 }, "expireAfterSeconds": 0 };
        let create = doc! { "createIndexes": "bare", "indexes": [index] };
        database.run_command(create).await.expect("a collection");
        Self {
            database,
            id: Held::new("").token,
            version: Arc::default(),
        }
    }

    async fn take(&self, key: &str) -> Held {
        let held = Held::new(key);
        self.write(&held.token).await;
        held
    }

    async fn give_back(&self, _: Held) {
        self.write("").await;
    }
}

/// distributed-lock, with the default write concern of a replica set: a majority. Its `acquire`
/// begins with the same single command as its `try_acquire`.
#[derive(Clone)]
struct DistributedLock(Database);

impl Client for DistributedLock {
    type Held = MongoLockHandle;

    fn name() -> String {
        "distributed-lock".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self(database(target).await)
    }

    async fn take(&self, key: &str) -> MongoLockHandle {
        let lock = MongoDistributedLock::new(key.to_owned(), self.0.clone(), None, None);
        lock.acquire(None).await.expect("granted")
    }

    async fn give_back(&self, handle: MongoLockHandle) {
        handle.release().await.expect("an answer");
    }
}
