//! The promotion of a standby that lacks the last grants.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::Moment;
use lock_core::backend::force::Verdict;
use lock_core::backend::kit::RecoveryPause;
use lock_core::{
    AcquireRequest, Attempt, ForceRelease as _, LockBackend as _, LockKey, Owner, Ownership, Place,
};
use lock_postgres::PostgresBackend;
use lock_testkit::eventually;
use lock_testkit::server::{PgBouncer, PostgresServer};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::time::sleep;

use super::{client, finding};
use crate::support::*;

const REPORT_WAIT: Duration = RecoveryPause::REPORT_WAIT;

/// Makes the markers look as if the table was last used yesterday.
const AGE_MARKERS: &str = "UPDATE fencelock SET ends = ends - interval '1 day' WHERE owner IS NULL";

/// A primary, and a standby that has stopped following it.
struct Pair {
    primary: PostgresServer,
    standby: PostgresServer,
    /// Leads to the primary, like the endpoint of a managed service.
    endpoint: TcpProxy,
}

impl Pair {
    /// Both servers have a recent marker.
    async fn start() -> Self {
        let (primary, _) = server_and_client().await;
        round_trip(&client(&primary.url(), TTL)).await;
        Self::behind(primary)
    }

    fn behind(primary: PostgresServer) -> Self {
        let standby = primary.start_standby();
        primary.add_login_rule("host replication all 127.0.0.1/32 reject");
        let disconnect = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_replication";
        while primary.sql(disconnect) != "0" {}
        Self {
            endpoint: TcpProxy::start(primary.port()),
            primary,
            standby,
        }
    }

    fn url(&self) -> String {
        url("postgres", &[self.endpoint.port()])
    }

    /// Promotes the standby. The old primary keeps its connections.
    fn promote(&self) {
        assert_eq!(self.standby.sql("SELECT pg_promote()"), "t");
    }

    fn redirect(&self) {
        let address = ([127, 0, 0, 1], self.standby.port());
        self.endpoint.redirect(address.into());
    }

    fn fail_over(&mut self) {
        self.primary.stop();
        self.promote();
        self.redirect();
    }
}

/// The rest of the pause that an attempt meets, or `None` if the lock is granted. Retries other
/// errors, because a client may not have noticed yet that its connection is closed.
async fn pause_for(backend: &PostgresBackend, request: AcquireRequest<'_>) -> Option<Duration> {
    for _ in 0..100 {
        match backend.try_acquire(request).await {
            Ok(Attempt::Granted(_)) => return None,
            Ok(Attempt::Busy(busy)) => panic!("busy: {}", busy.holder),
            Err(error) if error.pause_left().is_some() => return error.pause_left(),
            Err(_) => sleep(100 * MS).await,
        }
    }
    panic!("the attempts keep failing");
}

async fn pause_of(backend: &PostgresBackend) -> Option<Duration> {
    pause_for(backend, AcquireRequest::new(&key("k"), &owner(), TTL)).await
}

async fn has_full_pause(backend: &PostgresBackend) -> bool {
    pause_of(backend).await > Some(TTL / 2)
}

#[tokio::test]
async fn no_kind_of_client_gets_a_lock_that_the_standby_lacks() {
    let mut pair = Pair::start().await;
    let url = pair.url();
    let pooler = PgBouncer::start(&pair.standby);
    let clients = || {
        let config = url.parse().unwrap();
        let from_config =
            PostgresBackend::from_config(config, lock_postgres::tokio_postgres::NoTls);
        vec![
            client(&url, TTL),
            PostgresBackend::connect_lazy(format!("{url}?recovery_pause=5m")).unwrap(),
            from_config.unwrap().with_recovery_pause(TTL),
            client(&url, TTL).with_schema("public").unwrap(),
            #[cfg(feature = "sqlx-0_9")]
            PostgresBackend::from_sqlx(&sqlx_0_9::PgPool::connect_lazy(&url).unwrap())
                .unwrap()
                .with_recovery_pause(TTL),
        ]
    };
    let connected = clients();
    for rival in &connected {
        round_trip(rival).await;
    }
    let guard = lock(&client(&url, TTL)).acquire().await.unwrap();
    pair.fail_over();
    let pooled = client(&pooler.url(), TTL);
    for rival in clients().iter().chain(&connected).chain([&pooled]) {
        assert!(has_full_pause(rival).await);
    }
    let paused = finding(&pooled).await;
    assert_eq!(paused.verdict, Verdict::Warning);
    assert_says(&paused.text, "recovery pause ends in");

    // The new primary lacks the lock, and its holder learns that long before its next renewal.
    assert_eq!(pause_of(&client(&url, Duration::ZERO)).await, None);
    eventually("the loss", async || !guard.is_held()).await;
}

