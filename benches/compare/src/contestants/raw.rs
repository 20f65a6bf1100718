//! The baselines: what the clients cost without a lock library.

use fred::interfaces::{ClientLike, KeysInterface, LuaInterface};
use fred::types::{Expiration, RespVersion, SetOptions};
use futures_util::future::join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, IntoConnectionInfo};

use super::script::Script;
use crate::client::{Client, PATIENCE, Target};

/// The usual compare-and-delete.
const DELETE: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) else return 0 end";

script!(DELETE_IF_OURS, DELETE);
script!(
    ACQUIRE,
    lua!(
        "../../../../lock-redis-core/src/locks/lua",
        "take_free",
        "acquire_free",
        "prelude",
        "queue",
        "holders",
        "acquire_arguments",
        "rights",
        "acquire"
    )
);
script!(
    RELEASE,
    lua!(
        "../../../../lock-redis-core/src/locks/lua",
        "no_queues",
        "release_many",
        "release_held",
        "queue",
        "serve",
        "prelude",
        "holders",
        "release"
    )
);
script!(
    FIRST_ACQUIRE,
    lua!(
        "../../../../tests/released/tests/wire",
        "acquire_free",
        "prelude",
        "acquire"
    )
);
script!(
    FIRST_RELEASE,
    lua!(
        "../../../../tests/released/tests/wire",
        "release_held",
        "prelude",
        "release"
    )
);

script!(ACQUIRE_BY_INCR, with_integer_counter(ACQUIRE.source).leak());

/// The script, with `INCR` and `INCRBY` in place of the `SET` that reads and writes the counter.
fn with_integer_counter(script: &str) -> String {
    let set = "local last = try('SET', fence, now, 'PX', keep, 'GET')";
    let incr = "local next, time = try('INCR', fence), now + 0
        if next <= time then
          try('INCRBY', fence, time - next)
          if next < time - time % 3e8 then try('PEXPIRE', fence, keep) end
          return taken, now
        end";
    assert!(script.contains(set));
    script.replace(set, &format!("{incr} {set}"))
}

/// How long a fencing counter is kept, in milliseconds.
const KEEP: i64 = 24 * 60 * 60 * 1000;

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

/// The settings of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConnectionSettings {
    /// The client's defaults: small packets wait until earlier ones are acknowledged.
    Default,
    /// Like lock-redis and lock-fred: RESP3, and everything is sent at once (`TCP_NODELAY`).
    Fencelock,
}

async fn redis(url: &str, connection_settings: ConnectionSettings) -> MultiplexedConnection {
    let mut info = url.into_connection_info().expect("a URL");
    if connection_settings == ConnectionSettings::Fencelock {
        let tcp = info.tcp_settings().clone().set_nodelay(true);
        let settings = info.redis_settings().clone();
        let settings = settings.set_protocol(redis::ProtocolVersion::RESP3);
        info = info.set_tcp_settings(tcp).set_redis_settings(settings);
    }
    let client = redis::Client::open(info).expect("a URL");
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(PATIENCE))
        .set_response_timeout(Some(PATIENCE));
    let connection = client.get_multiplexed_async_connection_with_config(&config);
    let mut connection = connection.await.expect("a connection");
    load(&mut connection, &[&DELETE_IF_OURS, &ACQUIRE, &RELEASE]).await;
    load(
        &mut connection,
        &[&FIRST_ACQUIRE, &FIRST_RELEASE, &ACQUIRE_BY_INCR],
    )
    .await;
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
            connection: redis(&target.url, ConnectionSettings::Default).await,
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

/// The scripts of lock-redis, sent by redis-rs over a connection like that of lock-redis. The
/// difference to fencelock is the cost of lock-redis and lock-core. `FIRST`: the scripts of the
/// first release. `INCR`: see [`with_integer_counter`].
#[derive(Clone)]
pub(crate) struct OurScripts<const FIRST: bool = false, const INCR: bool = false> {
    connection: MultiplexedConnection,
    ttl: i64,
}

fn fence(key: &str) -> String {
    format!("{{{key}}}:fencelock:fence")
}

fn queue(key: &str) -> String {
    format!("{{{key}}}:fencelock:queue")
}

fn wake(key: &str) -> String {
    format!("{{{key}}}:fencelock:wake")
}

impl<const FIRST: bool, const INCR: bool> Client for OurScripts<FIRST, INCR> {
    type Held = Held;

    const SENDS: &[&str] = &["evalsha"];

    fn name() -> String {
        let scripts = if FIRST { "first scripts" } else { "scripts" };
        let counter = if INCR { " with INCR" } else { "" };
        format!("our {scripts}{counter}, raw redis-rs")
    }

