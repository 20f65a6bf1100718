//! The contestants on MySQL and MariaDB.

use std::sync::Arc;

use fencelock::{LockGuard, Locks, MysqlBackend};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use tokio::sync::Mutex;

use super::raw::Held;
use crate::client::{Again, Client, Target, Workload};

pub(crate) fn uncontended(workload: &mut impl Workload) {
    workload.add::<Updates>();
    workload.add::<Again<Updates>>();
    workload.add::<OnMysql>();
    workload.add::<GetLock>();
}

/// For workloads with waiters.
pub(crate) fn contended(workload: &mut impl Workload) {
    workload.add::<GetLock>();
    workload.add::<OnMysql>();
}

/// fencelock with `mysql`.
#[derive(Clone)]
struct OnMysql(Locks);

impl Client for OnMysql {
    type Held = LockGuard;

    fn name() -> String {
        "fencelock (mysql)".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let backend = MysqlBackend::connect(&target.url).await.expect("connected");
        backend.create_table().await.expect("a table");
        Self(Locks::new(backend).with_ttl(target.ttl))
    }

    async fn take(&self, key: &str) -> LockGuard {
        self.0.lock(key).acquire().await.expect("granted")
    }

    async fn give_back(&self, guard: LockGuard) {
        guard.release().await.expect("released");
    }
}

/// Over TCP, like that of fencelock.
async fn connection(target: &Target) -> Arc<Mutex<Conn>> {
    let url = format!("{}?prefer_socket=false", target.url);
    Arc::new(Mutex::new(Conn::from_url(url).await.expect("connected")))
}

/// Two prepared updates of one row. It has one lock, and no ttl.
#[derive(Clone)]
struct Updates(Arc<Mutex<Conn>>);

impl Updates {
    async fn replace_owner(&self, old: &str, new: &str) {
        let text = "UPDATE bare SET owner = ? WHERE id = 1 AND owner = ?";
        let mut connection = self.0.lock().await;
        connection
            .exec_drop(text, (new, old))
            .await
            .expect("an answer");
        assert_eq!(connection.affected_rows(), 1);
    }
}

impl Client for Updates {
    type Held = Held;

    fn name() -> String {
        "two durable updates".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let connection = connection(target).await;
        let table = "CREATE TABLE IF NOT EXISTS bare (id INT PRIMARY KEY, owner VARBINARY(64));
            REPLACE INTO bare VALUES (1, '')";
        connection
            .lock()
            .await
            .query_drop(table)
            .await
            .expect("a table");
        Self(connection)
    }

    async fn take(&self, key: &str) -> Held {
        let held = Held::new(key);
        self.replace_owner("", &held.token).await;
        held
    }

    async fn give_back(&self, held: Held) {
        self.replace_owner(&held.token, "").await;
    }
}

/// A lock of the session.
#[derive(Clone)]
struct GetLock(Arc<Mutex<Conn>>);

impl GetLock {
    async fn call(&self, text: &str, key: &str) {
        let answer = self.0.lock().await.exec_first(text, (key,)).await;
        assert_eq!(answer.expect("an answer"), Some(1));
    }
}

impl Client for GetLock {
    type Held = String;

    fn name() -> String {
        "GET_LOCK".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self(connection(target).await)
    }

    async fn take(&self, key: &str) -> String {
        self.call("SELECT GET_LOCK(?, 10)", key).await;
        key.to_owned()
    }

    async fn give_back(&self, key: String) {
        self.call("SELECT RELEASE_LOCK(?)", &key).await;
    }
}