#[tokio::test]
async fn a_pooler_that_keeps_the_connection_open_does_not_hide_the_promotion() {
    let mut pair = Pair::start().await;
    let pooler = PgBouncer::start_for_port(pair.endpoint.port());
    let rivals = [(); 3].map(|()| client(&pooler.url(), TTL));
    for rival in &rivals {
        round_trip(rival).await;
    }
    let _guard = lock(&client(&pooler.url(), TTL)).acquire().await.unwrap();
    pair.fail_over();
    // The pooler notices that its sessions have ended, before a rival's request could fail.
    assert!(has_full_pause(&client(&pooler.url(), TTL)).await);
    let [alone, batched, reader] = &rivals;
    assert!(has_full_pause(alone).await);
    let keys = Vec::from_iter((0..20).map(|number| key(&format!("k{number}"))));
    let me = owner();
    let attempt = |key| pause_for(batched, AcquireRequest::new(key, &me, TTL));
    assert!(!join_all(keys.iter().map(attempt)).await.contains(&None));
    assert!(pause_for(reader, shared(&key("k"), &me)).await.is_some());
    assert_eq!(pair.standby.sql("SELECT count(owner) FROM fencelock"), "0");
}

#[tokio::test]
async fn a_pooled_client_that_was_idle_during_the_pause_gets_its_lock_at_the_first_attempt() {
    let mut pair = Pair::start().await;
    let pooler = PgBouncer::start_for_port(pair.endpoint.port());
    let idle = client(&pooler.url(), SECOND);
    round_trip(&idle).await;
    pair.fail_over();
    let busy = lock(&client(&pooler.url(), SECOND));
    busy.acquire().await.unwrap().release().await.unwrap();
    take(&idle, &key("other"), &owner()).await;
}

#[tokio::test]
async fn an_operator_sees_the_pause_and_writes_nothing() {
    let mut pair = Pair::start().await;
    let pause_left = async |url: &str| client(url, TTL).pause_left("", None).await.unwrap();
    assert_eq!(pause_left(&pair.url()).await, None);
    pair.fail_over();
    let rows = "SELECT key, ends FROM fencelock ORDER BY key";
    let before = pair.standby.sql(rows);
    assert!(pause_left(&pair.url()).await > Some(TTL / 2));
    assert_eq!(pair.standby.sql(rows), before);
}

#[tokio::test]
async fn a_waiter_gets_the_lock_after_the_deadline_of_its_holder() {
    let mut pair = Pair::start().await;
    let pause = 2 * SECOND;
    let url = url("postgres", &[pair.primary.port(), pair.standby.port()]);
    let holder = lock(&client(&url, pause)).with_ttl(pause);
    let guard = holder.with_op_timeout(pause / 4).acquire().await.unwrap();
    let start = Moment::now();
    pair.fail_over();
    let _next = lock(&client(&url, pause)).acquire().await.unwrap();
    assert!(start.elapsed() >= pause);
    assert!(!guard.is_held());
}

#[tokio::test]
async fn only_attempts_for_new_holders_pause() {
    let (primary, _) = server_and_client().await;
    let [kept, released, file, job] = ["kept", "released", "file", "job"].map(key);
    let [me, heir] = [owner(), owner()];
    let before = client(&primary.url(), TTL);
    take(&before, &kept, &me).await;
    take(&before, &released, &me).await;
    let place = Place::new("1");
    let mut waiter = AcquireRequest::new(&released, &heir, TTL).with_place(Some(&place));
    waiter.max_silence = TTL;
    busy(&before, waiter).await;
    before.force_release(&released).await.unwrap();
    let mut pair = Pair::behind(primary);
    pair.fail_over();
    let backend = client(&pair.url(), TTL);
    let request = |key| AcquireRequest::new(key, &heir, TTL);

    let note = job.__helper("done1").unwrap();
    let mut repair = request(&job);
    repair.is_repair = true;
    let reader = shared(&file, &heir);
    let mut hand_over = request(&kept);
    hand_over.from = Some(&me);
    waiter.park_for = Some(SECOND);
    let others = ["a", "b", "c"].map(key);
    let renewed = renew(&backend, &[&kept], &me).await;
    assert_matches!(renewed[..], [Ok(Ownership::Held)], "{renewed:?}");

    // Concurrent attempts are batched.
    let exempt = [request(&note), repair, hand_over];
    let requests = others
        .iter()
        .map(request)
        .chain([reader, waiter])
        .chain(exempt);
    let pauses = join_all(requests.map(|request| pause_for(&backend, request))).await;
    let is_paused: Vec<_> = pauses.iter().map(Option::is_some).collect();
    assert_eq!(
        is_paused,
        [true, true, true, true, true, false, false, false]
    );
    assert!(backend.inspect(&kept).await.unwrap().is_some());
    assert_eq!(
        backend.release(&kept, &heir).await.unwrap(),
        Ownership::Held
    );
}

