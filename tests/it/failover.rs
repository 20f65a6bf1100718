//! A failover to a replica while 200 locks are held and waited for: every task ends, no lock that
//! the replica had is lost, each loss is signalled in time, and no lock has two holders. Prints the
//! measured times. They are listed in `docs/benchmarks.md`.
#![allow(clippy::disallowed_methods, reason = "times are measured here")]

use std::io::Write as _;
use std::time::Instant;

use fencelock::{FredBackend, FredBackendBuilder};
use futures_util::future::join_all;
use lock_testkit::stall;
use tokio::task::{JoinHandle, block_in_place};

use crate::ALONE;
use crate::support::*;

/// The default of the ttl and of the recovery pause. Longer than a failover takes.
const LONG: Duration = Duration::from_secs(30);

/// Every 3.3 s.
const RENEWAL: RenewalPolicy = RenewalPolicy::per_ttl(9);

/// A lock that is still held so long after the failover was renewed at the new primary.
const KEPT: Duration = Duration::from_secs(10);

/// Half of them are replicated, the other half is not.
const HELD: usize = 200;

/// How long after the deadline a loss may be signalled, apart from a measured stall.
const SLACK: Duration = Duration::from_millis(500);

/// A lock that is held when the primary is lost.
struct Hold {
    guard: LockGuard,
    replicated: bool,
}

/// The outcome of a lock.
struct Outcome {
    replicated: bool,
    /// When the guard was lost, and by how much after its deadline; `None` if it was not.
    lost: Option<(Instant, Duration)>,
    /// When the waiter got the lock.
    granted: Instant,
}

/// Acquires the first half of `names`, waits until the replica has them, cuts it off, and acquires
/// the second half.
async fn hold(
    locks: &Locks,
    names: &[String],
    replica: &RedisServer,
    cut_off: impl FnOnce(),
) -> Vec<Hold> {
    let take = async |name: &String, replicated| {
        let lock = locks.lock(name).with_ttl(LONG).with_renewal(RENEWAL);
        let guard = lock.acquire().await.unwrap();
        Hold { guard, replicated }
    };
    let mut holds = Vec::new();
    for name in &names[..HELD / 2] {
        holds.push(take(name, true).await);
    }
    // Each with its counter, and the marker of the recovery pause.
    eventually("the replica has them", async || {
        replica.cli(&["DBSIZE"]).integer() > i64::try_from(HELD).unwrap()
    })
    .await;
    cut_off();
    for name in &names[HELD / 2..] {
        holds.push(take(name, false).await);
    }
    holds
}

/// The lock was held until its release. On a busy machine, the answer may take longer than the
/// operation timeout.
fn assert_released(released: Result<(), LockError>, took: Duration) {
    if let Err(error) = released {
        assert!(is_unknown(&error) && took >= 2 * SECOND, "{error}");
    }
}

/// One waiter for each of `names`, with the time and the fencing token of its grant.
fn wait(locks: &Locks, names: &[String]) -> Vec<JoinHandle<(Instant, u64)>> {
    let wait = |name: &String| {
        let lock = locks.lock(name).with_ttl(LONG).with_wait(60 * SECOND);
        Handle::current().spawn(async move {
            let guard = lock.acquire().await.unwrap();
            let granted = (Instant::now(), token(&guard));
            let asked = Instant::now();
            assert_released(guard.release().await, asked.elapsed());
            granted
        })
    };
    names.iter().map(wait).collect()
}

/// Waits for the outcome of each lock. The locks that are not lost are released after the failover.
async fn outcomes(
    holds: Vec<Hold>,
    waits: Vec<JoinHandle<(Instant, u64)>>,
    over: Instant,
) -> Vec<Outcome> {
    let watch = |(hold, wait): (Hold, JoinHandle<(Instant, u64)>)| {
        Handle::current().spawn(async move {
            let Hold { guard, replicated } = hold;
            let earlier = token(&guard);
            // The others are lost, sooner or later.
            let kept = if replicated { over } else { over + LONG };
            // The test cannot see a loss while it waits for the failover.
            let watched = Instant::now();
            let lost = tokio::select! {
                _ = guard.lost() => {
                    let now = Instant::now();
                    assert!(!guard.is_held());
                    Some((now, now.saturating_duration_since(guard.deadline().max(watched))))
                }
                () = tokio::time::sleep_until(kept.into()) => None,
            };
            let asked = Instant::now();
            let released = guard.release().await;
            let took = asked.elapsed();
            let (granted, later) = wait.await.unwrap();
            assert!(later > earlier, "tokens: {earlier}, then {later}");
            if lost.is_none() {
                // No other client had it until the release.
                assert_released(released, took);
                assert!(granted >= asked, "granted before it was released");
            }
            Outcome {
                replicated,
                lost,
                granted,
            }
        })
    };
    let watches = holds.into_iter().zip(waits).map(watch);
    let outcomes = timeout(90 * SECOND, join_all(watches)).await;
    let Ok(outcomes) = outcomes else {
        panic!("a waiter is not served")
    };
    outcomes.into_iter().map(Result::unwrap).collect()
}

