//! A failover to a replica while 200 locks are held and waited for: every task ends, no lock is
//! lost, and no lock has two holders. Prints the measured times. They are listed in
//! `docs/benchmarks.md`.
#![allow(clippy::disallowed_methods, reason = "times are measured here")]

use std::io::Write as _;
use std::time::Instant;

use fencelock::{FredBackend, FredBackendBuilder};
use futures_util::future::join_all;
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

/// Acquires the first half of `names`, waits until the replica has them, cuts it off, and acquires
/// the second half.
async fn hold(
    locks: &Locks,
    names: &[String],
    replica: &RedisServer,
    cut_off: impl FnOnce(),
) -> Vec<LockGuard> {
    let take = async |name: &String| {
        let lock = locks.lock(name).with_ttl(LONG).with_renewal(RENEWAL);
        lock.acquire().await.unwrap()
    };
    let mut holds = Vec::new();
    for name in &names[..HELD / 2] {
        holds.push(take(name).await);
    }
    // Each with its counter, and the marker of the recovery pause.
    eventually("the replica has them", async || {
        replica.cli(&["DBSIZE"]).integer() > i64::try_from(HELD).unwrap()
    })
    .await;
    cut_off();
    for name in &names[HELD / 2..] {
        holds.push(take(name).await);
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

/// Releases a lock that must still be held, and checks that its waiter gets it only afterwards.
async fn hand_over(guard: LockGuard, wait: JoinHandle<(Instant, u64)>) {
    assert!(guard.is_held(), "{} is lost", guard.key());
    let earlier = token(&guard);
    let asked = Instant::now();
    assert_released(guard.release().await, asked.elapsed());
    let (granted, later) = wait.await.unwrap();
    assert!(later > earlier, "tokens: {earlier}, then {later}");
    assert!(granted >= asked, "granted before it was released");
}

/// Kills a server with `fail_over`, which returns when another one has taken over. `unused` is a
/// lock on that server that nobody has held.
async fn measure(
    what: &str,
    holds: Vec<LockGuard>,
    rivals: &Locks,
    unused: &str,
    fail_over: impl FnOnce(),
) {
    let names = Vec::from_iter(holds.iter().map(|guard| guard.key().as_str().to_owned()));
    let waits = wait(rivals, &names);
    sleep(500 * MS).await;
    let killed = Instant::now();
    block_in_place(fail_over);
    let served = Instant::now();
    let holders = async {
        for name in &names {
            let is_back = async || matches!(rivals.lock(name).status().await, Ok(Some(_)));
            eventually("the new primary has the lock", is_back).await;
        }
        let reclaimed = killed.elapsed();
        sleep(KEPT).await;
        let hand_overs = holds.into_iter().zip(waits);
        let hand_overs = join_all(hand_overs.map(|(guard, wait)| hand_over(guard, wait)));
        let served = timeout(90 * SECOND, hand_overs).await;
        assert!(served.is_ok(), "a waiter is not served");
        reclaimed
    };
    let new_lock = async {
        let _guard = rivals.lock(unused).acquire().await.unwrap();
        served.elapsed()
    };
    let (reclaimed, waited) = tokio::join!(holders, new_lock);
    let failover = served.duration_since(killed);
    say(format_args!(
        "{what}: after the kill, the next primary serves in {failover:.1?}, and has all locks in \
         {reclaimed:.1?}. A new lock waits for {waited:.1?} after the failover"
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
    measure("Sentinel", holds, &theirs, "unused", || {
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
    let unused = names.pop().unwrap();
    // And one at another master, which the failover does not concern.
    let elsewhere = names_on(&cluster, (before + 1) % 3).next().unwrap();
    let bystander = ours.lock(elsewhere).with_ttl(LONG);
    let bystander = bystander.acquire().await.unwrap();
    let replica = &cluster.nodes[before + 3];
    let holds = hold(&ours, &names, replica, || cluster.pause_replication(before)).await;
    measure("Cluster", holds, &theirs, &unused, || {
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
