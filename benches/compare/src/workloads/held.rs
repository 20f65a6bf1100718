//! The cost of holding many keys for longer than their ttl.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::client::{Client, Target, Workload};
use crate::measure::Stopwatch;
use crate::rotation::{Environment, Run, Sample, runtime};

const TTL: Duration = Duration::from_secs(3);

/// The number of tasks that take keys at the same time.
const TAKERS: usize = 64;

/// How long they try. A contestant that loses keys faster than it takes them would never finish. A
/// key that was not taken counts as lost.
const PATIENCE: Duration = Duration::from_secs(60);

/// `count` keys, held for `duration` with a ttl of [`TTL`].
pub(crate) struct Held<'a> {
    pub(crate) environment: &'a Environment,
    pub(crate) count: usize,
    pub(crate) duration: Duration,
    pub(crate) runs: Vec<Run<'a>>,
}

impl Workload for Held<'_> {
    fn add<C: Client>(&mut self) {
        if !self.environment.admits(&C::name()) {
            return;
        }
        let (environment, duration) = (self.environment, self.duration);
        let target = Target {
            ttl: TTL,
            ..environment.target()
        };
        let count = self.count;
        let repetition = move || {
            // Each repetition has its own runtime and its own keys. So a contestant's leftovers
            // disturb no other contestant, such as a task that still renews released keys.
            let runtime = runtime(2);
            let run_id = fastrand::u32(..);
            let keys: Arc<[String]> = (0..count)
                .map(|number| format!("compare:held:{run_id}:{number:06}"))
                .collect();
            let client = runtime.block_on(C::connect(&target));
            let held = runtime.block_on(take_all(&client, &keys));
            let commands = environment.commands(C::SENDS);
            let stopwatch = Stopwatch::start();
            runtime.block_on(async { tokio::time::sleep(duration).await });
            let measured = stopwatch.stop();
            let sent = environment.commands(C::SENDS) - commands;
            let each = "[0-9]".repeat(6);
            // distkit's keys have another separator.
            let left = environment.count(&format!("*compare?held?{run_id}?{each}"));
            runtime.block_on(give_back_all(&client, held));
            runtime.shutdown_background();
            let seconds = measured.wall.as_secs_f64();
            let mut sample = Sample::new();
            sample.set(
                "client CPU, % of a core",
                measured.cpu.as_secs_f64() / seconds * 100.0,
            );
            sample.set("commands/s", sent as f64 / seconds);
            sample.set("lost", keys.len() as f64 - left as f64);
            sample
        };
        self.runs.push(Run::new(C::name(), repetition));
    }
}

async fn take_all<C: Client>(client: &C, keys: &Arc<[String]>) -> Vec<C::Held> {
    let end = tokio::time::Instant::now() + PATIENCE;
    let mut running = JoinSet::new();
    for taker in 0..TAKERS {
        let (client, keys) = (client.clone(), Arc::clone(keys));
        running.spawn(async move {
            let mut held = Vec::new();
            for key in keys.iter().skip(taker).step_by(TAKERS) {
                let Ok(one) = tokio::time::timeout_at(end, client.take(key)).await else {
                    break;
                };
                held.push(one);
            }
            held
        });
    }
    let mut all = Vec::new();
    while let Some(held) = running.join_next().await {
        all.extend(held.expect("no task fails"));
    }
    all
}

async fn give_back_all<C: Client>(client: &C, held: Vec<C::Held>) {
    let mut running = JoinSet::new();
    let share = held.len().div_ceil(TAKERS);
    let mut held = held.into_iter();
    for _ in 0..TAKERS {
        let client = client.clone();
        let part: Vec<_> = held.by_ref().take(share).collect();
        running.spawn(async move {
            for one in part {
                client.give_back(one).await;
            }
        });
    }
    while let Some(ended) = running.join_next().await {
        ended.expect("no task fails");
    }
    assert_eq!(held.len(), 0, "all keys are given back");
}
