//! The baselines: what the clients cost without a lock library.

use fred::interfaces::{ClientLike, KeysInterface, LuaInterface};
use fred::types::{Expiration, SetOptions};
use futures_util::future::join_all;
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;

use super::script::Script;
use crate::client::{Client, PATIENCE, Target};

/// The usual compare-and-delete.
const DELETE: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) else return 0 end";

script!(DELETE_IF_OURS, DELETE);

/// 32 hexadecimal digits, like an owner.
pub(crate) fn token() -> String {
    format!("{:032x}", fastrand::u128(..))
}

/// A key that is held, and its value.
pub(crate) struct Held {
    pub(crate) key: String,
    pub(crate) token: String,
}

impl Held {
    pub(crate) fn new(key: &str) -> Self {
        Self {
            key: key.to_owned(),
            token: token(),
        }
    }
}

/// `SET NX PX` and compare-and-delete through redis-rs.
#[derive(Clone)]
pub(crate) struct Redis {
    connection: MultiplexedConnection,
    ttl: i64,
}

pub(super) async fn redis(url: &str) -> MultiplexedConnection {
    let client = redis::Client::open(url).expect("a URL");
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(PATIENCE))
        .set_response_timeout(Some(PATIENCE));
    let connection = client.get_multiplexed_async_connection_with_config(&config);
    let mut connection = connection.await.expect("a connection");
    load(&mut connection, &[&DELETE_IF_OURS]).await;
    connection
}

pub(crate) async fn load(connection: &mut MultiplexedConnection, scripts: &[&Script]) {
    for script in scripts {
        let loaded: String = redis::cmd("SCRIPT")
            .arg("LOAD")
            .arg(script.source)
            .query_async(connection)
            .await
            .expect("the script is loaded");
        assert_eq!(loaded, script.sha1);
    }
}

impl Redis {
    pub(crate) fn connection(&self) -> MultiplexedConnection {
        self.connection.clone()
    }

    pub(crate) async fn try_take(&self, key: &str) -> Option<Held> {
        let held = Held::new(key);
        let set: bool = redis::cmd("SET")
            .arg(&held.key)
            .arg(&held.token)
            .arg("NX")
            .arg("PX")
            .arg(self.ttl)
            .query_async(&mut self.connection())
            .await
            .expect("an answer");
        set.then_some(held)
    }
}

impl Client for Redis {
    type Held = Held;

    const SENDS: &[&str] = &["set", "evalsha"];

    fn name() -> String {
        "raw redis-rs".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self {
            connection: redis(&target.url).await,
            ttl: target.ttl_millis(),
        }
    }

    async fn take(&self, key: &str) -> Held {
        self.try_take(key).await.expect("free")
    }

    async fn give_back(&self, held: Held) {
        let deleted: u8 = redis::cmd("EVALSHA")
            .arg(&DELETE_IF_OURS.sha1)
            .arg(1)
            .arg(&held.key)
            .arg(&held.token)
            .query_async(&mut self.connection.clone())
            .await
            .expect("an answer");
        assert_eq!(deleted, 1);
    }
}

/// `SET NX PX` and compare-and-delete at several servers at once.
#[derive(Clone)]
pub(crate) struct RedisOnAll(Vec<Redis>);

impl Client for RedisOnAll {
    type Held = Vec<Held>;

    fn name() -> String {
        "raw redis-rs, all at once".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let servers = target
            .urls()
            .into_iter()
            .map(|url| async move { Redis::connect(&Target::new(url.to_owned())).await });
        Self(join_all(servers).await)
    }

    async fn take(&self, key: &str) -> Vec<Held> {
        join_all(self.0.iter().map(|server| server.take(key))).await
    }

    async fn give_back(&self, held: Vec<Held>) {
        let held = self.0.iter().zip(held);
        join_all(held.map(|(server, held)| server.give_back(held))).await;
    }
}

/// `SET NX PX` and compare-and-delete through fred.
#[derive(Clone)]
pub(crate) struct Fred {
    connection: fred::clients::Client,
    ttl: i64,
}

async fn fred(url: &str) -> fred::clients::Client {
    let config = fred::types::config::Config::from_url(url).expect("a URL");
    let client = fred::types::Builder::from_config(config)
        .build()
        .expect("a client");
    client.init().await.expect("a connection");
    let loaded = client.script_load(DELETE_IF_OURS.source).await;
    let loaded: String = loaded.expect("the script is loaded");
    assert_eq!(loaded, DELETE_IF_OURS.sha1);
    client
}

impl Client for Fred {
    type Held = Held;

    const SENDS: &[&str] = &["set", "evalsha"];

    fn name() -> String {
        "raw fred".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self {
            connection: fred(&target.url).await,
            ttl: target.ttl_millis(),
        }
    }

    async fn take(&self, key: &str) -> Held {
        let held = Held::new(key);
        let expiry = Some(Expiration::PX(self.ttl));
        let set: Option<String> = self
            .connection
            .set(
                held.key.as_str(),
                held.token.as_str(),
                expiry,
                Some(SetOptions::NX),
                false,
            )
            .await
            .expect("an answer");
        assert!(set.is_some(), "{key} is busy");
        held
    }

    async fn give_back(&self, held: Held) {
        let deleted: u8 = self
            .connection
            .evalsha(
                DELETE_IF_OURS.sha1.as_str(),
                held.key.as_str(),
                held.token.as_str(),
            )
            .await
            .expect("an answer");
        assert_eq!(deleted, 1);
    }
}
