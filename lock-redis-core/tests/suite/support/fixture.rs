//! The conformance suite on servers of one kind. All cases of a program share them, each with keys
//! of its own. Only a case that disturbs its servers has some to itself.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::{mem, thread};

use lock_core::{ForceRelease, PassingOn};
use lock_testkit::server::{RedisCluster, RedisReplicas, RedisSentinel};
use lock_testkit::{Ability, Case, Fixture, Gap};

use super::*;

/// Options of a server that writes every change to its file before it responds. So nothing that it
/// has acknowledged is lost when it is killed.
pub const KEEP_DATA: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "no"];

/// Separates the values that another process gets in one string.
const BETWEEN: &str = "|";

/// One server, or several that belong together.
pub trait ServerGroup: Send + Sync + 'static {
    /// The prefix of a case that disturbs one of the servers. All of its keys lie there.
    const OWN: &'static str = "";

    fn start(options: RedisOptions) -> Self;

    fn urls(&self) -> Vec<String>;

    /// The servers that have keys, always in the same order.
    fn servers(&self) -> Vec<&RedisServer>;

    fn servers_mut(&mut self) -> Vec<&mut RedisServer>;

    /// The index of the server that has `key`. All servers must be up.
    fn place_of(&self, _key: &str) -> usize {
        0
    }

    /// Waits until the servers work again after one of them was restarted.
    fn wait_until_up(&self) {}
}

/// A kind of servers, and how clients connect to them.
pub trait Deployment: Send + Sync + 'static {
    type Servers: ServerGroup;
    const GAPS: &'static [Gap] = &[Gap::SurvivesRestart];
    const ALSO: &'static [Ability] = &[
        Ability::Shared,
        Ability::Counted,
        Ability::Mending,
        Ability::EachHolder,
        Ability::PastLoss,
    ];
    /// If there is one, the user has only the documented permissions, and nothing may be rejected.
    const PREFIX: &'static str = "";
    const PASSING_ON: PassingOn = PassingOn::at_most(64);

    fn is_here() -> bool {
        true
    }

    fn options() -> RedisOptions {
        RedisOptions::new()
    }

    fn start() -> Self::Servers {
        ServerGroup::start(Self::options())
    }

    /// What a client needs to connect, in this process or in another.
    fn urls(servers: &Self::Servers) -> Vec<String> {
        servers.urls()
    }

    fn client(urls: Vec<String>) -> impl Future<Output = Backend> + Send;
}

/// The servers of one kind in this program.
struct Pool<S> {
    shared: OnceLock<S>,
    /// Servers of finished cases that disturbed them. The next such case reuses them.
    idle: Mutex<Vec<S>>,
}

fn pool<D: Deployment>() -> &'static Pool<D::Servers> {
    type Pools = HashMap<TypeId, &'static (dyn Any + Send + Sync)>;
    static POOLS: LazyLock<Mutex<Pools>> = LazyLock::new(Mutex::default);
    let mut pools = lock(&POOLS);
    let pool = pools.entry(TypeId::of::<D>()).or_insert_with(|| {
        Box::leak(Box::new(Pool::<D::Servers> {
            shared: OnceLock::new(),
            idle: Mutex::default(),
        }))
    });
    pool.downcast_ref().unwrap()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The servers that start when they are first needed, and live as long as the program.
pub fn shared<D: Deployment>() -> &'static D::Servers {
    pool::<D>().shared.get_or_init(D::start)
}

pub struct Deployed<D: Deployment> {
    servers: Servers<D::Servers>,
    address: String,
    prefix: String,
    kind: PhantomData<D>,
}

enum Servers<S: 'static> {
    Shared(&'static S),
    /// With the index of the server that is disturbed.
    Own(Mutex<S>, usize),
    /// Another process started them.
    Elsewhere,
}

impl<D: Deployment> Deployed<D> {
    fn at(servers: Servers<D::Servers>, address: String) -> Self {
        let own = match servers {
            Servers::Own(..) => D::Servers::OWN,
            _ => "",
        };
        Self {
            servers,
            address,
            prefix: format!("{}{own}", D::PREFIX),
            kind: PhantomData,
        }
    }

