//! Servers that may evict locks.

use std::assert_matches;

use futures_util::future::join_all;
use lock_core::ForceRelease as _;
use lock_core::Per;
use lock_core::backend::force::Verdict;
use tracing::Level;

use crate::support::log::Log;
use crate::support::*;

fn lazy(url: impl AsRef<str>) -> Backend {
    unpaused(Backend::builder(url)).connect_lazy().unwrap()
}

fn evicting_server() -> RedisServer {
    server_with_eviction("100mb", "volatile-lru")
}

#[tokio::test]
async fn connecting_fails_if_the_server_has_a_limit_and_an_evicting_policy() {
    let server = RedisServer::start();
    for (limit, policy, evicts) in [
        ("100mb", "noeviction", false),
        ("100mb", "allkeys-lru", true),
        ("100mb", "volatile-lru", true),
        ("100mb", "volatile-ttl", true),
        // Without a limit nothing is ever evicted.
        ("0", "allkeys-lru", false),
    ] {
        set_eviction(&server, limit, policy);
        for url in [server.url(), format!("{}?protocol=resp2", server.url())] {
            assert_eq!(lazy(&url).may_evict().await.unwrap(), Some(evicts));
            let error = unpaused(Backend::builder(url)).connect().await.err();
            assert_eq!(error.is_some(), evicts, "{limit} {policy}: {error:?}");
            if let Some(error) = error {
                for part in [policy, "noeviction", "allow_eviction=true"] {
                    assert_error(&error, BackendErrorKind::Permanent, part);
                }
            }
        }
    }
}

#[tokio::test]
async fn no_kind_of_attempt_is_granted_until_the_policy_is_corrected() {
    let server = evicting_server();
    let backend = external(&server.url());
    let (key, mine) = (key("k"), owner());
    // The first grant of a backend enables its shortcuts: batches, and a plain `SET`.
    take(&backend, &key.__helper("done1").unwrap(), &mine).await;
    let plain = AcquireRequest::new(&key, &mine, TTL);
    for request in [plain, plain.without_tokens(), plain.with_at_most(2)] {
        for answer in join_all([request; 3].map(|request| backend.try_acquire(request))).await {
            assert_error(
                &answer.unwrap_err(),
                BackendErrorKind::Permanent,
                "volatile-lru",
            );
        }
    }
    assert!(!exists(&server, "k"));
    set_eviction(&server, "100mb", "noeviction");
    jump_ahead(2 * SECOND).await;
    round_trip(&backend).await;
}

#[track_caller]
fn assert_names_policy(error: &LockError) {
    assert!(!error.is_retryable(), "{error}");
    for part in ["volatile-lru", "noeviction"] {
        assert!(printed(error).contains(part), "{error}");
    }
}

/// These calls would wait for longer than the test does.
#[tokio::test]
async fn waiting_calls_fail_immediately_even_if_locks_have_worked() {
    let server = RedisServer::start();
    let [new, used] = [(); 2].map(|()| Locks::new(lazy(server.url())).with_options(lasting()));
    works(&used.lock("k")).await;
    set_eviction(&server, "100mb", "volatile-lru");
    jump_ahead(61 * SECOND).await;
    for locks in [new, used] {
        let lock = locks.lock("k");
        for result in soon("the errors", join_all([(); 3].map(|()| lock.acquire()))).await {
            assert_names_policy(&result.unwrap_err());
        }
        let all = soon("an error", locks.all(["a", "b"]).acquire()).await;
        assert_names_policy(&all.unwrap_err());
        let any = soon("an error", locks.any(["a", "b"]).acquire()).await;
        assert_names_policy(&any.unwrap_err());
        let job = soon("an error", lock.once_per(Per::Day).acquire()).await;
        assert_names_policy(&job.unwrap_err());
    }
}

#[tokio::test]
async fn candidates_watches_and_repeated_jobs_log_the_policy_and_retry_without_a_limit() {
    let server = evicting_server();
    let (log, _listening) = Log::start(Level::WARN);
    let [for_election, for_watch, for_job] =
        [(); 3].map(|()| Locks::new(lazy(server.url())).with_options(lasting()));
    let mut candidate = for_election.election("leader").spawn();
    let mut watch = for_watch.election("other").watch();
    let watching = tokio::runtime::Handle::current().spawn(async move { watch.changed().await });
    let job = for_job.lock("job").once_per(Per::Day);
    let (ran, mut runs) = tokio::sync::mpsc::unbounded_channel();
    let job = job.spawn(async move |_| ran.send(()));
    eventually("each has logged the policy", async || {
        log.text().matches("volatile-lru").count() >= 3
    })
    .await;
    // Other permanent errors end a candidate after two minutes.
    for _ in 0..4 {
        let before = server.cli(&["INFO", "commandstats"]).text();
        let inspections = |stats: &str| {
            let line = stats.lines().find(|line| line.starts_with("cmdstat_eval:"));
            let calls = line.unwrap().split(['=', ',']).nth(1).unwrap();
            calls.parse::<u32>().unwrap()
        };
        jump_ahead(61 * SECOND).await;
        eventually("more retries", async || {
            let now = server.cli(&["INFO", "commandstats"]).text();
            inspections(&now) >= inspections(&before) + 3
        })
        .await;
    }
    assert!(!candidate.has_ended() && !watching.is_finished() && !job.has_ended());

    set_eviction(&server, "100mb", "noeviction");
    jump_ahead(11 * SECOND).await;
    soon("a term", candidate.next_term()).await.unwrap();
    soon("the watch", watching).await.unwrap().unwrap();
    soon("a run", runs.recv()).await.unwrap();
}

