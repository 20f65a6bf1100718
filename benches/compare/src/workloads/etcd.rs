//! Locks on one member of etcd, with the default settings for its disk.

use std::time::Duration;

use super::contended::figures;
use super::pairs::Pairs;
use crate::arguments::Arguments;
use crate::client::{Client, Target, Workload};
use crate::contestants;
use crate::measure::Spread;
use crate::rotation::{Environment, Outcome, Run, rotate};
use crate::server::EtcdServer;
use crate::waiters::{Crowd, Habit};

/// The median time from the start of a release to the grant in another process.
pub(crate) const PASSED: &str = "release to grant, ms";

fn server() -> EtcdServer {
    EtcdServer::start_with(&["--unsafe-no-fsync=false"])
}

pub(crate) fn one(mut pairs: Pairs<'_>, arguments: &Arguments) -> Outcome {
    let server = server();
    pairs.target = Target::new(server.url());
    contestants::etcd::uncontended(&mut pairs);
    rotate(
        "etcd: one task, one key",
        pairs.runs,
        arguments.repetitions(24),
    )
}

pub(crate) fn crowd(environment: &Environment, arguments: &Arguments) -> Outcome {
    let server = server();
    let mut turns = Turns {
        environment,
        url: server.url(),
        crowd: Crowd {
            waiters: 16,
            processes: 16,
            habit: Habit::Greedy,
            duration: Duration::from_millis(arguments.size(3000) as u64),
        },
        runs: Vec::new(),
    };
    contestants::etcd::contended(&mut turns);
    let title = "etcd: 16 processes want one lock";
    rotate(title, turns.runs, arguments.repetitions(4))
}

struct Turns<'a> {
    environment: &'a Environment,
    url: String,
    crowd: Crowd,
    runs: Vec<Run<'a>>,
}

impl Workload for Turns<'_> {
    fn add<C: Client>(&mut self) {
        if !self.environment.admits(&C::name()) {
            return;
        }
        let (environment, url, crowd) = (self.environment, self.url.clone(), self.crowd);
        self.runs.push(Run::new(C::name(), move || {
            let grants = crowd.compete::<C>(environment, &url);
            // Each holder begins its release at its grant.
            let changes = grants
                .all
                .windows(2)
                .filter(|it| it[0].waiter != it[1].waiter);
            let times = changes.map(|it| (it[1].granted - it[0].granted).as_secs_f64() * 1e3);
            let mut sample = figures(&grants, crowd);
            sample.set(PASSED, Spread::of(times.collect()).expect("some").median);
            sample
        }));
    }
}
