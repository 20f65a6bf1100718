//! What several modules need: clients, keys, owners, short forms of requests, and ways to wait.

pub mod fixture;
pub mod listing;
#[cfg(feature = "tracing")]
pub mod log;
pub mod rewriting;
mod rights;
pub mod runtimes;
pub mod stalls;

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;

use tokio::net::TcpSocket;

// What most modules need, so that they need not name it.
pub use std::time::Duration;

pub use lock_core::{
    AcquireRequest, Attempt, BackendError, BackendErrorKind, Busy, DistributedLock, FencingRange,
    LockBackend, LockError, LockGuard, LockKey, LockOptions, Locks, LossReason, Moment, Owner,
    Ownership, Released, Renew, RenewRequest, RenewalPolicy, Wakeup, Wakeups,
};
pub use lock_testkit::eventually;
pub use lock_testkit::proxy::{Action, Gate, Match, Proxy};
pub use lock_testkit::server::{RedisCluster, RedisOptions, RedisSentinel, RedisServer, Reply};
pub use tokio::runtime::Handle;
pub use tokio::task::JoinSet;
pub use tokio::time::{sleep, timeout};

pub use self::rights::*;
pub use crate::client::*;

/// The ttl of requests that a test sends itself.
pub const TTL: Duration = Duration::from_secs(60);

/// Longer than [`PATIENCE`]: an entry with this ttl that is gone was released.
pub const LASTING: Duration = Duration::from_secs(200);

/// How long to wait for something that must happen. Only a test that fails waits for so long.
const PATIENCE: Duration = Duration::from_secs(60);

pub const MS: Duration = Duration::from_millis(1);

pub const SECOND: Duration = Duration::from_secs(1);

/// Whether the server has the commands, settings and script flags of Redis 7. If not, marks the
/// test as skipped.
pub fn has_redis_7() -> bool {
    static IS_OLDER: LazyLock<bool> = LazyLock::new(|| RedisServer::start().is_before_redis_7());
    if *IS_OLDER {
        lock_testkit::not_applicable("the test needs Redis 7");
    }
    !*IS_OLDER
}

/// The usual size of a test, or the one for `scripts/test --long`, which sets `FENCELOCK_LONG`.
pub fn scaled<T>(usual: T, long: T) -> T {
    if std::env::var_os("FENCELOCK_LONG").is_some() {
        long
    } else {
        usual
    }
}

/// Options for a busy machine: calls return in time, and neither the lock nor the wait for it
/// ends during the test.
pub fn lasting() -> LockOptions {
    let options = LockOptions::default().with_op_timeout(20 * SECOND);
    options.with_ttl(LASTING).with_wait(LASTING)
}

/// Options for a ttl that is to end during the test.
pub fn brief(ttl: Duration) -> LockOptions {
    LockOptions::default().with_ttl(ttl).with_wait(LASTING)
}

/// A server with a limit for its memory.
pub fn server_with_eviction(limit: &str, policy: &str) -> RedisServer {
    let args = ["--maxmemory", limit, "--maxmemory-policy", policy];
    RedisOptions::new().with_args(args).start()
}

/// A server that does not have `command`.
pub fn server_without(command: &str) -> RedisServer {
    let args = ["--rename-command", command, ""];
    RedisOptions::new().with_args(args).start()
}

/// A server, and a client of it.
pub async fn server_and_client() -> (RedisServer, Backend) {
    let server = RedisServer::start();
    let backend = connected(server.url()).await;
    (server, backend)
}

/// A server, a proxy for it, and a client of the proxy.
pub async fn server_behind_proxy() -> (RedisServer, Proxy, Backend) {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = connected(proxy.url()).await;
    (server, proxy, backend)
}

/// Locks on a client of their own, as another process has them.
pub async fn locks(server: &RedisServer) -> Locks {
    Locks::new(connected(server.url()).await).with_options(lasting())
}

/// Locks that are renewed every 2 s, and survive a hundred renewals that a busy machine misses.
pub fn renewed_often(locks: Locks) -> Locks {
    locks.with_options(lasting().with_renewal(RenewalPolicy::per_ttl(100)))
}