/// A nightly job has begun just before the failover. It does not renew before it reports.
#[tokio::test]
async fn a_holder_reports_the_use_that_the_standby_has_missed() {
    let (primary, _) = server_and_client().await;
    round_trip(&client(&primary.url(), TTL)).await;
    primary.sql(AGE_MARKERS);
    let mut pair = Pair::behind(primary);
    let guard = lock(&client(&pair.url(), TTL)).acquire().await.unwrap();
    pair.fail_over();
    assert!(pause_of(&client(&pair.url(), TTL)).await.is_some());
    let recent = "SELECT count(*) FROM fencelock WHERE ends > now() + interval '34 days 12 hours'";
    until(&pair.standby, recent, "2").await;
    assert!(has_full_pause(&client(&pair.url(), TTL)).await);

    assert_eq!(pause_of(&client(&pair.url(), Duration::ZERO)).await, None);
    eventually("the loss", async || !guard.is_held()).await;
}

/// The last checkpoint is recent, as it is at any time on a busy server.
#[tokio::test]
async fn a_nightly_job_waits_only_for_reports() {
    let (primary, _) = server_and_client().await;
    round_trip(&client(&primary.url(), TTL)).await;
    primary.sql(AGE_MARKERS);
    let mut pair = Pair::behind(primary);
    pair.fail_over();
    pair.standby.sql("CHECKPOINT");
    let backend = client(&pair.url(), TTL);
    let wait = pause_of(&backend).await.unwrap();
    assert!(wait <= REPORT_WAIT, "{wait:?}");
    sleep(wait + 100 * MS).await;
    assert_eq!(pause_of(&backend).await, None);
}

#[tokio::test]
async fn a_checkpoint_proves_that_the_pause_is_over() {
    let mut pair = Pair::start().await;
    pair.fail_over();
    pair.standby.sql("CHECKPOINT");
    // The time of a checkpoint is rounded to a second.
    sleep(1500 * MS).await;
    assert_eq!(pause_of(&client(&pair.url(), 500 * MS)).await, None);
}

#[tokio::test]
async fn a_first_use_a_cut_connection_and_a_restart_do_not_pause() {
    let mut pair = Pair::behind(unmigrated_server());
    pair.fail_over();
    let backend = client(&pair.url(), TTL);
    let is_granted = async |name| {
        let pause = pause_for(&backend, AcquireRequest::new(&key(name), &owner(), TTL)).await;
        pause.is_none()
    };
    assert!(is_granted("first use").await);
    pair.standby.cut_connections();
    assert!(is_granted("cut").await);
    pair.standby.restart();
    assert!(is_granted("restart").await);
    assert_eq!(finding(&backend).await.verdict, Verdict::Passed);
}

/// Under load, the backend opens more connections. Its first one still leads to the old primary.
#[tokio::test]
async fn a_connection_to_the_old_primary_does_not_vouch_for_the_new_one() {
    let pair = Pair::start().await;
    let backend = client(&pair.url(), TTL);
    round_trip(&backend).await;
    pair.promote();
    pair.redirect();
    let is_paused = async |name: String| {
        let attempt = backend.try_acquire(shared(&key(&name), &owner())).await;
        attempt.is_err_and(|error| error.pause_left().is_some())
    };
    eventually("a connection leads to the new primary", async || {
        let names = (0..8).map(|_| fastrand::u64(..).to_string());
        join_all(names.map(is_paused)).await.contains(&true)
    })
    .await;
    assert_eq!(pair.standby.sql("SELECT count(owner) FROM fencelock"), "0");
}

/// An attempt that is not batched with those for other keys.
fn shared<'a>(key: &'a LockKey, owner: &'a Owner) -> AcquireRequest<'a> {
    let mut request = AcquireRequest::new(key, owner, TTL);
    request.at_most = 2;
    request
}
