//! The promotion of a replica that lacks the last grants.

use std::assert_matches;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::FutureExt as _;
use lock_core::backend::force::Verdict;
use lock_core::backend::kit::RecoveryPause;
use lock_core::{
    AcquireRequest, Attempt, ForceRelease as _, LockBackend as _, LockKey, Locks, Moment, Owner,
};
use lock_mysql::MysqlBackend;
use lock_testkit::eventually;
use lock_testkit::server::MysqlServer;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::time::timeout;

use crate::failover::replicating;
use crate::support::*;

const ROWS: &str = "SELECT name, version FROM shop.fencelock ORDER BY name";
const HOUR: Duration = Duration::from_secs(3600);

/// A primary and its replica, behind one address.
struct Pair {
    primary: MysqlServer,
    replica: MysqlServer,
    address: TcpProxy,
}

impl Pair {
    /// Both servers have a recent marker.
    async fn start() -> Self {
        let [primary, replica] = replicating("ROW").await;
        let pair = Self {
            address: TcpProxy::start(primary.port()),
            primary,
            replica,
        };
        assert_eq!(wait_of(&pair.client(HOUR)).await, Duration::ZERO);
        pair
    }

    /// The replica gets no further change.
    async fn stop_replication(&self) {
        let has_all_rows = async || self.replica.sql(ROWS) == self.primary.sql(ROWS);
        eventually("the replica has all rows", has_all_rows).await;
        self.replica.sql("STOP REPLICA; SET GLOBAL read_only = 0");
    }

    /// New connections lead to the replica.
    fn redirect(&self) {
        self.address
            .redirect((Ipv4Addr::LOCALHOST, self.replica.port()).into());
    }

    fn fail_over(&self) {
        self.redirect();
        self.address.cut();
    }

    fn client(&self, pause: Duration) -> MysqlBackend {
        let builder = MysqlBackend::builder(url(self.address.port()));
        builder.with_recovery_pause(pause).connect_lazy().unwrap()
    }
}

/// The rest of the pause that an attempt meets, or zero if it gets the lock. Retries other errors,
/// because a client may not have noticed yet that its connection is closed.
async fn wait_of(backend: &MysqlBackend) -> Duration {
    let key = LockKey::new("k").unwrap();
    let mut wait = None;
    eventually("a grant or a pause", async || {
        let owner = Owner::fresh(None).unwrap();
        let attempt = backend.try_acquire(AcquireRequest::new(&key, &owner, HOUR));
        wait = match attempt.await {
            Ok(attempt) => {
                assert_matches!(attempt, Attempt::Granted(_));
                Some(Duration::ZERO)
            }
            Err(error) => error.pause_left(),
        };
        let _ = backend.release(&key, &owner).await;
        wait.is_some()
    })
    .await;
    wait.unwrap()
}

#[tokio::test]
async fn no_client_gets_a_lock_that_the_replica_lacks() {
    let pair = Pair::start().await;
    pair.stop_replication().await;
    let with_defaults = || MysqlBackend::connect(url(pair.address.port()));
    let connected = with_defaults().await.unwrap();
    assert_eq!(wait_of(&connected).await, Duration::ZERO);
    let holder = Locks::new(with_defaults().await.unwrap());
    let guard = holder.lock("k").with_ttl(HOUR).acquire().await.unwrap();
    pair.fail_over();
    for rival in [connected, with_defaults().await.unwrap()] {
        assert!(wait_of(&rival).await > RecoveryPause::REPORT_WAIT);
    }
    eventually("the loss", async || !guard.is_held()).await;
}

#[tokio::test]
async fn a_lock_that_the_replica_has_stays_held_and_a_waiter_gets_another_after_the_pause() {
    let pair = Pair::start().await;
    let pause = 3 * SECOND;
    let locks = Locks::new(pair.client(pause));
    let guard = locks.lock("held").acquire().await.unwrap();
    pair.stop_replication().await;
    let start = Moment::now();
    pair.fail_over();
    let _next = locks.lock("next").acquire().await.unwrap();
    assert!(start.elapsed() >= pause);
    guard.release().await.unwrap();
}

/// A nightly job has begun just before the failover.
#[tokio::test]
async fn an_old_marker_causes_a_pause_only_if_a_holder_reports() {
    let pair = Pair::start().await;
    let marker = "UPDATE shop.fencelock SET version = 1, written = written - 86400000000, \
                  record = '1 1 1 0' WHERE name = '{server}:fencelock:recovery'";
    pair.primary.sql(marker);
    pair.stop_replication().await;
    let holder = Locks::new(pair.client(HOUR));
    let _guard = holder.lock("job").with_ttl(HOUR).acquire().await.unwrap();
    pair.redirect();
    assert!(wait_of(&pair.client(HOUR)).await <= RecoveryPause::REPORT_WAIT);
    pair.address.cut();
    let is_paused = async || wait_of(&pair.client(HOUR)).await > HOUR / 2;
    eventually("the holder has reported", is_paused).await;
}

/// Under load, the backend opens more connections. Its first one still leads to the old primary.
#[tokio::test]
async fn a_connection_to_the_old_primary_does_not_vouch_for_the_new_one() {
    let pair = Pair::start().await;
    pair.stop_replication().await;
    let backend = pair.client(HOUR);
    assert_eq!(wait_of(&backend).await, Duration::ZERO);
    pair.redirect();
    let mut granted = Vec::new();
    let mut numbers = 0..;
    eventually("a connection leads to the new primary", async || {
        let mut attempts = tokio::task::JoinSet::new();
        for number in numbers.by_ref().take(32) {
            let backend = backend.clone();
            attempts.spawn(async move {
                let key = LockKey::new(format!("k{number}")).unwrap();
                let owner = Owner::fresh(None).unwrap();
                let request = AcquireRequest::new(&key, &owner, HOUR);
                backend.try_acquire(request).await.map(|_| key.clone())
            });
        }
        let results = attempts.join_all().await;
        granted.extend(results.iter().flatten().cloned());
        let mut errors = results.into_iter().filter_map(Result::err);
        errors.any(|error| error.pause_left() > Some(HOUR / 2))
    })
    .await;
    let on_old_primary = pair.primary.sql("SELECT name FROM shop.fencelock");
    for key in granted {
        assert!(on_old_primary.lines().any(|name| name == key.as_str()));
    }
}

