//! The recovery pause: what it costs, and what it stops. The tests that wait for its end are in the
//! targets `full`.

use std::assert_matches;

use futures_util::future::join_all;
use lock_core::ForceRelease as _;
use lock_core::backend::force::Verdict;
use lock_testkit::tcp_proxy::TcpProxy;
use tracing::Level;

use crate::support::listing::list;
use crate::support::log::Log;
use crate::support::recovery::*;
use crate::support::*;

/// The requests that read and write a marker.
fn marker_scripts() -> Match {
    Match::script(|keys, _| matches!(keys, [key] if key.ends_with(b":recovery")))
}

async fn verdict(backend: &Backend) -> Verdict {
    let findings = backend.diagnose(&prefixed("check")).await;
    let found = findings.iter().find(|finding| finding.topic == "recovery");
    found.unwrap_or_else(|| panic!("{findings:?}")).verdict
}

#[tokio::test]
async fn a_single_attempt_on_a_new_server_gets_its_lock() {
    let server = RedisServer::start();
    let builder = patient(Backend::builder(server.url())).with_recovery_pause(LASTING);
    let lazy = builder.clone().connect_lazy().unwrap();
    let connected = builder.connect().await.unwrap();
    let run = async |backend: Backend, name: &str| {
        let lock = Locks::new(backend).with_options(lasting()).lock(name);
        let ran = lock.try_run(async |_| 7);
        assert_eq!(soon("a grant", ran).await.unwrap(), 7);
    };
    tokio::join!(run(lazy, "lazy"), run(connected, "connected"));
}

#[tokio::test]
async fn a_slow_inspection_does_not_use_up_the_timeout_of_a_single_attempt() {
    let server = RedisServer::start();
    is_granted_soon(&pausing_at(server.url()), &prefixed("first")).await;
    let proxy = TcpProxy::start(server.port());
    let url = format!("redis://127.0.0.1:{}?recovery_pause=200s", proxy.port());
    let locks = Locks::new(connected_with_pause(url).await).with_options(lasting());
    let lock = locks.with_prefix("lock:").lock("k");
    let lock = lock.with_op_timeout(5 * SECOND);
    proxy.set_delay(1300 * MS);
    assert!(lock.try_acquire().await.unwrap().is_held());
}

#[tokio::test]
async fn a_restart_stops_only_new_locks_of_the_prefixes_that_were_in_use() {
    let mut server = RedisServer::start();
    let holder = connected_with_pause(format!("{}?recovery_pause=200s", server.url())).await;
    let locks = Locks::new(holder.clone()).with_options(lasting());
    let locks = locks.with_prefix("lock:");
    let guard = locks.lock("kept").acquire().await.unwrap();
    assert_eq!(verdict(&holder).await, Verdict::Passed);
    server.cli(&["SAVE"]);
    server.restart();

    is_paused(&holder, &prefixed("new")).await;
    assert_eq!(verdict(&pausing_at(server.url())).await, Verdict::Warning);
    let error = locks.lock("new").try_acquire().await.unwrap_err();
    for part in ["recovery pause ends in", "`recovery_pause=0`"] {
        assert!(printed(&error).contains(part), "{error}");
    }
    assert!(error.is_retryable() && !error.is_busy(), "{error}");
    let rival = pausing_at(server.url());
    let others = Locks::new(rival.clone()).with_options(lasting());
    let others = others.with_prefix("lock:");
    let error = others.lock("kept").try_acquire().await.unwrap_err();
    assert!(error.is_busy(), "{error}");

    guard.extend(SECOND).await.unwrap();
    let ticket = guard.into_ticket().await.unwrap();
    let guard = others.resume(&ticket).await.unwrap();
    guard.release().await.unwrap();
    assert!(!exists(&server, "lock:kept"));

    // The first grant of a backend enables its shortcuts: batches, and a plain `SET`.
    let unused = |number| LockKey::with_prefix("unused:", format!("k{number}")).unwrap();
    is_granted_soon(&rival, &unused(0)).await;
    let both = |number| [unused(number), prefixed(&format!("k{number}"))];
    let keys: Vec<_> = (0..12).flat_map(both).collect();
    let mine = owner();
    let requests = keys.iter().enumerate().map(|(index, key)| {
        let plain = AcquireRequest::new(key, &mine, TTL);
        [plain, plain.without_tokens(), plain.with_at_most(2)][index % 3]
    });
    let answers = join_all(requests.map(|request| rival.try_acquire(request))).await;
    for (key, answer) in keys.iter().zip(answers) {
        if key.prefix() == "unused:" {
            assert_matches!(answer, Ok(Attempt::Granted(_)));
        } else {
            assert!(answer.unwrap_err().pause_left() > Some(BRIEF), "{key}");
            assert!(!exists(&server, key.as_str()), "{key}");
        }
    }

    let without = connected_with_pause(format!("{}?recovery_pause=0", server.url())).await;
    assert_eq!(wait_for(&without, &prefixed("new")).await, Duration::ZERO);
    assert_eq!(verdict(&without).await, Verdict::Passed);
}

