//! Servers and networks that fail: what an error says about the request, and that the backend
//! recovers.

use std::sync::Arc;

use lock_testkit::stall;

use crate::support::*;

#[tokio::test]
async fn an_unreachable_server_is_a_transient_error() {
    let (mut server, backend) = server_and_client().await;
    let (key, mine) = (key("k"), owner());
    server.stop();
    let connecting = soon("a refusal", Backend::connect(server.url())).await;
    let error = connecting.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    // The backend that was connected: what was not sent is known not to be applied.
    eventually("the connection is known to be gone", async || {
        attempt(&backend, &key, &mine).await.unwrap_err().kind() == BackendErrorKind::Transient
    })
    .await;
    let error = attempt(&backend, &key, &mine).await.unwrap_err();
    let address = format!("127.0.0.1:{}", server.port());
    assert_error(&error, BackendErrorKind::Transient, &address);
    server.restart_empty();
    take(&backend, &key, &mine).await;
}

#[tokio::test]
async fn connecting_to_a_server_that_does_not_answer_ends_with_the_timeout() {
    let server = RedisServer::start();
    server.pause();
    let builder = Backend::builder(server.url()).with_connect_timeout(100 * MS);
    let connecting = soon("the connect timeout", builder.connect()).await;
    let error = connecting.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    server.resume();
}

#[tokio::test]
async fn a_call_without_an_answer_has_an_unknown_outcome() {
    let server = RedisServer::start();
    // A client without a response gives up its connection, and cannot open another one.
    let renewing = impatient_client(&server.url()).await;
    let taking = impatient_client(&server.url()).await;
    let patient = connected(server.url()).await;
    let (key, mine) = (key("k"), owner());
    // So that the server knows the scripts.
    round_trip(&patient).await;
    server.pause();
    let renewal = renew(&renewing, &key, &mine, TTL, Renew::AtLeast).await;
    for error in [
        attempt(&taking, &key, &mine).await.unwrap_err(),
        renewal.unwrap_err(),
    ] {
        assert!(error.may_have_been_applied(), "{error}");
    }
    server.resume();
    // It was applied.
    eventually("the lock is held", async || exists(&server, "k")).await;
    assert_eq!(patient.release(&key, &mine).await.unwrap(), Ownership::Held);
}

/// Both a call that timed out and one that the caller dropped count as unanswered.
#[tokio::test]
async fn an_unresponsive_connection_is_replaced_after_two_calls() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = impatient_client(&proxy.url()).await;
    let (key, mine) = (key("k"), owner());
    eventually("it is taken", async || {
        let answer = attempt(&backend, &key, &mine).await;
        matches!(answer, Ok(Attempt::Granted(_)))
    })
    .await;
    let before = proxy.connections();
    proxy.blackhole();
    let sent = Moment::now();
    let dropped = timeout(20 * MS, backend.inspect(&key)).await;
    assert!(dropped.is_err());
    // On a busy machine, the first call may take so long that it is enough.
    if sent.elapsed() < 400 * MS {
        let timed_out = attempt(&backend, &key, &mine).await.unwrap_err();
        assert!(timed_out.may_have_been_applied(), "{timed_out}");
        assert_eq!(proxy.connections(), before);
    }
    eventually("an answer over a new connection", async || {
        attempt(&backend, &key, &mine).await.is_ok()
    })
    .await;
    assert!(proxy.connections() > before);
}

#[tokio::test]
async fn dropped_calls_do_not_replace_a_connection_that_answers() {
    let (_server, proxy, backend) = server_behind_proxy().await;
    let (key, mut slowest) = (key("k"), Duration::ZERO);
    for _ in 0..6 {
        let sent = Moment::now();
        let _ = timeout(Duration::ZERO, backend.inspect(&key)).await;
        assert_eq!(backend.inspect(&key).await.unwrap(), None);
        slowest = slowest.max(sent.elapsed());
    }
    if proxy.connections() != 1 {
        // A call that takes half a second rightly replaces the connection.
        stall::fail_unless_stalled(slowest, 400 * MS, "the connection was replaced");
    }
}

