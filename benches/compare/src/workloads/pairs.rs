//! Pairs: a key is taken and given back, over and over.

use tokio::task::JoinSet;

use crate::client::{Client, Target, Workload};
use crate::measure::Stopwatch;
use crate::rotation::{Environment, Run, Sample};

/// The wall time of a pair.
pub(crate) const TIME: &str = "pair, us";

/// The rate of all tasks together.
pub(crate) const PAIRS: &str = "throughput, ops/s";

/// Which keys the tasks use.
#[derive(Clone, Copy)]
pub(crate) enum Keys {
    /// One key for all tasks.
    One,
    OneEach,
}

/// `tasks` tasks make `count` pairs each in one repetition.
pub(crate) struct Pairs<'a> {
    pub(crate) environment: &'a Environment,
    pub(crate) target: Target,
    pub(crate) tasks: usize,
    pub(crate) keys: Keys,
    pub(crate) count: usize,
    /// [`TIME`] or [`PAIRS`].
    pub(crate) figure: &'static str,
    pub(crate) runs: Vec<Run<'a>>,
}

impl Workload for Pairs<'_> {
    fn add<C: Client>(&mut self) {
        if !self.environment.admits(&C::name()) {
            return;
        }
        let client = self.environment.runtime.block_on(C::connect(&self.target));
        let (environment, count, figure) = (self.environment, self.count, self.figure);
        let keys: Vec<_> = (0..self.tasks).map(|task| name(self.keys, task)).collect();
        let repetition = move || {
            let commands = environment.commands(C::SENDS);
            let server_cpu = environment.server_cpu();
            let stopwatch = Stopwatch::start();
            environment.runtime.block_on(all(&client, &keys, count));
            let measured = stopwatch.stop();
            let done = (keys.len() * count) as f64;
            let mut sample = Sample::new();
            let seconds = measured.wall.as_secs_f64();
            if figure == PAIRS {
                sample.set(PAIRS, done / seconds);
            } else {
                sample.set(TIME, seconds * 1e6 / done);
            }
            sample.set("CPU a pair, us", measured.cpu.as_secs_f64() * 1e6 / done);
            if !C::SENDS.is_empty() {
                let server_cpu = environment.server_cpu() - server_cpu;
                sample.set("server CPU a pair, us", server_cpu / done);
                let sent = environment.commands(C::SENDS) - commands;
                sample.set("commands per pair", sent as f64 / done);
            }
            sample
        };
        self.runs.push(Run::new(C::name(), repetition));
    }
}

fn name(keys: Keys, task: usize) -> String {
    match keys {
        Keys::One => "compare:one".to_owned(),
        Keys::OneEach => format!("compare:{task}"),
    }
}

async fn all<C: Client>(client: &C, keys: &[String], count: usize) {
    let mut running = JoinSet::new();
    for key in keys {
        let (client, key) = (client.clone(), key.clone());
        running.spawn(async move {
            for _ in 0..count {
                let held = client.take(&key).await;
                client.give_back(held).await;
            }
        });
    }
    while let Some(ended) = running.join_next().await {
        ended.expect("no task fails");
    }
}