#[tokio::test]
async fn the_marker_costs_one_request_for_each_connection_prefix_and_minute() {
    let server = RedisServer::start();
    let keys = [prefixed("k"), LockKey::with_prefix("other:", "k").unwrap()];
    let earlier = pausing_at(server.url());
    join_all(keys.iter().map(|key| is_granted_soon(&earlier, key))).await;
    let proxy = Proxy::start(server.port()).await;
    let requests = proxy.on(Match::any()).count();
    let markers = proxy.on(marker_scripts()).count();
    let work = async |backend: &Backend| {
        let before = requests.count();
        for key in keys.iter().cycle().take(10) {
            assert_eq!(wait_for(backend, key).await, Duration::ZERO);
        }
        requests.count() - before
    };
    let without =
        work(&connected_with_pause(format!("{}?recovery_pause=0", proxy.url())).await).await;
    assert_eq!(markers.count(), 0);
    let builder = patient(Backend::builder(proxy.url())).with_recovery_pause(LASTING);
    let backend = builder.connect().await.unwrap();
    let with = work(&backend).await;
    assert_eq!(markers.count(), 2);
    assert!(
        with <= without + 2,
        "{with} requests, and {without} without"
    );

    let before = (requests.count(), proxy.connections());
    for _ in 0..3 {
        jump_ahead(25 * SECOND).await;
        sleep(20 * MS).await;
    }
    assert_eq!((requests.count(), proxy.connections()), before, "idle");
    work(&backend).await;
    assert_eq!(markers.count(), 4);

    // A client that has held no lock for a whole pause has nothing to report.
    jump_ahead(LASTING + SECOND).await;
    sleep(20 * MS).await;
    proxy.reset_all();
    for _ in 0..3 {
        sleep(20 * MS).await;
        jump_ahead(SECOND).await;
    }
    assert_eq!((markers.count(), proxy.connections()), (4, before.1));
}

#[tokio::test]
async fn the_marker_has_the_prefix_expires_and_is_no_lock() {
    let server = RedisServer::start();
    let backend = pausing_at(server.url());
    wait_for(&backend, &prefixed("k")).await;
    assert!(exists(&server, MARKER) && entries(&server).is_empty());
    let days = (pttl(&server, MARKER) + 3_600_000) / 86_400_000;
    assert_eq!(days, 35);
    assert_eq!(list(&backend, "").await, []);
    assert_eq!(list(&backend, "lock:").await, []);
}

/// A process gives each warning once.
#[tokio::test]
async fn a_user_without_info_gets_locks_and_one_warning() {
    if !passed_in_own_process(concat!(
        module_path!(),
        "::a_user_without_info_gets_locks_and_one_warning"
    )) {
        is_not_covered(LEAST_RIGHTS).await;
    }
}

#[tokio::test]
async fn a_user_without_the_marker_gets_locks_and_one_warning() {
    if !passed_in_own_process(concat!(
        module_path!(),
        "::a_user_without_the_marker_gets_locks_and_one_warning"
    )) {
        is_not_covered("~lock:k* ~lock:{lock:k* &* +@all").await;
    }
}

async fn is_not_covered(rights: &str) {
    let server = RedisServer::start();
    server.add_user("locks", "pw", rights);
    let url = server.url_for("locks", "pw");
    let (log, listening) = Log::start(Level::WARN);
    for _ in 0..2 {
        let backend = pausing_at(&url);
        for name in ["k1", "k2"] {
            assert_eq!(wait_for(&backend, &prefixed(name)).await, Duration::ZERO);
        }
    }
    drop(listening);
    let log = log.text();
    assert_eq!(log.lines().count(), 1, "{log}");
    assert!(log.contains("recovery pause"), "{log}");
    assert_eq!(verdict(&pausing_at(&url)).await, Verdict::Unknown);
}
