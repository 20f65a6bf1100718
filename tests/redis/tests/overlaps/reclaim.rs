//! Holders keep their locks through a restart or a failover.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use futures_util::future::join_all;
use lock_core::backend::force::ForceCondition;
use lock_core::backend::{ReclaimRequest, UNLIMITED};
use lock_core::{FencingToken, ForceRelease, LossReason, Per, Period};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::sync::watch;

use crate::support::recovery::*;
use crate::support::*;

/// Locks with a pause that is longer than the test, so that no rival that observes it may run.
fn locks_of(builder: BackendBuilder) -> Locks {
    Locks::new(pausing(builder)).with_prefix("lock:")
}

fn locks_at(url: String) -> Locks {
    locks_of(Backend::builder(url))
}

/// Waits until the store has an entry for `guard`, and checks that its holder has noticed nothing.
async fn is_reclaimed(guard: &LockGuard, observer: &Backend) {
    eventually("the entry is back", async || {
        assert!(guard.is_held(), "{} is lost", guard.key());
        let holder = observer.inspect(guard.key()).await;
        matches!(holder, Ok(Some(holder)) if holder.fencing >= guard.fencing_token())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_holder_finishes_after_an_empty_restart() {
    let mut server = RedisServer::start();
    let locks = locks_at(server.url());
    let other_process = locks_at(server.url());
    let without_renewal = lasting().with_renewal(RenewalPolicy::never());
    let guards = join_all(
        [
            locks.lock("plain"),
            locks.lock("long").with_ttl(600 * SECOND),
            locks.lock("unrenewed").with_options(without_renewal),
            locks.lock("permit").permits(2),
            other_process.lock("permit").permits(2),
            locks.lock("reader").shared(),
            other_process.lock("reader").shared(),
        ]
        .map(async |lock| lock.acquire().await.unwrap()),
    )
    .await;
    let set = locks.all(["set:a", "set:b"]).acquire().await.unwrap();

    let (finish, finished) = watch::channel(false);
    let (started, mut running) = watch::channel(0);
    let work = async || {
        started.send_modify(|count| *count += 1);
        finished.clone().wait_for(|is_over| *is_over).await.unwrap();
    };
    let month = Period::at(Per::Month, SystemTime::UNIX_EPOCH, "UTC").unwrap();
    let job = locks.lock("job").once_in(month);
    let run_job = job.with(async |_| {
        work().await;
        Ok::<_, LockError>(())
    });
    let election = locks.election("leader");
    let terms = AtomicUsize::new(0);
    let lead = election.run(async |_| {
        terms.fetch_add(1, Ordering::SeqCst);
        work().await;
        Ok::<_, LockError>(())
    });
    let restart = async {
        running.wait_for(|count| *count == 2).await.unwrap();
        let mut held = entries(&server);
        held.retain(|key| !key.contains(":fencelock:"));
        server.restart_empty();
        let observer = pausing_at(server.url());
        for guard in &guards {
            is_reclaimed(guard, &observer).await;
        }
        eventually("all locks are back", async || {
            held.iter().all(|key| exists(&server, key))
        })
        .await;
        eventually("the full ttl", async || {
            pttl(&server, "lock:long") > 500_000
        })
        .await;
        is_paused(&observer, &prefixed("new")).await;
        finish.send_replace(true);
    };
    let (ran, led, ()) = tokio::join!(run_job, lead, restart);
    assert_eq!(ran.unwrap(), Some(()));
    led.unwrap().unwrap();
    assert_eq!(terms.into_inner(), 1);
    set.release().await.unwrap();
    for guard in guards {
        guard.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_that_ends_during_or_just_after_the_outage_succeeds() {
    let mut server = RedisServer::start();
    let locks = locks_at(server.url());
    locks.run("during", async |_| server.stop()).await.unwrap();
    server.restart_empty();

    let mut server = RedisServer::start();
    let locks = locks_at(server.url());
    let guard = locks.lock("after").acquire().await.unwrap();
    server.restart_empty();
    eventually("a new connection", async || {
        locks.lock("after").status().await.is_ok()
    })
    .await;
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_from_a_ticket_is_reclaimed_with_its_limit() {
    let mut server = RedisServer::start();
    let locks = locks_at(server.url()).with_options(lasting());
    let resumed = async |lock: DistributedLock| {
        let ticket = lock.acquire().await.unwrap().into_ticket().await.unwrap();
        locks.resume(&ticket).await.unwrap()
    };
    let guards = [
        resumed(locks.lock("plain")).await,
        resumed(locks.lock("reader").shared()).await,
        resumed(locks.lock("reader").shared()).await,
        resumed(locks.lock("permit").permits(2)).await,
        resumed(locks.lock("permit").permits(2)).await,
    ];
    server.restart_empty();
    is_reclaimed(&guards[0], &pausing_at(server.url())).await;
    for guard in &guards {
        guard.extend(SECOND).await.unwrap();
    }
    let kinds = ["lock:plain", "lock:reader"].map(|key| server.cli(&["TYPE", key]).text());
    assert_eq!(kinds, ["string", "zset"]);
}

/// The runtime of this test is blocked, so only the library's thread can notice the restart.
#[tokio::test]
async fn a_holder_that_computes_reports_and_reclaims() {
    let mut server = RedisServer::start();
    let lock = locks_at(server.url()).lock("k").with_ttl(600 * SECOND);
    let guard = lock.acquire().await.unwrap();
    server.restart_empty();
    let start = Moment::now();
    while !exists(&server, "lock:k") {
        assert!(start.elapsed() < LASTING);
        std::thread::sleep(20 * MS);
    }
    assert!(guard.is_held() && exists(&server, MARKER));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_reclaims_on_the_successor_that_sentinel_promotes() {
    let mut sentinel = keep_watching(RedisSentinel::start());
    let builder = Backend::sentinel(sentinel.urls(), RedisSentinel::NAME);
    let lock = locks_of(builder.clone()).with_options(lasting()).lock("k");
    let primary = sentinel.primary_index();
    is_replicated(&sentinel.servers[primary], &sentinel.servers[1 - primary]).await;
    sentinel.pause_replication();
    let guard = lock.acquire().await.unwrap();
    assert!(!exists(&sentinel.servers[1 - primary], "lock:k"));
    sentinel.kill_primary();
    sentinel.wait_for_failover(primary);
    is_reclaimed(&guard, &pausing(builder)).await;
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holders_reclaim_in_a_cluster_after_a_failover_and_after_a_restart() {
    for has_replicas in [true, false] {
        let start = if has_replicas {
            RedisCluster::start_with_replicas
        } else {
            RedisCluster::start
        };
        let mut cluster = start();
        let builder = Backend::cluster(cluster.urls());
        let locks = locks_of(builder.clone()).with_options(lasting());
        let slot = cluster.slot_of("lock:k");
        let primary = cluster.master_of(slot);
        if has_replicas {
            cluster.pause_replication(primary);
        }
        let acquire = async |prefix: &str| {
            let lock = locks.clone().with_prefix(prefix).lock("{lock:k}");
            lock.acquire().await.unwrap()
        };
        let guards = join_all(["a:", "b:", "c:", "d:"].map(acquire)).await;
        if has_replicas {
            cluster.nodes[primary].stop();
            cluster.wait_for_failover(slot, primary);
        } else {
            cluster.nodes[primary].restart_empty();
            cluster.wait_until_up();
        }
        let observer = pausing(builder);
        for guard in guards {
            is_reclaimed(&guard, &observer).await;
            guard.release().await.unwrap();
        }
    }
}

/// The holder cannot reach the new server until `act` has run there.
async fn loss_after(act: impl AsyncFnOnce(&RedisServer)) -> LossReason {
    let mut server = RedisServer::start();
    let network = TcpProxy::start(server.port());
    let locks = locks_at(fixture::url_at(network.port())).with_options(lasting());
    let guard = locks.lock("k").acquire().await.unwrap();
    network.redirect(([127, 0, 0, 1], closed_port()).into());
    server.restart_empty();
    act(&server).await;
    network.redirect(([127, 0, 0, 1], server.port()).into());
    soon("the loss", guard.lost()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_loses_its_lock_if_somebody_else_has_had_it() {
    let without_pause = async |server: &RedisServer| {
        connected_with_pause(format!("{}?recovery_pause=0", server.url())).await
    };
    let rival = async |server: &RedisServer| {
        works(
            &Locks::new(without_pause(server).await)
                .with_prefix("lock:")
                .lock("k"),
        )
        .await;
    };
    assert_eq!(loss_after(rival).await, LossReason::Absent);
    let operator = async |server: &RedisServer| {
        let forced = without_pause(server)
            .await
            .force_release(&prefixed("k"))
            .await;
        assert!(forced.unwrap().is_none());
    };
    assert_eq!(loss_after(operator).await, LossReason::Absent);
    let other_library = async |server: &RedisServer| drop(server.cli(&["SET", "lock:k", "theirs"]));
    assert_eq!(loss_after(other_library).await, LossReason::Taken);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_is_final_also_during_a_pause() {
    for deletion in [&["FLUSHALL"][..], &["DEL", "lock:k"]] {
        let mut server = RedisServer::start();
        let lock = locks_at(server.url()).lock("k").with_ttl(600 * SECOND);
        let guard = lock.acquire().await.unwrap();
        server.restart_empty();
        eventually("a renewal", async || pttl(&server, "lock:k") > 500_000).await;
        guard.extend(SECOND).await.unwrap();
        server.cli(deletion);
        assert!(guard.extend(SECOND).await.unwrap_err().is_lost());
        assert!(!exists(&server, "lock:k"));
    }
}

/// The lock has room and the same token, so only the revoked entry shows what has happened.
#[tokio::test]
async fn a_revoked_reader_cannot_reclaim() {
    let mut server = RedisServer::start();
    let backend = pausing_at(server.url());
    let key = prefixed("k");
    let reader = owner();
    let token = take(&backend, &key, &reader).await.last();
    let confirmed = Moment::now();
    server.restart_empty();
    let reclaim = async || {
        let end = Moment::now().after(60 * SECOND);
        let mut request = ReclaimRequest::new(&key, &reader, token, confirmed, end);
        request.at_most = UNLIMITED;
        backend.reclaim(request).await
    };
    let is_held = async || matches!(reclaim().await, Ok(Ownership::Held));
    eventually("the entry is back", is_held).await;
    backend.revoke(&key, &ForceCondition::new()).await.unwrap();
    assert_eq!(reclaim().await.unwrap(), Ownership::Taken);
}

/// Each request is one that lock-core would not send, or that the network has delayed.
#[tokio::test]
async fn the_server_restores_an_entry_only_in_time_and_only_if_there_is_room() {
    let mut server = RedisServer::start();
    let backend = pausing_at(server.url());
    let key = prefixed("k");
    is_granted_soon(&backend, &key).await;
    let confirmed = Moment::now();
    server.restart_empty();
    is_paused(&backend, &key).await;
    // It is ahead of the server's clock.
    let token = FencingToken::new(4_000_000_000_000_000);
    let reclaim = async |at_most, only_asks, end| {
        let owner = owner();
        let mut request = ReclaimRequest::new(&key, &owner, token, confirmed, end);
        (request.at_most, request.only_asks) = (at_most, only_asks);
        backend.reclaim(request).await.unwrap()
    };
    let end = confirmed.after(LASTING / 2);
    assert_eq!(
        reclaim(1, false, confirmed.after(MS)).await,
        Ownership::Absent
    );
    assert_eq!(reclaim(1, true, end).await, Ownership::Held);
    assert!(!exists(&server, "lock:k"));
    for (at_most, expected) in [
        (2, Ownership::Held),
        (1, Ownership::Taken),
        (3, Ownership::Held),
        (3, Ownership::Taken),
    ] {
        assert_eq!(reclaim(at_most, false, end).await, expected);
    }
    let left = Duration::from_millis(pttl(&server, "lock:k").try_into().unwrap());
    assert!(left > end.left(&Moment::now()) && left < LASTING.mul_f64(0.51));

    server.cli(&["DEL", "lock:k"]);
    let without_pause = backend.clone().with_recovery_pause(Duration::ZERO);
    let next = Locks::new(without_pause).with_prefix("lock:").lock("k");
    assert!(next.acquire().await.unwrap().fencing_token() > Some(token));
}