/// A proxy that keeps its connections open through a failover has the same effect.
#[tokio::test]
async fn a_login_before_a_change_of_the_server_id_causes_no_second_pause() {
    let server = start();
    let client = async || {
        let builder = MysqlBackend::builder(url(server.port()));
        let backend = builder.with_recovery_pause(3 * SECOND).connect();
        backend.await.unwrap()
    };
    let early = client().await;
    assert_eq!(wait_of(&client().await).await, Duration::ZERO);
    server.sql("SET GLOBAL server_id = 77");
    let late = client().await;
    assert!(!wait_of(&late).await.is_zero());
    eventually("the end of the pause", async || {
        wait_of(&late).await.is_zero()
    })
    .await;
    assert_eq!(early.pause_left("", None).await.unwrap(), None);
    for backend in [early, client().await] {
        assert_eq!(wait_of(&backend).await, Duration::ZERO);
    }
}

/// The attempt passes the inspection of the old primary, and would write to the new one.
#[tokio::test]
async fn an_attempt_fails_if_the_server_changes_before_its_grant() {
    let pair = Pair::start().await;
    pair.stop_replication().await;
    let backend = pair.client(HOUR);
    assert_eq!(wait_of(&backend).await, Duration::ZERO);
    let key = LockKey::new("other").unwrap();
    let owner = Owner::fresh(None).unwrap();
    pair.primary.set_paused(true);
    let mut attempt = backend.try_acquire(AcquireRequest::new(&key, &owner, HOUR));
    assert!((&mut attempt).now_or_never().is_none());
    pair.redirect();
    // A second statement opens a further connection, which finds the new primary.
    eventually("the client uses the new primary", async || {
        let pause = timeout(SECOND / 4, backend.pause_left("", None)).await;
        matches!(pause, Ok(Ok(Some(_))))
    })
    .await;
    pair.primary.set_paused(false);
    let error = attempt.await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error}");
    assert!(error.to_string().contains("another server"), "{error}");
}

#[tokio::test]
async fn an_operator_sees_the_pause() {
    let pair = Pair::start().await;
    pair.stop_replication().await;
    let key = LockKey::new("check").unwrap();
    let pause_left = async || pair.client(HOUR).pause_left("", None).await.unwrap();
    let finding = async || {
        let findings = pair.client(HOUR).diagnose(&key).await;
        findings.into_iter().find(|it| it.topic == "recovery")
    };
    assert_eq!(pause_left().await, None);
    let before = finding().await.unwrap();
    assert!(before.text.contains("unless a proxy"), "{before:?}");

    pair.fail_over();
    let rows = pair.replica.sql(ROWS);
    assert!(pause_left().await > Some(HOUR / 2));
    assert_eq!(pair.replica.sql(ROWS), rows);
    assert_eq!(finding().await.unwrap().verdict, Verdict::Warning);
    assert_eq!(pair.client(HOUR).list("", 10).await.unwrap(), []);
    assert_eq!(wait_of(&pair.client(Duration::ZERO)).await, Duration::ZERO);
}

#[tokio::test]
async fn a_cut_connection_and_a_restart_do_not_pause() {
    let mut server = start();
    let address = TcpProxy::start(server.port());
    let backend = MysqlBackend::connect(url(address.port())).await.unwrap();
    assert_eq!(wait_of(&backend).await, Duration::ZERO);
    address.cut();
    assert_eq!(wait_of(&backend).await, Duration::ZERO);
    server.restart();
    assert_eq!(wait_of(&backend).await, Duration::ZERO);
}

/// As in a stream of attempts whose consumer takes another lock.
#[tokio::test]
async fn an_attempt_that_is_not_polled_stops_no_other_one() {
    let server = start();
    let backend = MysqlBackend::connect(url(server.port())).await.unwrap();
    let key = LockKey::new("other").unwrap();
    let owner = Owner::fresh(None).unwrap();
    let mut begun = backend.try_acquire(AcquireRequest::new(&key, &owner, HOUR));
    assert!((&mut begun).now_or_never().is_none());
    let locks = Locks::new(backend.clone());
    let _guard = locks.lock("k").acquire().await.unwrap();
}

/// The trigger imitates a dump, which by default locks the table for reading.
#[tokio::test]
async fn a_held_lock_is_busy_although_the_marker_cannot_be_refreshed() {
    let server = start();
    let lock = async || {
        let locks = Locks::new(MysqlBackend::connect(url(server.port())).await.unwrap());
        locks.with_op_timeout(20 * SECOND).lock("k").with_ttl(HOUR)
    };
    lock().await.acquire().await.unwrap().leave_to_expire();
    server.sql(
        "UPDATE shop.fencelock SET written = written - 60000000 WHERE name LIKE '{server}%'; \
         CREATE TRIGGER shop.blocked BEFORE UPDATE ON shop.fencelock FOR EACH ROW \
         SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1205",
    );
    let error = lock().await.try_acquire().await.unwrap_err();
    assert!(error.is_busy(), "{error}");
}
