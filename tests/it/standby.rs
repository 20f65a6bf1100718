//! The standby interval of elections on real servers. lock-core's tests check the exact times.

use std::time::Duration;

use fencelock::{Connector, GuardPolicy, Locks, Moment, PostgresBackend};
use lock_testkit::eventually;
use lock_testkit::server::{PostgresServer, RedisServer};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// A time limit that only detects a hang.
const TIMEOUT: Duration = Duration::from_secs(60);

enum Server {
    /// With the prefix of the URL that chooses the client.
    Redis(RedisServer, &'static str),
    Postgres(PostgresServer),
}

impl Server {
    fn port(&self) -> u16 {
        match self {
            Self::Redis(server, _) => server.port(),
            Self::Postgres(server) => server.port(),
        }
    }

    /// The locks of a new process, which connects to `port`. They need no renewal during a test.
    fn locks(&self, port: u16) -> Locks {
        let url = match self {
            Self::Redis(server, client) => format!("{client}{}", server.url()),
            Self::Postgres(server) => server.url(),
        };
        let url = url.replace(&format!(":{}", self.port()), &format!(":{port}"));
        // With a recovery pause, the marker and the leader's checks would count as writes.
        let locks = Connector::new(url + "?recovery_pause=0")
            .connect_lazy()
            .unwrap()
            .locks();
        locks.with_ttl(HOUR)
    }

    /// A value that changes with each write to the lock `k` or its queue.
    fn version(&self) -> String {
        match self {
            Self::Redis(server, _) => {
                let info = server.cli(&["INFO", "persistence"]).text();
                let changes = info.lines().find(|line| line.starts_with("rdb_changes"));
                changes.unwrap().to_owned()
            }
            Self::Postgres(server) => server.sql("SELECT xmin, xmax FROM fencelock"),
        }
    }

    fn has_subscriber(&self) -> bool {
        match self {
            Self::Redis(server, _) => {
                let reply = server.cli(&["PUBSUB", "NUMSUB", "{k}:fencelock:wake"]);
                reply.array()[1].integer() > 0
            }
            // A listener holds an advisory lock.
            Self::Postgres(server) => {
                server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") != "0"
            }
        }
    }

    /// Waits until the client of `proxy` has subscribed, and has sent nothing for longer than a
    /// queued waiter ever does.
    async fn wait_until_idle(&self, proxy: &TcpProxy) {
        eventually("the standby subscribes", async || self.has_subscriber()).await;
        eventually("the standby is silent", async || {
            let before = proxy.writes();
            sleep(SECOND + SECOND / 2).await;
            proxy.writes() == before
        })
        .await;
    }
}

/// An attempt every 7.5 to 10 s, and a ping every 5 s. That is 22 requests in a minute.
fn most_requests_in(time: Duration) -> usize {
    let millis = usize::try_from(time.as_millis()).unwrap();
    (millis / 7500 + 1) + (millis / 5000 + 1)
}

/// Counts the requests that pass `proxy` for a while. Returns that time too.
async fn count_requests(proxy: &TcpProxy) -> (usize, Duration) {
    let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
    let start = Moment::now();
    let before = proxy.writes();
    sleep(if is_long { 60 * SECOND } else { 3 * SECOND }).await;
    (proxy.writes() - before, start.elapsed())
}

/// Prints the figures of `docs/benchmarks.md`.
async fn assert_is_cheap(server: &Server) {
    let _leader = server
        .locks(server.port())
        .lock("k")
        .acquire()
        .await
        .unwrap();
    let version = server.version();
    let proxy = TcpProxy::start(server.port());
    let election = server.locks(proxy.port()).election("k");
    let candidate = election.with_standby_interval(10 * SECOND).spawn();
    server.wait_until_idle(&proxy).await;

    let (requests, elapsed) = count_requests(&proxy).await;
    println!("with an interval of 10 s: {requests} requests in {elapsed:.0?}");
    assert!(
        requests <= most_requests_in(elapsed),
        "{requests} in {elapsed:?}"
    );
    assert_eq!(server.version(), version, "the standby has written");
    assert!(!candidate.is_leader() && !candidate.has_ended());

    // The control: the same observations notice a standby without an interval.
    let proxy = TcpProxy::start(server.port());
    let _queued = server.locks(proxy.port()).election("k").spawn();
    eventually("the standby writes", async || server.version() != version).await;
    let (requests, elapsed) = count_requests(&proxy).await;
    println!("without an interval: {requests} requests in {elapsed:.0?}");
}

/// The standbys never poll during this test, so only a wake-up or an expiry can start a term.
async fn assert_takes_over(server: &Server) {
    let leader = server
        .locks(server.port())
        .lock("k")
        .acquire()
        .await
        .unwrap();
    let proxy = TcpProxy::start(server.port());
    let locks = server.locks(proxy.port());
    let mut candidate = locks.election("k").with_standby_interval(HOUR).spawn();
    server.wait_until_idle(&proxy).await;
    leader.release().await.unwrap();
    timeout(TIMEOUT, candidate.next_term())
        .await
        .unwrap()
        .unwrap();

    let dying = server
        .locks(server.port())
        .lock("crash")
        .with_ttl(2 * SECOND);
    drop(
        dying
            .with_guard(GuardPolicy::LeaveToExpire)
            .acquire()
            .await
            .unwrap(),
    );
    let mut candidate = locks.election("crash").with_standby_interval(HOUR).spawn();
    timeout(TIMEOUT, candidate.next_term())
        .await
        .unwrap()
        .unwrap();
}

async fn assert_is_cheap_and_takes_over(start: impl Fn() -> Server) {
    let servers = [start(), start()];
    tokio::join!(assert_is_cheap(&servers[0]), assert_takes_over(&servers[1]));
}

#[tokio::test]
async fn a_standby_is_cheap_and_takes_over_with_redis_rs() {
    assert_is_cheap_and_takes_over(|| Server::Redis(RedisServer::start(), "")).await;
}

#[tokio::test]
async fn a_standby_is_cheap_and_takes_over_with_fred() {
    assert_is_cheap_and_takes_over(|| Server::Redis(RedisServer::start(), "fred+")).await;
}

#[tokio::test]
async fn a_standby_is_cheap_and_takes_over_on_postgresql() {
    assert_is_cheap_and_takes_over(|| {
        let server = PostgresServer::start();
        server.sql(PostgresBackend::TABLE);
        server.sql(PostgresBackend::MIGRATION);
        Server::Postgres(server)
    })
    .await;
}
