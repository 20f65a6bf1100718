//! A workload with its targets, and the parts that several workloads share.

use std::time::Duration;

use crate::arguments::Arguments;
use crate::goal::Goal;
use crate::rotation::{Environment, Outcome};
use crate::waiters::{Crowd, Habit};
use crate::workloads::contended::Contended;
use crate::workloads::pairs::{Keys, Pairs};

pub(crate) struct Entry {
    pub(crate) name: &'static str,
    /// What readers need to know about it.
    pub(crate) note: &'static str,
    pub(crate) run: fn(&Environment, &Arguments) -> Outcome,
    pub(crate) goals: &'static [Goal],
}

pub(super) const OURS: &str = "fencelock (redis)";
pub(super) const CPU: &str = "CPU a pair, us";
pub(super) const GRANTS: &str = "throughput, ops/s";
pub(super) const FAIRNESS: &str = "Jain index";
pub(super) const UNSERVED: &str = "never served";
pub(super) const WORK_NOTE: &str = "Each process holds the lock for 5 ms, and then pauses at \
    random. Together they want the lock nearly all of the time. The first half of each run does \
    not count.";

pub(super) fn pairs<'a>(
    environment: &'a Environment,
    arguments: &Arguments,
    tasks: usize,
    keys: Keys,
    count: usize,
    figure: &'static str,
) -> Pairs<'a> {
    Pairs {
        environment,
        target: environment.target(),
        tasks,
        keys,
        count: arguments.size(count),
        figure,
        server_process: None,
        runs: Vec::new(),
    }
}

/// Processes that work under one lock. `url` leads through a network.
pub(super) fn working<'a>(
    environment: &'a Environment,
    arguments: &Arguments,
    url: String,
    processes: usize,
) -> Contended<'a> {
    Contended {
        environment,
        url,
        far_url: None,
        server_process: None,
        crowd: Crowd {
            waiters: processes,
            processes,
            habit: Habit::Working,
            duration: Duration::from_millis(arguments.size(arguments.work_millis) as u64),
        },
        runs: Vec::new(),
    }
}