#[tokio::test]
async fn a_health_check_fails_until_the_policy_is_corrected_or_a_lock_was_granted() {
    let server = evicting_server();
    let backend = lazy(server.url());
    let locks = Locks::new(backend.clone()).with_options(lasting());
    let health = locks.lock("healthz");
    assert_names_policy(&health.status().await.unwrap_err());
    // A record is granted on any server, so it proves nothing.
    let record = key("job").__helper("done1").unwrap();
    take(&backend, &record, &owner()).await;
    assert!(backend.inspect(&record).await.unwrap().is_some());
    assert_names_policy(&health.status().await.unwrap_err());

    set_eviction(&server, "100mb", "noeviction");
    jump_ahead(2 * SECOND).await;
    health.status().await.unwrap();

    // A process that may hold locks must not be restarted for a change of the policy.
    works(&locks.lock("k")).await;
    set_eviction(&server, "100mb", "volatile-lru");
    jump_ahead(61 * SECOND).await;
    health.status().await.unwrap();
}

#[tokio::test]
async fn operators_can_read_an_evicting_server() {
    let server = evicting_server();
    let allowing = lazy(server.url()).allow_eviction();
    assert!(allowing.inspect(&key("k")).await.unwrap().is_none());
    take(&allowing, &prefixed("k"), &owner()).await;
    let backend = lazy(server.url());
    backend.details(&prefixed("k")).await.unwrap();
    assert_eq!(backend.list("lock:", 10).await.unwrap().len(), 1);
}

#[tokio::test]
async fn health_checks_share_the_inspection_of_their_connection() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let inspections = proxy.on(inspections()).count();
    let backend = lazy(proxy.url());
    for _ in 0..3 {
        backend.inspect(&key("healthz")).await.unwrap();
    }
    round_trip(&backend).await;
    assert_eq!(inspections.count(), 1);
}

#[tokio::test]
async fn a_new_policy_stops_only_new_locks() {
    let (server, backend) = server_and_client().await;
    let (held, first, second) = (key("held"), owner(), owner());
    take(&backend, &held, &first).await;
    set_eviction(&server, "100mb", "volatile-lru");
    jump_ahead(61 * SECOND).await;
    let error = attempt(&backend, &key("new"), &first).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "volatile-lru");

    still_held(renew(&backend, &held, &first, TTL, Renew::Exactly).await);
    let hand_over = AcquireRequest::new(&held, &second, TTL).with_from(Some(&first));
    granted(backend.try_acquire(hand_over).await);
    // A job records its success in these keys.
    let tagged = LockKey::with_prefix("{shop}:", "job").unwrap();
    for job in [key("job"), prefixed("job"), key("a}b"), key("a{b"), tagged] {
        for kind in ["done1", "success"] {
            take(&backend, &job.__helper(kind).unwrap(), &owner()).await;
        }
    }
    assert!(backend.inspect(&held).await.unwrap().is_some());
    still_held(backend.release(&held, &second).await);
}

#[tokio::test]
async fn each_new_connection_is_inspected_once_and_no_renewal_waits_for_it() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let inspections = proxy.on(inspections()).count();
    let (backend, mine) = (lazy(proxy.url()), owner());
    let keys: Vec<_> = (0..20).map(|number| key(&format!("k{number}"))).collect();
    join_all(keys.iter().map(|key| take(&backend, key, &mine))).await;
    round_trip(&backend).await;
    assert_eq!(inspections.count(), 1);

    set_eviction(&server, "100mb", "volatile-lru");
    server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    eventually("a renewal", async || {
        let renewed = renew(&backend, &keys[0], &mine, TTL, Renew::AtLeast).await;
        renewed.is_ok()
    })
    .await;
    assert_eq!(inspections.count(), 1);
    let error = attempt(&backend, &key("new"), &mine).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "volatile-lru");
}

/// The backend retries the attempt by itself, because the connection broke while it was idle.
#[tokio::test]
async fn a_retry_on_a_new_connection_is_refused_too() {
    let (server, proxy, backend) = server_behind_proxy().await;
    round_trip(&backend).await;
    set_eviction(&server, "100mb", "volatile-lru");
    jump_ahead(10 * SECOND).await;
    drop(
        proxy
            .on(Match::acquire())
            .action(Action::cut_before_forwarding()),
    );
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Unknown, "volatile-lru");
    assert!(!exists(&server, "k"));
}