#[tokio::test]
async fn a_killed_connection_fails_at_most_one_call() {
    let server = RedisServer::start();
    for protocol in ["resp2", "resp3"] {
        let url = format!("{}?protocol={protocol}", server.url());
        let backend = connected(url).await;
        let (key, mine) = (key(protocol), owner());
        take(&backend, &key, &mine).await;
        for _ in 0..5 {
            server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
            let answer = renew(&backend, &key, &mine, TTL, Renew::AtLeast).await;
            if let Err(error) = answer {
                assert!(error.may_have_been_applied(), "{error}");
            }
            still_held(renew(&backend, &key, &mine, TTL, Renew::AtLeast).await);
        }
    }
}

/// How many files and sockets this process has open; 0 without `/proc`.
fn open_files() -> usize {
    std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

/// The server does not know whether its clients have closed their sockets too.
#[tokio::test]
async fn connections_that_the_server_closed_leave_no_open_sockets() {
    if passed_in_own_process(concat!(
        module_path!(),
        "::connections_that_the_server_closed_leave_no_open_sockets"
    )) {
        return;
    }
    let (server, backend) = server_and_client().await;
    let key = key("k");
    let _wakeup = subscribe(&backend, &key).await;
    assert_eq!(backend.inspect(&key).await.unwrap(), None);
    let before = open_files();
    for _ in 0..50 {
        for kind in ["normal", "pubsub"] {
            server.cli(&["CLIENT", "KILL", "TYPE", kind]);
        }
        eventually("an answer over a new connection", async || {
            backend.inspect(&key).await.is_ok()
        })
        .await;
    }
    eventually("the old sockets are closed", async || {
        open_files() < before + 10
    })
    .await;
}

/// After a failover, the same address may lead to the new primary.
#[tokio::test]
async fn a_connection_to_a_read_only_replica_is_replaced() {
    let (server, proxy, backend) = server_behind_proxy().await;
    let (free, held, mine) = (key("free"), key("held"), owner());
    take(&backend, &held, &mine).await;
    let before = proxy.connections();
    server.cli(&["REPLICAOF", "127.0.0.1", &closed_port().to_string()]);
    let attempted = attempt(&backend, &free, &mine).await.unwrap_err();
    assert!(backend.inspect(&held).await.unwrap().is_some());
    assert!(proxy.connections() > before, "the connection is still used");
    let renewed = renew(&backend, &held, &mine, 2 * TTL, Renew::AtLeast).await;
    let released = backend.release(&held, &mine).await.unwrap_err();
    for error in [attempted, renewed.unwrap_err(), released] {
        assert_error(&error, BackendErrorKind::Transient, "READONLY");
    }
    server.cli(&["REPLICAOF", "NO", "ONE"]);
    take(&backend, &free, &mine).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_busy_with_a_script_is_a_transient_error() {
    let options = RedisOptions::new().with_args(["--lua-time-limit", "10"]);
    let server = Arc::new(options.start());
    let backend = impatient_client(&server.url()).await;
    let (key, mine) = (key("k"), owner());
    let busy = Arc::clone(&server);
    let endless = std::thread::spawn(move || busy.cli(&["EVAL", "while true do end", "0"]));
    let mut said = BackendErrorKind::Unknown;
    eventually("BUSY", async || {
        let Err(error) = backend.inspect(&key).await else {
            return false;
        };
        said = error.kind();
        error.to_string().contains("BUSY")
    })
    .await;
    assert_eq!(said, BackendErrorKind::Transient);
    server.cli(&["SCRIPT", "KILL"]);
    endless.join().unwrap();
    eventually("it is taken", async || {
        let answer = attempt(&backend, &key, &mine).await;
        matches!(answer, Ok(Attempt::Granted(_)))
    })
    .await;
}

#[tokio::test]
async fn a_server_that_refuses_writes_is_a_transient_error() {
    if !has_redis_7() {
        return;
    }
    let (server, backend) = server_and_client().await;
    let (free, held, mine) = (key("free"), key("held"), owner());
    take(&backend, &held, &mine).await;
    let refused = async |code: &str| {
        for error in [
            attempt(&backend, &free, &mine).await.unwrap_err(),
            backend.release(&held, &mine).await.unwrap_err(),
        ] {
            assert_error(&error, BackendErrorKind::Transient, code);
        }
        assert!(!exists(&server, "free") && exists(&server, "held"));
        assert!(backend.inspect(&held).await.unwrap().is_some());
    };
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    refused("NOREPLICAS").await;
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "0"]);

    // A snapshot fails, because its directory is gone.
    server.cli(&["CONFIG", "SET", "save", "3600 1"]);
    let directory = server.cli(&["CONFIG", "GET", "dir"]).array()[1].text();
    std::fs::remove_dir_all(directory).unwrap();
    server.cli(&["BGSAVE"]);
    eventually("the snapshot has failed", async || {
        let status = server.cli(&["INFO", "persistence"]).text();
        status.contains("rdb_last_bgsave_status:err")
    })
    .await;
    refused("MISCONF").await;
    server.cli(&["CONFIG", "SET", "save", ""]);
    still_held(backend.release(&held, &mine).await);
}