/// A client of the server at `url`, for a test that is not about connecting.
pub async fn connected(url: impl AsRef<str>) -> Backend {
    patient(Backend::builder(url)).connect().await.unwrap()
}

/// For a test that is not about timeouts. The defaults can be too short on a
/// busy machine.
pub fn patient(builder: BackendBuilder) -> BackendBuilder {
    let builder = builder.with_connect_timeout(20 * SECOND);
    builder.with_response_timeout(20 * SECOND)
}

/// A client that gives up on an unresponsive server after a second.
pub async fn impatient_client(url: &str) -> Backend {
    impatient(Backend::builder(url), SECOND).await
}

/// A client that gives up on an unresponsive server after `limit`. On a busy machine it may need
/// several attempts to connect.
pub async fn impatient(builder: BackendBuilder, limit: Duration) -> Backend {
    let builder = builder.with_response_timeout(limit);
    let (builder, mut client) = (builder.with_connect_timeout(limit), None);
    eventually("a connection", async || {
        client = builder.clone().connect().await.ok();
        client.is_some()
    })
    .await;
    client.unwrap()
}

/// A port of 127.0.0.1 that refuses connections: this process has bound it and does not listen.
pub fn closed_port() -> u16 {
    static CLOSED: LazyLock<TcpSocket> = LazyLock::new(|| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        socket
    });
    CLOSED.local_addr().unwrap().port()
}

/// The address of [`closed_port`].
pub fn closed() -> String {
    format!("127.0.0.1:{}", closed_port())
}

/// A unix socket that is not there.
pub fn absent_socket() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("absent-socket")
}

/// The number of the guard's fencing token.
pub fn token(guard: &LockGuard) -> u64 {
    guard.fencing_token().unwrap().get()
}

/// All keys but the fencing counters.
pub fn entries(server: &RedisServer) -> Vec<String> {
    let keys = server.cli(&["KEYS", "*"]);
    let keys = keys.array().iter().map(|key| key.text());
    keys.filter(|key| !key.ends_with(":fence")).collect()
}

pub fn exists(server: &RedisServer, key: &str) -> bool {
    server.cli(&["EXISTS", key]).integer() == 1
}

pub fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

/// The key of a lock with the prefix `lock:`, which the users with few permissions may access.
pub fn prefixed(name: &str) -> LockKey {
    LockKey::with_prefix("lock:", name).unwrap()
}

pub fn owner() -> Owner {
    Owner::fresh(Some("tester")).unwrap()
}

pub async fn attempt(
    backend: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
) -> Result<Attempt, BackendError> {
    backend
        .try_acquire(AcquireRequest::new(key, owner, TTL))
        .await
}

/// Acquires the lock, which must be free.
pub async fn take(backend: &impl LockBackend, key: &LockKey, owner: &Owner) -> FencingRange {
    granted(attempt(backend, key, owner).await)
}

pub fn granted(answer: Result<Attempt, BackendError>) -> FencingRange {
    match answer.unwrap() {
        Attempt::Granted(grant) => grant.fencing.unwrap(),
        Attempt::Busy(busy) => panic!("busy: {}", busy.holder),
    }
}

pub fn busy(answer: Result<Attempt, BackendError>) -> Busy {
    match answer.unwrap() {
        Attempt::Busy(busy) => busy,
        Attempt::Granted(_) => panic!("granted"),
    }
}

/// The errors of an attempt, a renewal, a release and an inspection, all of which must fail.
pub async fn errors_of_all_calls(
    backend: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
) -> Vec<BackendError> {
    let renewed = renew(backend, key, owner, TTL, Renew::AtLeast).await;
    vec![
        attempt(backend, key, owner).await.unwrap_err(),
        renewed.unwrap_err(),
        backend.release(key, owner).await.unwrap_err(),
        backend.inspect(key).await.unwrap_err(),
    ]
}

/// The response to a renewal or a release by the lock's owner.
#[track_caller]
pub fn still_held(answer: Result<Ownership, BackendError>) {
    assert_eq!(answer.unwrap(), Ownership::Held);
}

