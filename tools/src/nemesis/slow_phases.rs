//! Slow phases: each operation takes longer than the default operation timeout, and less than the
//! guarantees allow. No lock may be lost.

use std::time::Duration;

use fastrand::Rng;
use fencelock::{LockError, LockGuard, Locks, Moment, RenewalPolicy, Store};
use tokio::time::sleep;

use super::broken::Broken;
use super::links::{Links, has_address};
use super::options::Options;
use super::plan::milliseconds;
use crate::{Result, connect};

/// The name of the fault.
pub(super) const SLOW_PHASE: &str = "slow phase";

const SECOND: Duration = Duration::from_secs(1);

/// The stores on which one operation can take three round trips.
const SEVERAL_ROUND_TRIPS: [&str; 8] = [
    "etcd",
    "mysql",
    "mariadb",
    "mongodb",
    "kubernetes",
    "s3",
    "gs",
    "az",
];

/// Holds each kind of lock with the default ttl, for half of the run's seconds. A phase lasts until
/// each lock was renewed in it. Returns the number of phases.
pub(super) async fn run(urls: &[String], prefix: &str, options: &Options) -> Result<usize> {
    if !urls.iter().any(|url| has_address(url)) {
        return Ok(0);
    }
    let links = Links::start(urls)?;
    let store = connect(&links.urls).await?;
    let locks = locks_of(&store, prefix, options);
    let has = store.backend().capabilities();
    let mut guards = vec![locks.lock("slow:exclusive").acquire().await?];
    if has.shared {
        guards.push(locks.lock("slow:shared").shared().acquire().await?);
    }
    let mut candidate = locks.election("slow:leader").spawn();
    // `None` on a store without elections.
    let term = candidate.next_term().await;

    let ways = 2.0 * round_trips(urls);
    let (start, mut rng, mut phases) = (Moment::now(), Rng::with_seed(options.seed), 0_usize);
    while phases == 0 || start.elapsed().as_secs() < u64::from(options.seconds / 2) {
        let latency = milliseconds(&mut rng, 2100, 4000);
        links
            .proxies(None)
            .for_each(|proxy| proxy.set_delay(latency.div_f64(ways)));
        let lost = |error| format!("at a latency of {latency:?}: {error}");
        await_renewals(&guards).await.map_err(lost)?;
        term.iter()
            .try_for_each(|term| term.loss().check())
            .map_err(lost)?;
        phases = phases.saturating_add(1);
    }
    links
        .proxies(None)
        .for_each(|proxy| proxy.set_delay(Duration::ZERO));
    locks.shutdown().await;
    Ok(phases)
}

/// Locks with the default ttl. They are renewed often, so that a phase is short.
pub(super) fn locks_of(store: &Store, prefix: &str, options: &Options) -> Locks {
    let locks = store.locks().with_prefix(prefix);
    let locks = locks.with_renewal(RenewalPolicy::per_ttl(10));
    if options.broken == Some(Broken::Timeout) {
        return locks.with_op_timeout(SECOND.mul_f64(0.5));
    }
    locks
}

/// How many round trips one operation can take.
pub(super) fn round_trips(urls: &[String]) -> f64 {
    let needs_several = |url: &String| SEVERAL_ROUND_TRIPS.iter().any(|it| url.starts_with(it));
    if urls.iter().any(needs_several) {
        3.0
    } else {
        1.0
    }
}

/// Waits until the deadline of each guard counts from a request that is sent from now on. Fails if
/// a lock is lost.
pub(super) async fn await_renewals(guards: &[LockGuard]) -> std::result::Result<(), LockError> {
    let begun = Moment::now();
    for guard in guards {
        while guard.remaining().saturating_add(begun.elapsed()) < guard.loss().ttl()
            && guard.is_held()
        {
            sleep(SECOND.mul_f64(0.1)).await;
        }
    }
    guards.iter().try_for_each(LockGuard::check)
}