#[test]
fn connecting_on_a_runtime_without_io_is_an_error_that_says_so() {
    let server = RedisServer::start();
    let builder = &mut tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().build().unwrap();
    let connect = || {
        runtime
            .block_on(Backend::connect(server.url()))
            .unwrap_err()
    };
    // On a slow machine, time may run out first.
    let is_in_time = |error: &BackendError| !error.to_string().contains("no response");
    let error = (0..5).map(|_| connect()).find(is_in_time).unwrap();
    assert_error(&error, BackendErrorKind::Transient, "enable_all");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acquire_waits_while_the_server_loads_its_data() {
    if !has_redis_7() {
        return;
    }
    // It would take 8 s, and it responds between two keys.
    let slow = "--key-load-delay 8000 --loading-process-events-interval-bytes 1024";
    let options = RedisOptions::new().with_args(slow.split(' '));
    let mut server = options.start();
    let fill = "for i = 1, 1000 do redis.call('SET', i, string.rep('x', 1000)) end";
    assert_eq!(server.cli(&["EVAL", fill, "0"]), Reply::Nil);
    assert_eq!(server.cli(&["SAVE"]).text(), "OK");
    let backend = connected(server.url()).await;
    let lock = Locks::new(backend.clone()).lock("k");
    let lock = lock.with_options(lasting());
    works(&lock).await;
    server.stop();
    let port = server.port();
    let restart = tokio::task::spawn_blocking(move || {
        server.restart();
        server
    });
    let mut refused = None;
    eventually("LOADING", async || {
        refused = attempt(&backend, &key("k"), &owner()).await.err();
        let text = refused.as_ref().map(ToString::to_string);
        text.is_some_and(|text| text.contains("LOADING"))
    })
    .await;
    assert_eq!(refused.unwrap().kind(), BackendErrorKind::Transient);
    let waiting = start_waiter(lock);
    sleep(100 * MS).await;
    // The rest takes no time.
    tell(port, "CONFIG SET key-load-delay 0");
    is_served(waiting).await;
    drop(restart.await.unwrap());
}

#[tokio::test]
async fn a_replica_without_its_master_and_a_cluster_without_slots_are_transient_errors() {
    if !has_redis_7() {
        return;
    }
    let absent = format!("127.0.0.1 {}", closed_port());
    let lonely = RedisOptions::new()
        .with_args(["--replica-serve-stale-data", "no", "--replicaof", &absent])
        .start();
    let slotless = RedisOptions::new()
        .with_args(["--cluster-enabled", "yes"])
        .start();
    for (server, code) in [(&lonely, "MASTERDOWN"), (&slotless, "CLUSTERDOWN")] {
        let backend = connected(server.url()).await;
        for error in errors_of_all_calls(&backend, &key("k"), &owner()).await {
            assert_error(&error, BackendErrorKind::Transient, code);
        }
        // Waited for until the wait is over, and never busy.
        let lock = Locks::new(backend).lock("k").with_wait(300 * MS);
        let error = lock.acquire().await.unwrap_err();
        assert!(!error.is_busy() && error.is_retryable(), "{error}");
    }
    lonely.cli(&["REPLICAOF", "NO", "ONE"]);
    works(&locks(&lonely).await.lock("k")).await;
}
