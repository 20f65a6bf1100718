//! Many waiters want one lock: how often it changes its owner, and how fair that is.

use std::time::Duration;

use crate::client::{Client, Workload};
use crate::measure::Spread;
use crate::rotation::{Environment, Run, Sample};
use crate::waiters::{Crowd, Grants, longest_wait};

/// The share of the time in which a waiter works under the lock.
pub(crate) const HELD: &str = "utilization, %";

/// The p99 acquire latency.
pub(crate) const SLOW_WAIT: &str = "p99 latency, ms";

pub(crate) const LONGEST_WAIT: &str = "maximum latency, ms";

/// Grants to another waiter than the last holder.
pub(crate) const CHANGES: &str = "owner changes/s";

/// The median time from the start of a release to the grant in another process that was waiting.
pub(crate) const GAP: &str = "release to grant, ms";

pub(crate) const TURN_CPU: &str = "server CPU a turn, us";

/// The crowd takes a lock again and again.
pub(crate) struct Contended<'a> {
    pub(crate) environment: &'a Environment,
    /// Of the server, or of several.
    pub(crate) url: String,
    /// For the first process, if that is farther away.
    pub(crate) far_url: Option<String>,
    /// The first process of a server that does its work in child processes, as PostgreSQL does.
    pub(crate) server_process: Option<u32>,
    pub(crate) crowd: Crowd,
    pub(crate) runs: Vec<Run<'a>>,
}

impl Workload for Contended<'_> {
    fn add<C: Client>(&mut self) {
        if !self.environment.admits(&C::name()) {
            return;
        }
        let (environment, url, crowd) = (self.environment, self.url.clone(), self.crowd);
        let first = self.far_url.clone().unwrap_or_else(|| url.clone());
        let server_process = self.server_process;
        let repetition = move || {
            figures(
                &crowd.compete_with_first::<C>(environment, &url, &first, server_process),
                crowd,
            )
        };
        self.runs.push(Run::new(C::name(), repetition));
    }
}

pub(super) fn figures(grants: &Grants, crowd: Crowd) -> Sample {
    let in_time = grants
        .all
        .iter()
        .filter(|grant| grant.granted <= grants.end);
    let owners: Vec<usize> = in_time.map(|grant| grant.waiter).collect();
    let mut by_waiter = vec![0; crowd.waiters];
    for owner in &owners {
        by_waiter[*owner] += 1;
    }
    let unserved = by_waiter.iter().filter(|count| **count == 0).count();
    let changes = owners.chunk_by(|one, next| one == next).count();
    let seconds = crowd.duration.as_secs_f64();
    let mut sample = Sample::new();
    if crowd.habit.work().is_some() {
        let held = grants
            .all
            .iter()
            .map(|it| it.done.min(grants.end).saturating_sub(it.granted));
        let held = held.sum::<Duration>() / grants.permits;
        sample.set(HELD, held.as_secs_f64() / seconds * 100.0);
        let mut waits: Vec<_> = grants
            .all
            .iter()
            .map(|it| it.granted - it.requested)
            .collect();
        waits.sort_unstable();
        let slow = waits
            .get(waits.len() * 99 / 100)
            .copied()
            .unwrap_or_default();
        sample.set(SLOW_WAIT, slow.as_secs_f64() * 1e3);
    }
    let turns = grants
        .all
        .windows(2)
        .filter(|it| grants.permits == 1 && it[1].requested < it[0].done);
    let gaps = turns.map(|it| it[1].granted.saturating_sub(it[0].done).as_secs_f64() * 1e3);
    if let Some(gaps) = Spread::of(gaps.collect()) {
        sample.set(GAP, gaps.median);
    }
    sample.set(CHANGES, changes as f64 / seconds);
    sample.set("throughput, ops/s", owners.len() as f64 / seconds);
    sample.set("Jain index", jain(&by_waiter));
    sample.set("never served", unserved as f64);
    sample.set(LONGEST_WAIT, longest_wait(&grants.all));
    if let Some(cpu) = grants.server_cpu {
        sample.set(TURN_CPU, cpu.as_secs_f64() * 1e6 / owners.len() as f64);
    }
    if let Some(each) = grants.commands {
        sample.set("commands per acquisition", each);
    }
    sample
}

/// Jain's fairness index: 1 if all waiters got the same, 1/n if one waiter got everything.
fn jain(counts: &[usize]) -> f64 {
    if counts.iter().all(|count| *count == 0) {
        return 0.0;
    }
    let sum: f64 = counts.iter().map(|count| *count as f64).sum();
    let squares: f64 = counts.iter().map(|count| (*count as f64).powi(2)).sum();
    sum.powi(2) / (counts.len() as f64 * squares)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_is_one_for_equal_counts_and_least_for_a_monopoly() {
        assert_eq!(jain(&[3, 3, 3, 3]), 1.0);
        assert_eq!(jain(&[8, 0, 0, 0]), 0.25);
    }
}
