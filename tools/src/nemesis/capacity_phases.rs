//! Capacity phases: the store serves one write at a time, and the renewals of many locks keep it
//! busy. No lock may be lost.
//!
//! A client that retries a renewal while the original is still queued in the store makes that queue
//! longer, until every request times out.

use std::time::Duration;

use fastrand::Rng;
use fencelock::Moment;
use futures_util::future::try_join_all;

use super::links::{Links, has_address};
use super::options::Options;
use super::plan::milliseconds;
use super::slow_phases::{await_renewals, locks_of, round_trips};
use crate::{Result, connect};

/// The name of the fault.
pub(super) const CAPACITY_PHASE: &str = "capacity phase";

/// The locks are taken in groups of this size.
const GROUP: u32 = 10;

/// Holds many locks with the default ttl, for half of the run's seconds. A phase lasts until each
/// lock was renewed in it. Returns the number of phases.
pub(super) async fn run(urls: &[String], prefix: &str, options: &Options) -> Result<usize> {
    if !urls.iter().any(|url| has_address(url)) {
        return Ok(0);
    }
    let links = Links::start(urls)?;
    let store = connect(&links.urls).await?;
    let locks = locks_of(&store, prefix, options);
    // The number of locks, and the writes that renew all of them once.
    let (count, writes) = if store.backend().capabilities().merged_renewals {
        (300, round_trips(urls))
    } else {
        (30, 30.0 * round_trips(urls))
    };
    let mut guards = Vec::new();
    for group in 0..count / GROUP {
        let take = async |number| locks.lock(("capacity", group, number)).acquire().await;
        guards.extend(try_join_all((0..GROUP).map(&take)).await?);
    }

    let limit = |time| links.proxies(None).for_each(|it| it.set_service_time(time));
    let (start, mut rng, mut phases) = (Moment::now(), Rng::with_seed(options.seed), 0_usize);
    while phases == 0 || start.elapsed().as_secs() < u64::from(options.seconds / 2) {
        // Each lock is renewed every 3 s, so the longest phases leave the store no idle time.
        let service_time = milliseconds(&mut rng, 1000, 3500).div_f64(writes);
        limit(service_time);
        let lost = |error| format!("with {count} locks and {service_time:?} per write: {error}");
        await_renewals(&guards).await.map_err(lost)?;
        phases = phases.saturating_add(1);
    }
    limit(Duration::ZERO);
    locks.shutdown().await;
    Ok(phases)
}