    fn own(&self) -> (MutexGuard<'_, D::Servers>, usize) {
        match &self.servers {
            Servers::Own(own, place) => (lock(own), *place),
            _ => panic!("other cases use the same servers"),
        }
    }

    /// Sends a command to the server that has `key`. Returns whether it changed anything.
    pub fn cli(&self, key: &LockKey, command: &[&str]) -> bool {
        let ask = |servers: &D::Servers, place: usize| servers.servers()[place].cli(command);
        let reply = match &self.servers {
            Servers::Shared(shared) => ask(shared, shared.place_of(key.as_str())),
            _ => {
                let (own, place) = self.own();
                ask(&own, place)
            }
        };
        reply.integer() > 0
    }
}

impl<D: Deployment> Fixture for Deployed<D> {
    type Backend = Backend;
    const GAPS: &'static [Gap] = D::GAPS;
    const ALSO: &'static [Ability] = D::ALSO;
    const PASSING_ON: PassingOn = D::PASSING_ON;

    fn is_here() -> bool {
        D::is_here()
    }

    async fn start() -> Self {
        let idle = lock(&pool::<D>().idle).pop();
        let servers = idle.unwrap_or_else(D::start);
        let (urls, place) = (D::urls(&servers), servers.place_of(D::Servers::OWN));
        Self::at(Servers::Own(Mutex::new(servers), place), urls.join(BETWEEN))
    }

    async fn start_for(case: &Case) -> Self {
        if case.disturbs() {
            return Self::start().await;
        }
        let shared = shared::<D>();
        Self::at(Servers::Shared(shared), D::urls(shared).join(BETWEEN))
    }

    async fn client(&self) -> Backend {
        let urls = self.address.split(BETWEEN).map(str::to_owned);
        D::client(urls.collect()).await
    }

    fn prefix(&self) -> &str {
        &self.prefix
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.cli(key, &["DEL", key.as_str()]);
        true
    }

    async fn expire(&self, key: &LockKey) -> bool {
        self.cli(key, &["PEXPIRE", key.as_str(), "1"]);
        true
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        self.cli(key, &["HSET", key.as_str(), "a", "b"]);
        true
    }

    async fn restart(&self) -> bool {
        if D::GAPS.contains(&Gap::Restart) {
            return false;
        }
        let (mut own, place) = self.own();
        let server = &mut own.servers_mut()[place];
        assert_nothing_refused::<D>(server);
        if D::GAPS.contains(&Gap::SurvivesRestart) {
            server.restart_empty();
        } else {
            server.restart();
        }
        own.wait_until_up();
        true
    }

    async fn stop(&self) -> bool {
        let (mut own, place) = self.own();
        let server = &mut own.servers_mut()[place];
        assert_nothing_refused::<D>(server);
        server.stop();
        true
    }

    async fn stall(&self, stalled: bool) -> bool {
        let (own, place) = self.own();
        let server = own.servers()[place];
        if stalled {
            server.pause();
        } else {
            server.resume();
        }
        true
    }

    async fn cut_connections(&self) -> bool {
        if D::GAPS.contains(&Gap::CutConnections) {
            return false;
        }
        for server in self.own().0.servers() {
            for kind in ["normal", "pubsub"] {
                server.cli(&["CLIENT", "KILL", "TYPE", kind]);
            }
        }
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        if D::GAPS.contains(&Gap::ForceRelease) {
            return None;
        }
        Some(Arc::new(self.client().await))
    }

    fn address(&self) -> Option<String> {
        Some(self.address.clone())
    }

    async fn join(address: String) -> Option<Self> {
        Some(Self::at(Servers::Elsewhere, address))
    }
}

/// After each case, everything that the backend wrote expires, and nothing was denied to a user
/// with few permissions.
impl<D: Deployment> Drop for Deployed<D> {
    fn drop(&mut self) {
        if thread::panicking() {
            return;
        }
        let check = |servers: &D::Servers| {
            let servers = servers.servers();
            let up = servers.iter().filter(|server| server.is_started());
            for server in up.clone() {
                assert_all_end(server);
                assert_nothing_refused::<D>(server);
            }
            up.count() == servers.len()
        };
        match mem::replace(&mut self.servers, Servers::Elsewhere) {
            Servers::Shared(shared) => _ = check(shared),
            Servers::Own(own, _) => {
                let own = own.into_inner().unwrap_or_else(PoisonError::into_inner);
                if check(&own) {
                    lock(&pool::<D>().idle).push(own);
                }
            }
            Servers::Elsewhere => {}
        }
    }
}