fn report(what: &str, killed: Instant, failover: Duration, stall: Duration, outcomes: &[Outcome]) {
    say(format_args!(
        "{what}: the next primary serves {failover:.1?} after the old one was killed"
    ));
    for (replicated, which) in [(true, "that the replica had"), (false, "that it had not")] {
        let half = outcomes.iter();
        let half: Vec<_> = half.filter(|one| one.replicated == replicated).collect();
        assert_eq!(half.len(), HELD / 2);
        let losses = half.iter().filter_map(|outcome| outcome.lost.as_ref());
        let latest = losses.clone().map(|(at, _)| at.duration_since(killed));
        let latest = latest.max().unwrap_or_default();
        let late = losses.clone().map(|(_, late)| *late).max();
        let late = late.unwrap_or_default();
        assert!(
            late <= SLACK + stall,
            "reported {late:?} after the deadline"
        );
        // Two clients hold it from the new grant until the old holder notices the loss.
        let overlaps = half.iter().filter_map(|outcome| {
            let (told, _) = outcome.lost.as_ref()?;
            Some(told.saturating_duration_since(outcome.granted))
        });
        let overlaps = overlaps.filter(|overlap| !overlap.is_zero()).count();
        say(format_args!(
            "  {} {which}: {} lost; reported at most {latest:.1?} after the kill and {late:.0?} after the deadline",
            half.len(),
            losses.clone().count(),
        ));
        say(format_args!("    with two holders: {overlaps}"));
        // Without any loss, this would show nothing.
        assert_eq!(losses.count() == 0, replicated, "{what}: locks {which}");
        assert_eq!(overlaps, 0, "{what}: locks {which}");
    }
}

/// Kills a server with `fail_over`, which returns when another one has taken over. `unused` is a
/// lock on that server that nobody has held.
async fn measure(
    what: &str,
    holds: Vec<Hold>,
    waits: Vec<JoinHandle<(Instant, u64)>>,
    unused: DistributedLock,
    fail_over: impl FnOnce(),
) {
    sleep(500 * MS).await;
    let killed = Instant::now();
    block_in_place(fail_over);
    let failover = killed.elapsed();
    let outcomes = outcomes(holds, waits, Instant::now() + KEPT);
    let new_lock = async {
        let asked = Instant::now();
        let _guard = unused.acquire().await.unwrap();
        asked.elapsed()
    };
    let ((outcomes, stall), waited) = tokio::join!(stall::measure(outcomes), new_lock);
    report(what, killed, failover, stall, &outcomes);
    say(format_args!(
        "  a new lock waits for {waited:.1?} after the failover"
    ));
}

/// Locks of one client library, and of the other one.
fn locks_of_both(redis: BackendBuilder, fred: FredBackendBuilder, redis_holds: bool) -> [Locks; 2] {
    let redis = redis.with_connect_timeout(3 * SECOND);
    let fred = fred.with_connect_timeout(3 * SECOND);
    // The scripts that run the tests turn the default off.
    let redis = redis.with_recovery_pause(LONG);
    let fred = fred.with_recovery_pause(LONG);
    let redis = redis.with_response_timeout(3 * SECOND).connect_lazy();
    let fred = fred.with_response_timeout(3 * SECOND).connect_lazy();
    let mut both = [Locks::new(redis.unwrap()), Locks::new(fred.unwrap())];
    if !redis_holds {
        both.reverse();
    }
    both
}

async fn fail_over_behind_sentinel(redis_holds: bool) {
    let mut sentinel = keep_watching(RedisSentinel::start());
    let redis = Backend::sentinel(sentinel.urls(), RedisSentinel::NAME);
    let fred = FredBackend::sentinel(sentinel.urls(), RedisSentinel::NAME);
    let [ours, theirs] = locks_of_both(redis, fred, redis_holds);
    let names: Vec<_> = (0..HELD).map(|n| format!("lock:{n}")).collect();
    let before = sentinel.primary_index();
    let replica = &sentinel.servers[1 - before];
    let holds = hold(&ours, &names, replica, || sentinel.pause_replication()).await;
    let waits = wait(&theirs, &names);
    measure("Sentinel", holds, waits, theirs.lock("unused"), || {
        sentinel.kill_primary();
        sentinel.wait_for_failover(before);
    })
    .await;
}

async fn fail_over_in_a_cluster(redis_holds: bool) {
    let mut cluster = RedisCluster::start_with_replicas();
    let (redis, fred) = (
        Backend::cluster(cluster.urls()),
        FredBackend::cluster(cluster.urls()),
    );
    let [ours, theirs] = locks_of_both(redis, fred, redis_holds);
    // All at one master.
    let slot = cluster.slot_of("lock");
    let before = cluster.master_of(slot);
    let mut names: Vec<_> = names_on(&cluster, before).take(HELD + 1).collect();
    let unused = theirs.lock(names.pop().unwrap());
    // And one at another master, which the failover does not concern.
    let elsewhere = names_on(&cluster, (before + 1) % 3).next().unwrap();
    let bystander = ours.lock(elsewhere).with_ttl(LONG);
    let bystander = bystander.acquire().await.unwrap();
    let replica = &cluster.nodes[before + 3];
    let holds = hold(&ours, &names, replica, || cluster.pause_replication(before)).await;
    let waits = wait(&theirs, &names);
    measure("Cluster", holds, waits, unused, || {
        cluster.nodes[before].stop();
        cluster.wait_for_failover(slot, before);
    })
    .await;
    assert!(bystander.is_held());
    let asked = Instant::now();
    assert_released(bystander.release().await, asked.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_replace_the_primary_of_200_locks_with_waiters() {
    let _alone = ALONE.lock().await;
    for redis_holds in [true, false] {
        fail_over_behind_sentinel(redis_holds).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_replaces_the_master_of_200_locks_with_waiters() {
    let _alone = ALONE.lock().await;
    for redis_holds in [true, false] {
        fail_over_in_a_cluster(redis_holds).await;
    }
}

/// Prints to standard error, because the standard output of tests that pass is not shown.
fn say(figures: std::fmt::Arguments<'_>) {
    let _ = writeln!(std::io::stderr(), "{figures}");
}