#[tokio::test]
async fn an_inspection_without_a_result_lets_no_later_attempt_pass() {
    let server = evicting_server();
    server.add_user("locks", "pw", &format!("{LEAST_RIGHTS} +info"));
    let proxy = Proxy::start(server.port()).await;
    let backend = lazy(format!("redis://locks:pw@127.0.0.1:{}", proxy.port()));
    let (allowed, mine) = (prefixed("k"), owner());

    let error = attempt(&backend, &key("other"), &mine).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "with_prefix");
    let script_runs = Action::inject("-BUSY Redis is busy running a script.\r\n");
    drop(proxy.on(inspections()).action(script_runs));
    let error = attempt(&backend, &allowed, &mine).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "BUSY");
    let gate = Gate::new();
    let held = proxy.on(inspections()).action(Action::hold_request(&gate));
    tokio::select! {
        answer = attempt(&backend, &allowed, &mine) => panic!("{answer:?}"),
        () = held.reach(1) => gate.open(),
    }
    let error = attempt(&backend, &allowed, &mine).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "volatile-lru");
}

#[tokio::test]
async fn the_check_fails_unless_eviction_is_allowed() {
    let server = evicting_server();
    let allowing = connected(format!("{}?allow_eviction=true", server.url())).await;
    round_trip(&allowing).await;
    round_trip(&external(&server.url()).allow_eviction()).await;
    let builder = unpaused(Backend::builder(server.url())).allow_eviction();
    round_trip(&builder.connect().await.unwrap()).await;
    for (backend, verdict) in [
        (lazy(server.url()), Verdict::Failed),
        (allowing, Verdict::Warning),
    ] {
        let findings = backend.diagnose(&key("check")).await;
        let verdict_of = |topic| {
            findings
                .iter()
                .find(|finding| finding.topic == topic)
                .unwrap()
                .verdict
        };
        assert_eq!(verdict_of("eviction"), verdict);
        assert_eq!(verdict_of("rights"), Verdict::Passed);
    }
}

#[tokio::test]
async fn connecting_needs_no_answer_to_the_inspection() {
    let server = evicting_server();
    let proxy = Proxy::start(server.port()).await;
    // twemproxy closes the connection on a script without a key.
    let without_key = proxy.on(Match::script(|keys, _| keys.is_empty())).always();
    drop(without_key.action(Action::cut_before_forwarding()));
    let backend = connected(proxy.url()).await;
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "volatile-lru");

    proxy.clear();
    let gate = Gate::new();
    let held = proxy.on(inspections()).action(Action::hold_request(&gate));
    let connecting = unpaused(Backend::builder(proxy.url())).connect();
    let time_passes = async {
        held.reach(1).await;
        jump_ahead(21 * SECOND).await;
    };
    tokio::join!(connecting, time_passes).0.unwrap();
}

#[tokio::test]
async fn connecting_waits_for_the_inspection_of_a_slow_server() {
    let server = evicting_server();
    let proxy = Proxy::start(server.port()).await;
    let gate = Gate::new();
    let held = proxy.on(inspections()).action(Action::hold_request(&gate));
    // The default response timeout is 10 s.
    let builder = Backend::builder(proxy.url());
    let connecting = builder.with_connect_timeout(LASTING).connect();
    let time_passes = async {
        held.reach(1).await;
        jump_ahead(3 * SECOND).await;
        sleep(20 * MS).await;
        gate.open();
    };
    let error = tokio::join!(connecting, time_passes).0.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "volatile-lru");
}

#[tokio::test]
async fn a_user_who_may_not_ask_gets_locks() {
    let server = evicting_server();
    server.add_user("least", "pw", LEAST_RIGHTS);
    let backend = connected(server.url_for("least", "pw")).await;
    take(&backend, &prefixed("k"), &owner()).await;
    assert_eq!(backend.may_evict().await.unwrap(), None);
    assert!(!refusals(&server).contains(&"info".to_owned()));
}

#[tokio::test]
async fn a_server_that_rejects_the_inspection_grants_locks_and_is_not_asked_for_each() {
    let server = evicting_server();
    let proxy = Proxy::start(server.port()).await;
    let rejection = Action::inject("-ERR this script is not supported\r\n");
    let inspections = proxy.on(inspections()).always().action(rejection);
    let backend = lazy(proxy.url());
    round_trip(&backend).await;
    assert_eq!((inspections.count(), proxy.connections()), (1, 1));
    assert_eq!(backend.may_evict().await.unwrap(), None);
}

#[tokio::test]
async fn an_evicted_lock_is_lost_at_its_next_renewal() {
    let server = server_with_eviction("3mb", "allkeys-lru");
    let backend = connected(format!("{}?allow_eviction=true", server.url())).await;
    let lock = renewed_often(Locks::new(backend)).lock("k");
    let guard = lock.acquire().await.unwrap();
    let value = "x".repeat(100_000);
    let mut n = 0;
    eventually("the lock is evicted", async || {
        for _ in 0..10 {
            n += 1;
            server.cli(&["SET", &format!("other {n}"), &value]);
        }
        !exists(&server, "k")
    })
    .await;
    assert_eq!(soon("the loss", guard.lost()).await, LossReason::Absent);
    assert_matches!(
        guard.release().await,
        Err(LockError::Lost {
            reason: LossReason::Absent,
            ..
        })
    );
    assert!(!exists(&server, "k"));
}
