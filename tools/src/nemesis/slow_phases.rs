//! Slow phases: each operation takes longer than the default operation timeout, and less than the
//! guarantees allow. No lock may be lost.

use std::time::Duration;

use fastrand::Rng;
use fencelock::{Moment, RenewalPolicy};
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
const SEVERAL_ROUND_TRIPS: [&str; 7] = ["etcd", "mysql", "mariadb", "kubernetes", "s3", "gs", "az"];

/// Holds each kind of lock with the default ttl, for half of the run's seconds. A phase lasts until
/// each lock was renewed in it. Returns the number of phases.
pub(super) async fn run(urls: &[String], prefix: &str, options: &Options) -> Result<usize> {
    if !urls.iter().any(|url| has_address(url)) {
        return Ok(0);
    }
    let links = Links::start(urls)?;
    let store = connect(&links.urls).await?;
    let mut locks = store
        .locks()
        .with_prefix(prefix)
        .with_renewal(RenewalPolicy::per_ttl(10));
    if options.broken == Some(Broken::Timeout) {
        locks = locks.with_op_timeout(SECOND.mul_f64(0.5));
    }
    let has = store.backend().capabilities();
    let mut guards = vec![locks.lock("slow:exclusive").acquire().await?];
    if has.shared {
        guards.push(locks.lock("slow:shared").shared().acquire().await?);
    }
    let mut candidate = locks.election("slow:leader").spawn();
    // `None` on a store without elections.
    let term = candidate.next_term().await;

    let needs_several = |url: &String| SEVERAL_ROUND_TRIPS.iter().any(|it| url.starts_with(it));
    let ways = if urls.iter().any(needs_several) {
        6.0
    } else {
        2.0
    };
    let (start, mut rng, mut phases) = (Moment::now(), Rng::with_seed(options.seed), 0_usize);
    while phases == 0 || start.elapsed().as_secs() < u64::from(options.seconds / 2) {
        let latency = milliseconds(&mut rng, 2100, 4000);
        links
            .proxies(None)
            .for_each(|proxy| proxy.set_delay(latency.div_f64(ways)));
        let (begun, lost) = (Moment::now(), |error| {
            format!("at a latency of {latency:?}: {error}")
        });
        for guard in &guards {
            // Until the deadline counts from a request that was sent in this phase.
            while guard.remaining().saturating_add(begun.elapsed()) < guard.loss().ttl()
                && guard.is_held()
            {
                sleep(SECOND.mul_f64(0.1)).await;
            }
            guard.check().map_err(lost)?;
        }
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