/// A kind of clients on one server, for the deployment cases.
pub struct Networked<D>(RedisServer, PhantomData<D>);

impl<D: Deployment<Servers = RedisServer>> lock_testkit::deployment::Deployment for Networked<D> {
    type Backend = Backend;

    fn is_here() -> bool {
        D::is_here()
    }

    async fn start() -> Self {
        Self(D::start(), PhantomData)
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.0.port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<Backend, BackendError> {
        Ok(D::client(vec![url_at(ports[0])]).await)
    }
}

pub fn url_at(port: u16) -> String {
    format!("redis://127.0.0.1:{port}")
}

/// Finds all strings, which is what a backend writes, that do not expire.
const ENDLESS: &str = "
local found, cursor = {}, '0'
repeat
    local page = redis.call('SCAN', cursor, 'COUNT', 1000, 'TYPE', 'string')
    for _, key in ipairs(page[2]) do
        if redis.call('PTTL', key) == -1 then table.insert(found, key) end
    end
    cursor = page[1]
until cursor == '0'
return found";

/// Every string on the server must have a ttl.
fn assert_all_end(server: &RedisServer) {
    let endless = server.cli(&["EVAL", ENDLESS, "0"]);
    assert_eq!(endless, Reply::Array(Vec::new()), "do not expire");
}

/// A server forgets what it has rejected when it stops.
fn assert_nothing_refused<D: Deployment>(server: &RedisServer) {
    // Other users may be denied on servers that other tests use too.
    if !D::PREFIX.is_empty() {
        assert_eq!(all_refusals(server), Vec::<String>::new());
    }
}

impl ServerGroup for RedisServer {
    fn start(options: RedisOptions) -> Self {
        options.start()
    }

    fn urls(&self) -> Vec<String> {
        vec![self.url()]
    }

    fn servers(&self) -> Vec<&RedisServer> {
        vec![self]
    }

    fn servers_mut(&mut self) -> Vec<&mut RedisServer> {
        vec![self]
    }
}

impl ServerGroup for RedisCluster {
    const OWN: &'static str = "{own}:";

    fn start(options: RedisOptions) -> Self {
        Self::with(&options, 3, 0)
    }

    fn urls(&self) -> Vec<String> {
        self.urls()
    }

    fn servers(&self) -> Vec<&RedisServer> {
        self.nodes.iter().collect()
    }

    fn servers_mut(&mut self) -> Vec<&mut RedisServer> {
        self.nodes.iter_mut().collect()
    }

    fn place_of(&self, key: &str) -> usize {
        self.master_of(self.slot_of(key))
    }

    fn wait_until_up(&self) {
        self.wait_until_up();
    }
}

impl ServerGroup for RedisSentinel {
    fn start(options: RedisOptions) -> Self {
        Self::with(&options)
    }

    fn urls(&self) -> Vec<String> {
        self.urls()
    }

    fn servers(&self) -> Vec<&RedisServer> {
        self.servers.iter().collect()
    }

    fn servers_mut(&mut self) -> Vec<&mut RedisServer> {
        self.servers.iter_mut().collect()
    }

    fn place_of(&self, _: &str) -> usize {
        self.primary_index()
    }
}

impl ServerGroup for RedisReplicas {
    fn start(options: RedisOptions) -> Self {
        Self::with(&options, 1)
    }

    fn urls(&self) -> Vec<String> {
        vec![self.primary.url()]
    }

    fn servers(&self) -> Vec<&RedisServer> {
        let primary = std::iter::once(&self.primary);
        primary.chain(&self.replicas).collect()
    }

    fn servers_mut(&mut self) -> Vec<&mut RedisServer> {
        let primary = std::iter::once(&mut self.primary);
        primary.chain(&mut self.replicas).collect()
    }

    fn wait_until_up(&self) {
        self.wait_until_linked();
    }
}
