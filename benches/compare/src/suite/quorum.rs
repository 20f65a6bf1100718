//! The workloads on several Redis servers.

use std::time::Duration;

use super::entry::{Entry, GRANTS, UNSERVED};
use crate::arguments::Arguments;
use crate::client::Workload as _;
use crate::contestants;
use crate::contestants::ours::OnQuorum;
use crate::goal::Bound::{AtLeast, AtMost};
use crate::goal::Goal;
use crate::rotation::{Environment, Outcome, rotate, wait_for_new_servers};
use crate::server::RedisServer;
use crate::waiters::{Crowd, Habit};
use crate::workloads::contended::Contended;
use crate::workloads::quorum::{ACQUIRE, NODE_REDLOCK, Rounds};

const ON_QUORUM: &str = "fencelock (quorum)";
const QUORUM_NOTE: &str = "One task, one key. redlock connects for each request. node-redlock \
                           measures itself, in a process of its own.";
const QUORUM_GOALS: &[Goal] = &[
    Goal::of(ON_QUORUM, ACQUIRE, AtMost(1.5)).over("raw redis-rs, all at once"),
    Goal::of(ON_QUORUM, ACQUIRE, AtMost(1.0)).over("rslock"),
    Goal::of(ON_QUORUM, ACQUIRE, AtMost(1.0)).over("redlock"),
    Goal::of(ON_QUORUM, ACQUIRE, AtMost(1.0)).over(NODE_REDLOCK),
    Goal::of(
        "fencelock (quorum), one server is silent",
        ACQUIRE,
        AtMost(2.0),
    )
    .over(ON_QUORUM),
];
const CROWD_NOTE: &str = "The key changes hands all the time. Each process has one waiter.";
const CROWD_GOALS: &[Goal] = &[
    Goal::of(ON_QUORUM, GRANTS, AtLeast(300.0)),
    Goal::of(ON_QUORUM, UNSERVED, AtMost(0.0)),
];

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        name: "quorum-3",
        note: QUORUM_NOTE,
        run: |environment, arguments| quorum(environment, arguments, 3),
        goals: QUORUM_GOALS,
    },
    Entry {
        name: "quorum-5",
        note: QUORUM_NOTE,
        run: |environment, arguments| quorum(environment, arguments, 5),
        goals: QUORUM_GOALS,
    },
    Entry {
        name: "quorum-3-crowd-2",
        note: CROWD_NOTE,
        run: |environment, arguments| crowd_on_quorum(environment, arguments, 3, 2),
        goals: CROWD_GOALS,
    },
    Entry {
        name: "quorum-3-crowd-32",
        note: CROWD_NOTE,
        run: |environment, arguments| crowd_on_quorum(environment, arguments, 3, 32),
        goals: CROWD_GOALS,
    },
    Entry {
        name: "quorum-5-crowd-2",
        note: CROWD_NOTE,
        run: |environment, arguments| crowd_on_quorum(environment, arguments, 5, 2),
        goals: CROWD_GOALS,
    },
    Entry {
        name: "quorum-5-crowd-32",
        note: CROWD_NOTE,
        run: |environment, arguments| crowd_on_quorum(environment, arguments, 5, 32),
        goals: CROWD_GOALS,
    },
];

fn quorum(environment: &Environment, arguments: &Arguments, count: usize) -> Outcome {
    // Processes mostly stay on the cores where they began, which changes the ratios by a tenth. So
    // the turns are spread over several sets of servers.
    let sets = (0..arguments.size(10)).map(|_| {
        let mut rounds = Rounds::new(environment, count, arguments.size(200));
        contestants::quorum(&mut rounds);
        rounds.add_node_redlock();
        rounds.silence_first_server();
        rounds.add::<OnQuorum<true>>();
        let title = format!("Quorum: {count} servers");
        rotate(&title, rounds.runs, arguments.repetitions(7))
    });
    sets.reduce(Outcome::followed_by).expect("at least one set")
}

fn crowd_on_quorum(
    environment: &Environment,
    arguments: &Arguments,
    servers: usize,
    processes: usize,
) -> Outcome {
    let servers: Vec<_> = (0..servers).map(|_| RedisServer::start()).collect();
    wait_for_new_servers();
    let urls: Vec<_> = servers.iter().map(RedisServer::url).collect();
    let mut contended = Contended {
        environment,
        url: urls.join(" "),
        far_url: None,
        server_process: None,
        crowd: Crowd {
            waiters: processes,
            processes,
            habit: Habit::Greedy,
            duration: Duration::from_millis(arguments.size(2000) as u64),
        },
        runs: Vec::new(),
    };
    contestants::contended_on_quorum(&mut contended);
    let title = format!(
        "Quorum: {processes} processes want one lock on {} servers",
        servers.len()
    );
    rotate(&title, contended.runs, arguments.repetitions(4))
}
