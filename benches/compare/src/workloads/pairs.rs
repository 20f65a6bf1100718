//! Pairs: a key is taken and given back, over and over.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::task::JoinSet;

use crate::client::{Client, Target, Workload};
use crate::measure::{ChildrenCpu, Stopwatch};
use crate::rotation::{Environment, Run, Sample};

/// The wall time of a pair.
pub(crate) const TIME: &str = "pair, us";

/// The rate of all tasks together.
pub(crate) const PAIRS: &str = "throughput, ops/s";

/// The CPU time of the server for a pair.
pub(crate) const SERVER_CPU: &str = "server CPU a pair, us";

/// Which keys the tasks use.
#[derive(Clone, Copy)]
pub(crate) enum Keys {
    /// One key for all tasks.
    One,
    OneEach,
    /// A key that was never used, for each pair.
    New,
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
    /// The first process of a server that does its work in child processes, as PostgreSQL does.
    pub(crate) server_process: Option<u32>,
    pub(crate) runs: Vec<Run<'a>>,
}

impl Workload for Pairs<'_> {
    fn add<C: Client>(&mut self) {
        if !self.environment.admits(&C::name()) {
            return;
        }
        let client = self.environment.runtime.block_on(C::connect(&self.target));
        let (environment, count, figure) = (self.environment, self.count, self.figure);
        let (keys, tasks, server_process) = (self.keys, self.tasks, self.server_process);
        let repetition = move || {
            let commands = environment.commands(C::SENDS);
            let server_cpu = environment.server_cpu();
            let children = server_process.map(ChildrenCpu::read);
            let names = (0..tasks).map(|task| names(keys, task, count)).collect();
            let stopwatch = Stopwatch::start();
            environment.runtime.block_on(all(&client, names));
            let measured = stopwatch.stop();
            let done = (tasks * count) as f64;
            let mut sample = Sample::new();
            let seconds = measured.wall.as_secs_f64();
            if figure == PAIRS {
                sample.set(PAIRS, done / seconds);
            } else {
                sample.set(TIME, seconds * 1e6 / done);
            }
            sample.set("CPU a pair, us", measured.cpu.as_secs_f64() * 1e6 / done);
            if let Some(children) = children {
                sample.set(SERVER_CPU, children.elapsed().as_secs_f64() * 1e6 / done);
            }
            if !C::SENDS.is_empty() {
                let server_cpu = environment.server_cpu() - server_cpu;
                sample.set(SERVER_CPU, server_cpu / done);
                let sent = environment.commands(C::SENDS) - commands;
                sample.set("commands per pair", sent as f64 / done);
            }
            sample
        };
        self.runs.push(Run::new(C::name(), repetition));
    }
}

/// The keys of the `count` pairs of one task.
fn names(keys: Keys, task: usize, count: usize) -> Vec<String> {
    static USED: AtomicU64 = AtomicU64::new(0);
    let name = |_| match keys {
        Keys::One => "compare:one".to_owned(),
        Keys::OneEach => format!("compare:{task}"),
        Keys::New => format!("compare:new:{}", USED.fetch_add(1, Ordering::Relaxed)),
    };
    (0..count).map(name).collect()
}

async fn all<C: Client>(client: &C, keys_by_task: Vec<Vec<String>>) {
    let mut running = JoinSet::new();
    for keys in keys_by_task {
        let client = client.clone();
        running.spawn(async move {
            for key in keys {
                let held = client.take(&key).await;
                client.give_back(held).await;
            }
        });
    }
    while let Some(ended) = running.join_next().await {
        ended.expect("no task fails");
    }
}