    async fn connect(target: &Target) -> Self {
        Self {
            connection: redis(&target.url, ConnectionSettings::Fencelock).await,
            ttl: target.ttl_millis(),
        }
    }

    async fn take(&self, key: &str) -> Held {
        let held = Held::new(key);
        let mut connection = self.connection.clone();
        let mut command = redis::cmd("EVALSHA");
        if FIRST {
            command.arg(&FIRST_ACQUIRE.sha1).arg(2);
            command.arg(&held.key).arg(fence(key));
            command.arg(&held.token).arg(self.ttl).arg(1).arg("");
            command.arg(KEEP).arg("");
            let reply = command.query_async(&mut connection).await;
            let (word, _, _): (String, u64, u64) = reply.expect("an answer");
            assert_eq!(word, "granted");
        } else {
            let script = if INCR { &ACQUIRE_BY_INCR } else { &ACQUIRE };
            command.arg(&script.sha1).arg(3);
            command.arg(&held.key).arg(fence(key)).arg(queue(key));
            command.arg(&held.token).arg(self.ttl);
            command.arg(KEEP).arg("PUBLISH");
            let reply = command.query_async(&mut connection).await;
            let reply: String = reply.expect("an answer");
            assert!(reply.starts_with("granted "), "{reply}");
        }
        held
    }

    async fn give_back(&self, held: Held) {
        let (script, keys, queue) = if FIRST {
            (&FIRST_RELEASE, 1, None)
        } else {
            (&RELEASE, 2, Some(queue(&held.key)))
        };
        let mut command = redis::cmd("EVALSHA");
        command.arg(&script.sha1).arg(keys).arg(&held.key);
        command.arg(queue).arg(&held.token);
        command.arg(wake(&held.key)).arg("PUBLISH");
        let mut connection = self.connection.clone();
        if FIRST {
            let reply = command.query_async(&mut connection).await;
            let (word,): (String,) = reply.expect("an answer");
            assert_eq!(word, "held");
        } else {
            let reply = command.query_async(&mut connection).await;
            let reply: String = reply.expect("an answer");
            assert_eq!(reply, "released h");
        }
    }
}

/// `SET NX PX` and compare-and-delete through fred.
#[derive(Clone)]
pub(crate) struct Fred {
    connection: fred::clients::Client,
    ttl: i64,
}

async fn fred(url: &str, connection_settings: ConnectionSettings) -> fred::clients::Client {
    let config = fred::types::config::Config::from_url(url).expect("a URL");
    let mut builder = fred::types::Builder::from_config(config);
    if connection_settings == ConnectionSettings::Fencelock {
        builder
            .with_config(|config| config.version = RespVersion::RESP3)
            .with_connection_config(|connection| connection.tcp.nodelay = Some(true));
    }
    let client = builder.build().expect("a client");
    client.init().await.expect("a connection");
    for script in [&DELETE_IF_OURS, &ACQUIRE, &RELEASE] {
        let loaded: String = client
            .script_load(script.source)
            .await
            .expect("the script is loaded");
        assert_eq!(loaded, script.sha1);
    }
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
            connection: fred(&target.url, ConnectionSettings::Default).await,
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

/// The scripts of lock-redis, sent by fred over a connection like that of lock-fred.
#[derive(Clone)]
pub(crate) struct OurScriptsByFred {
    connection: fred::clients::Client,
    ttl: i64,
}

impl Client for OurScriptsByFred {
    type Held = Held;

    const SENDS: &[&str] = &["evalsha"];

    fn name() -> String {
        "our scripts, raw fred".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self {
            connection: fred(&target.url, ConnectionSettings::Fencelock).await,
            ttl: target.ttl_millis(),
        }
    }

    async fn take(&self, key: &str) -> Held {
        let held = Held::new(key);
        let keys = vec![held.key.clone(), fence(key), queue(key)];
        let args = vec![
            held.token.clone(),
            self.ttl.to_string(),
            KEEP.to_string(),
            "PUBLISH".to_owned(),
        ];
        let reply: String = self
            .connection
            .evalsha(ACQUIRE.sha1.as_str(), keys, args)
            .await
            .expect("an answer");
        assert!(reply.starts_with("granted "), "{reply}");
        held
    }

    async fn give_back(&self, held: Held) {
        let args = vec![held.token, wake(&held.key), "PUBLISH".to_owned()];
        let keys = vec![held.key.clone(), queue(&held.key)];
        let reply: String = self
            .connection
            .evalsha(RELEASE.sha1.as_str(), keys, args)
            .await
            .expect("an answer");
        assert_eq!(reply, "released h");
    }
}