/// The kind of an error, and a part of its text.
#[track_caller]
pub fn assert_error(error: &BackendError, kind: BackendErrorKind, text: &str) {
    assert_eq!(error.kind(), kind, "{error}");
    assert!(error.to_string().contains(text), "{text:?}: {error}");
}

pub async fn subscribe(backend: &impl LockBackend, key: &LockKey) -> Box<dyn Wakeup> {
    let wakeups = backend.wakeups().unwrap();
    let subscribed = soon("a subscription", wakeups.subscribe(key, None)).await;
    subscribed.unwrap()
}

pub async fn renew(
    backend: &impl LockBackend,
    key: &LockKey,
    owner: &Owner,
    ttl: Duration,
    how: Renew,
) -> Result<Ownership, BackendError> {
    let mut answers = backend
        .renew(&[RenewRequest::new(key, owner, ttl, how)])
        .await;
    assert_eq!(answers.len(), 1);
    answers.remove(0)
}

/// Acquires a lock, which is then busy for others, renews it and releases it.
pub async fn round_trip(backend: &impl LockBackend) {
    let (key, mine) = (key("k"), owner());
    take(backend, &key, &mine).await;
    let holder = busy(attempt(backend, &key, &owner()).await).holder;
    assert_eq!(holder.label.as_deref(), Some("tester"));
    still_held(renew(backend, &key, &mine, TTL, Renew::Exactly).await);
    still_held(backend.release(&key, &mine).await);
}

pub fn pttl(server: &RedisServer, key: &str) -> i64 {
    server.cli(&["PTTL", key]).integer()
}

/// Sends commands, one a line, to the server at `port` over one connection. It stays logged in when
/// the password changes.
pub fn tell(port: u16, commands: &str) {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    let mut replies = BufReader::new(stream.try_clone().unwrap());
    for command in commands.lines() {
        write!(stream, "{command}\r\n").unwrap();
        let mut reply = String::new();
        replies.read_line(&mut reply).unwrap();
        assert!(!reply.starts_with('-'), "{reply}");
    }
}

/// How often the server ran `command`, by its own count.
pub fn calls(server: &RedisServer, command: &str) -> u64 {
    let stats = server.cli(&["INFO", "commandstats"]).text();
    let row = stats
        .lines()
        .find_map(|row| row.strip_prefix(&format!("cmdstat_{command}:calls=")));
    row.map_or(0, |row| row.split(',').next().unwrap().parse().unwrap())
}

/// How many clients are connected to the server. One of them asks.
pub fn connections(server: &RedisServer) -> usize {
    server.cli(&["CLIENT", "LIST"]).text().lines().count()
}

/// How many channels have subscribers.
pub fn channels(server: &RedisServer) -> usize {
    server.cli(&["PUBSUB", "CHANNELS"]).array().len()
}

/// How many clients have subscribed to the wake-ups of a lock. Its key has no prefix.
pub fn subscribers(server: &RedisServer, key: &str) -> i64 {
    let channel = format!("{{{key}}}:fencelock:wake");
    server.cli(&["PUBSUB", "NUMSUB", &channel]).array()[1].integer()
}

pub fn is_unknown(error: &LockError) -> bool {
    matches!(error, LockError::Unknown { .. })
}

/// Waits until the lock's entry is gone, long before its ttl.
pub async fn wait_until_released(server: &RedisServer, key: &str) {
    eventually(&format!("{key} is released"), async || !exists(server, key)).await;
}

/// Acquires and releases the lock.
pub async fn works(lock: &DistributedLock) {
    let guard = soon("a grant", lock.acquire()).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::Released);
}

/// A task that waits for a lock.
pub type Waiting = tokio::task::JoinHandle<Result<LockGuard, LockError>>;

pub fn start_waiter(lock: DistributedLock) -> Waiting {
    Handle::current().spawn(async move { lock.acquire().await })
}

/// The waiter gets the lock, and releases it.
pub async fn is_served(waiting: Waiting) {
    let guard = soon("the waiter's turn", waiting).await.unwrap().unwrap();
    assert_eq!(guard.release().await.unwrap(), Released::Released);
}

