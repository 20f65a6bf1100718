//! Locks on one member of etcd, with the default settings for its disk.

use std::time::Duration;

use super::contended::figures;
use super::pairs::Pairs;
use crate::arguments::Arguments;
use crate::client::{Client, Target, Workload};
use crate::contestants;
use crate::rotation::{Environment, Outcome, Run, rotate};
use crate::server::EtcdServer;
use crate::waiters::{Crowd, Habit};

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

pub(crate) fn crowd(environment: &Environment, arguments: &Arguments, processes: usize) -> Outcome {
    let server = server();
    let mut turns = Turns {
        environment,
        server: &server,
        crowd: Crowd {
            waiters: processes,
            processes,
            habit: Habit::Greedy,
            duration: Duration::from_millis(arguments.size(3000) as u64),
        },
        runs: Vec::new(),
    };
    contestants::etcd::contended(&mut turns);
    let title = &format!("etcd: {processes} processes want one lock");
    rotate(title, turns.runs, arguments.repetitions(5))
}

struct Turns<'a> {
    environment: &'a Environment,
    server: &'a EtcdServer,
    crowd: Crowd,
    runs: Vec<Run<'a>>,
}

impl Workload for Turns<'_> {
    fn add<C: Client>(&mut self) {
        if !self.environment.admits(&C::name()) {
            return;
        }
        let (environment, server, crowd) = (self.environment, self.server, self.crowd);
        self.runs.push(Run::new(C::name(), move || {
            let requests = || {
                server
                    .metric("grpc_server_started_total")
                    .expect("a metric")
            };
            let (before, grants) = (requests(), crowd.compete::<C>(environment, &server.url()));
            let mut sample = figures(&grants, crowd);
            sample.set(
                "requests per grant",
                (requests() - before) / grants.all.len() as f64,
            );
            sample
        }));
    }
}
