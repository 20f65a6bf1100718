//! Pairs: a key is taken and given back, over and over.

use std::sync::Arc;

use tokio::task::JoinSet;

use crate::client::{Client, Target, Workload};
use crate::measure::Stopwatch;
use crate::rotation::{Environment, Run, Sample};

/// The wall time of a pair.
pub(crate) const TIME: &str = "pair, us";

/// The rate of all tasks together.
pub(crate) const PAIRS: &str = "pairs a second";

/// Which keys the tasks use.
#[derive(Clone, Copy)]
pub(crate) enum Keys {
    /// One key for all tasks.
    One,
    OneEach,
    /// This many keys for each task, in turn.
    Many(usize),
    /// One key for each task, while this many other keys are held.
    OneWhileHeld(usize),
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
        let keys: Vec<Arc<[String]>> = (0..self.tasks)
            .map(|task| names(self.keys, task).into())
            .collect();
        let held = match self.keys {
            Keys::OneWhileHeld(held) => environment.runtime.block_on(hold(&client, held)),
            Keys::One | Keys::OneEach | Keys::Many(_) => Vec::new(),
        };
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
                sample.set("commands a pair", sent as f64 / done);
            }
            // The keys stay held as long as this closure lives.
            let _held = &held;
            sample
        };
        self.runs.push(Run::new(C::name(), repetition));
    }
}

fn names(keys: Keys, task: usize) -> Vec<String> {
    match keys {
        Keys::One => vec!["compare:one".to_owned()],
        Keys::OneEach => vec![format!("compare:{task}")],
        // The keys of the pairs must differ from the held keys.
        Keys::OneWhileHeld(_) => vec![format!("compare:beside:{task}")],
        Keys::Many(many) => (0..many)
            .map(|key| format!("compare:{task}:{key}"))
            .collect(),
    }
}

async fn hold<C: Client>(client: &C, count: usize) -> Vec<C::Held> {
    // Other contestants hold keys at the same time, and those of the size before may not be
    // released yet.
    let run_id = fastrand::u64(..);
    let mut held = Vec::with_capacity(count);
    for key in 0..count {
        held.push(client.take(&format!("compare:held:{run_id}:{key}")).await);
    }
    held
}

async fn all<C: Client>(client: &C, keys: &[Arc<[String]>], count: usize) {
    let mut running = JoinSet::new();
    for keys in keys {
        let (client, keys) = (client.clone(), Arc::clone(keys));
        running.spawn(async move {
            let first = fastrand::usize(..keys.len());
            for key in keys.iter().cycle().skip(first).take(count) {
                let held = client.take(key).await;
                client.give_back(held).await;
            }
        });
    }
    while let Some(ended) = running.join_next().await {
        ended.expect("no task fails");
    }
}