/// Acquires a lock with the client of one process, and releases it while another one waits.
pub async fn a_waiter_gets_its_turn([first, second]: [Backend; 2]) {
    let [first, second] = [first, second].map(|backend| Locks::new(backend).lock("k"));
    let guard = first.with_options(lasting()).acquire().await.unwrap();
    let waiting = start_waiter(second.with_options(lasting()));
    sleep(100 * MS).await;
    assert_eq!(guard.release().await.unwrap(), Released::Released);
    is_served(waiting).await;
}

/// The guard's deadline is not after the end of the entry.
pub fn assert_deadline_is_before_expiry(server: &RedisServer, guard: &LockGuard) {
    let looked = Moment::now();
    let believed = guard.remaining();
    let left = pttl(server, guard.key().as_str());
    // -2: there is nothing.
    let left = Duration::from_millis(u64::try_from(left).unwrap_or(0));
    let took = looked.elapsed();
    assert!(believed <= left + took + MS, "{believed:?} of {left:?}");
}

/// Waits until the guard's lock was renewed.
pub async fn is_renewed(guard: &LockGuard) {
    let before = guard.deadline();
    eventually("a renewal", async || {
        assert!(guard.is_held(), "{:?}", guard.check());
        guard.deadline() > before + SECOND
    })
    .await;
}

/// Makes sentinels resume immediately after they have stood still for 2 s, as on a busy machine. By
/// default they do nothing for 30 s then, and promote no replica that has lost its primary since.
pub fn keep_watching(sentinel: RedisSentinel) -> RedisSentinel {
    for one in &sentinel.sentinels {
        // Servers before Redis 7 reject this.
        one.cli(&["SENTINEL", "DEBUG", "tilt-period", "1"]);
    }
    sentinel
}

/// Names of locks that the node at this index has.
pub fn names_on(cluster: &RedisCluster, node: usize) -> impl Iterator<Item = String> {
    let names = (0..).map(|n| format!("n{n}"));
    names.filter(move |name| cluster.master_of(cluster.slot_of(name)) == node)
}

/// Everything that an error can print.
pub fn printed(error: &(impl std::error::Error + 'static)) -> String {
    let mut text = format!("{error:#?}");
    let mut next: Option<&dyn std::error::Error> = Some(error);
    while let Some(error) = next {
        text += &format!(" {error} {error:?}");
        next = error.source();
    }
    text
}

/// Runs a test again in a process of its own, where no other test uses memory, and returns `true`
/// when it has passed. In that process this function returns `false`.
pub fn passed_in_own_process(test: &str) -> bool {
    const OWN_PROCESS: &str = "FENCELOCK_TEST_ALONE";
    if std::env::var_os(OWN_PROCESS).is_some() {
        return false;
    }
    let (_program, name) = test.split_once("::").unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    let run = command
        .args([name, "--exact", "--nocapture"])
        .env(OWN_PROCESS, "1");
    let output = run.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (said, failed) = (text(&output.stdout), text(&output.stderr));
    assert!(said.contains("1 passed"), "{said}\n{failed}");
    true
}

/// How many bytes of memory this process uses; 0 without `/proc`.
pub fn resident() -> usize {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = pages.split(' ').nth(1).and_then(|pages| pages.parse().ok());
    pages.map_or(0, |pages: usize| pages * 4096)
}

/// Moves the clock of this runtime ahead, instead of waiting for a timer.
pub async fn jump_ahead(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

/// The output of `future`, which must come.
pub async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(PATIENCE, future).await {
        Ok(output) => output,
        Err(_) => panic!("not within {PATIENCE:?}: {what}"),
    }
}

/// Repeats something on a thread of its own until it is dropped.
pub struct RepeatingThread(Arc<AtomicBool>, Option<JoinHandle<()>>);

impl RepeatingThread {
    pub fn start(pause: Duration, act: impl Fn() + Send + 'static) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&over);
        let thread = std::thread::spawn(move || {
            while !told.load(Ordering::SeqCst) {
                act();
                std::thread::sleep(pause);
            }
        });
        Self(over, Some(thread))
    }
}

impl Drop for RepeatingThread {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
        let ended = self.1.take().map(JoinHandle::join);
        assert!(std::thread::panicking() || matches!(ended, Some(Ok(()))));
    }
}
