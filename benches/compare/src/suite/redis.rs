//! The workloads on Redis.

use std::time::Duration;

use super::entry::{CPU, Entry, FAIRNESS, GRANTS, OURS, UNSERVED, WORK_NOTE, pairs, working};
use crate::arguments::Arguments;
use crate::client::Target;
use crate::contestants;
use crate::goal::Bound::{AtLeast, AtMost};
use crate::goal::Goal;
use crate::network::Network;
use crate::rotation::{Environment, Outcome, rotate, rotate_cold};
use crate::verdict::MIN_TURNS;
use crate::waiters::{Crowd, Habit};
use crate::workloads::contended::{CHANGES, Contended, GAP, HELD, LONGEST_WAIT, SLOW_WAIT};
use crate::workloads::flow;
use crate::workloads::flow::{IN_USE, ONE_CLIENT, OWN_CLIENTS, RECOVERY};
use crate::workloads::held::Held;
use crate::workloads::memory::BytesHeld;
use crate::workloads::pairs::{Keys, PAIRS, TIME};
use crate::workloads::passed::Passed;
use crate::workloads::shared::{Shared, WRITER_WAITS};

const RAW: &str = "raw redis-rs";
const RAW_FRED: &str = "raw fred";
const OURS_ON_FRED: &str = "fencelock (fred)";
const RSLOCK: &str = "rslock";
const LINGERING: &str = "fencelock (redis), linger";
const COMMANDS: &str = "commands per acquisition";

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        name: "redis-one",
        note: "",
        run: |environment, arguments| {
            let mut pairs = pairs(environment, arguments, 1, Keys::OneEach, 400, TIME);
            contestants::uncontended(&mut pairs);
            let repetitions = arguments.repetitions(32);
            rotate("Redis: one task, one key", pairs.runs, repetitions)
        },
        goals: &[
            Goal::of("raw redis-rs, again", TIME, AtMost(1.02)).over(RAW),
            Goal::of(OURS, TIME, AtMost(1.3)).over(RAW),
            Goal::of(OURS, CPU, AtMost(1.25)).over(RAW),
            Goal::of(OURS, "commands per pair", AtMost(2.0)),
            Goal::of(OURS_ON_FRED, TIME, AtMost(1.3)).over(RAW_FRED),
            Goal::of(OURS_ON_FRED, CPU, AtMost(1.25)).over(RAW_FRED),
        ],
    },
    Entry {
        name: "redis-new",
        note: "Each pair has a key that was never used.",
        run: |environment, arguments| {
            let mut pairs = pairs(environment, arguments, 1, Keys::New, 400, TIME);
            contestants::uncontended(&mut pairs);
            let repetitions = arguments.repetitions(16);
            rotate("Redis: one task, new keys", pairs.runs, repetitions)
        },
        goals: &[],
    },
    Entry {
        name: "redis-dropped",
        note: "A dropped guard releases its lock in the background. The other contestants wait \
               for their release, although a bare client could leave it unawaited too.",
        run: |environment, arguments| {
            let network = Network::start(environment.server.port());
            let mut pairs = pairs(environment, arguments, 1, Keys::New, 100, TIME);
            pairs.target = Target::new(network.url.clone());
            contestants::dropped(&mut pairs);
            let title = "Redis, 0.5 ms away: one task drops its guard";
            rotate(title, pairs.runs, arguments.repetitions(12))
        },
        goals: &[],
    },
    Entry {
        name: "redis-many",
        note: "fencelock takes and releases locks together that are ready at the same time.",
        run: |environment, arguments| {
            let mut pairs = pairs(environment, arguments, 64, Keys::OneEach, 60, PAIRS);
            contestants::concurrent(&mut pairs);
            let repetitions = arguments.repetitions(32);
            rotate("Redis: 64 tasks, a key each", pairs.runs, repetitions)
        },
        goals: &[
            Goal::of(OURS, PAIRS, AtLeast(1.1)).over(RSLOCK),
            Goal::of(OURS, PAIRS, AtLeast(1.1)).over("distkit"),
            Goal::of(OURS, CPU, AtMost(1.5)).over(RAW),
            Goal::of(OURS_ON_FRED, PAIRS, AtLeast(0.9)).over(RAW_FRED),
            Goal::of(OURS_ON_FRED, CPU, AtMost(1.5)).over(RAW_FRED),
        ],
    },
    Entry {
        name: "redis-many-network",
        note: "A process between clients and server delays everything by 0.25 ms in each direction.",
        run: |environment, arguments| {
            let network = Network::start(environment.server.port());
            let mut pairs = pairs(environment, arguments, 64, Keys::OneEach, 20, PAIRS);
            pairs.target = Target::new(network.url.clone());
            contestants::concurrent(&mut pairs);
            let title = "Redis, 0.5 ms away: 64 tasks, a key each";
            rotate(title, pairs.runs, arguments.repetitions(20))
        },
        goals: &[
            Goal::of(OURS, PAIRS, AtLeast(1.0)).over(RSLOCK),
            Goal::of(OURS_ON_FRED, PAIRS, AtLeast(1.0)).over(RSLOCK),
        ],
    },
    Entry {
        name: "redis-crowd-processes",
        note: "The key changes hands all the time. Commands are those that the clients send, \
               subscriptions included.",
        run: |environment, arguments| {
            let title = "Redis: 64 waiters, each in a process of its own";
            let mut crowd = greedy(environment, arguments, 64);
            contestants::contended(&mut crowd);
            rotate(title, crowd.runs, arguments.repetitions(6))
        },
        goals: &[
            Goal::of(OURS, CHANGES, AtLeast(2.0)).over("rslock, 10 ms"),
            Goal::of(OURS, CHANGES, AtLeast(15.0)).over("rslock"),
            Goal::of(OURS, FAIRNESS, AtLeast(0.99)),
            Goal::of(OURS, UNSERVED, AtMost(0.0)),
            Goal::of(OURS, COMMANDS, AtMost(3.0)),
        ],
    },
    Entry {
        name: "redis-crowd-linger",
        note: "With `LocalHandoff::with_linger`, a task that asks again at once keeps the lock for \
               a limited time.",
        run: |environment, arguments| {
            let title = "Redis: 64 waiters, each in a process of its own, with linger";
            let mut crowd = greedy(environment, arguments, 64);
            crowd.crowd.duration *= 3;
            contestants::lingering(&mut crowd);
            rotate(title, crowd.runs, arguments.repetitions(MIN_TURNS))
        },
        goals: &[
            Goal::of(LINGERING, GRANTS, AtLeast(3.0)).over(RSLOCK),
            Goal::of(LINGERING, LONGEST_WAIT, AtMost(1.0)).over("rslock, 10 ms"),
            Goal::of(LINGERING, FAIRNESS, AtLeast(0.98)),
        ],
    },
    Entry {
        name: "redis-crowd-tasks",
        note: "Within a process the lock goes from waiter to waiter without asking the server.",
        run: |environment, arguments| {
            let title = "Redis: 64 waiters in 8 processes";
            let mut crowd = greedy(environment, arguments, 8);
            contestants::contended(&mut crowd);
            rotate(title, crowd.runs, arguments.repetitions(6))
        },
        goals: &[
            Goal::of(OURS, CHANGES, AtLeast(30.0)).over("rslock, 10 ms"),
            Goal::of(OURS, FAIRNESS, AtLeast(0.99)),
            Goal::of(OURS, UNSERVED, AtMost(0.0)),
        ],
    },
    Entry {
        name: "redis-readers",
        note: "Readers hold the lock together for up to 5 ms, and the writer pauses for as long.",
        run: |environment, arguments| {
            let mut shared = Shared {
                environment,
                readers: arguments.size(24),
                duration: Duration::from_millis(arguments.size(5000) as u64),
                runs: Vec::new(),
            };
            contestants::shared(&mut shared);
            // One long repetition, because only the longest wait of all counts.
            rotate_cold("Redis: one writer among 24 readers", shared.runs, 1)
        },
        goals: &[Goal::of(OURS, WRITER_WAITS, AtMost(250.0))],
    },
    Entry {
        name: "flow-readers",
        note: "A round trip takes 5 ms. Readers hold the lock for 20 ms, and the writer once for \
               100 ms. The second rate is measured from one second after the writer has left.",
        run: flow::readers,
        goals: &[
            Goal::of(ONE_CLIENT, RECOVERY, AtLeast(0.8)),
            Goal::of(OWN_CLIENTS, RECOVERY, AtLeast(0.8)),
        ],
    },
    Entry {
        name: "flow-semaphore",
        note: "A round trip takes 5 ms. Users hold a permit for 200 ms. A permit is in use from the \
               grant to the call that releases it, and is idle for two round trips after that.",
        run: flow::semaphore,
        goals: &[
            Goal::of(ONE_CLIENT, IN_USE, AtLeast(45.0)),
            Goal::of(OWN_CLIENTS, IN_USE, AtLeast(45.0)),
        ],
    },
    Entry {
        name: "redis-release",
        note: "",
        run: |environment, arguments| {
            let mut passed = Passed {
                environment,
                times: arguments.size(20),
                runs: Vec::new(),
            };
            contestants::passed(&mut passed);
            let repetitions = arguments.repetitions(8);
            rotate(
                "Redis: from a release to the next client's grant",
                passed.runs,
                repetitions,
            )
        },
        goals: &[Goal::of(OURS, "release to grant, us", AtMost(1.3))
            .over("raw redis-rs, publish and SET")],
    },
    Entry {
        name: "redis-renewals",
        note: "A contestant that loses keys has fewer to renew, so its CPU time says little.",
        run: |environment, arguments| {
            let mut held = Held {
                environment,
                count: arguments.size(10_000),
                duration: Duration::from_secs(if arguments.quick { 4 } else { 10 }),
                runs: Vec::new(),
            };
            contestants::renewing(&mut held);
            let repetitions = arguments.repetitions(2).min(2);
            rotate_cold("Redis: 10,000 keys held, ttl 3 s", held.runs, repetitions)
        },
        goals: &[
            Goal::of(OURS, "client CPU, % of a core", AtMost(1.5)),
            Goal::of(OURS, "commands/s", AtMost(100.0)),
            Goal::of(OURS, "lost", AtMost(0.0)),
        ],
    },
    Entry {
        name: "redis-memory",
        note: "",
        run: |environment, arguments| {
            let mut held = BytesHeld {
                environment,
                count: arguments.size(10_000),
                runs: Vec::new(),
            };
            contestants::held(&mut held);
            rotate("Redis: client memory for each held lock", held.runs, 3)
        },
        goals: &[
            Goal::of(
                "fencelock (redis), no renewal",
                "bytes a held key",
                AtMost(450.0),
            ),
            Goal::of(OURS, "bytes a held key", AtMost(600.0)),
        ],
    },
    Entry {
        name: "redis-work-16",
        note: WORK_NOTE,
        run: |environment, arguments| at_work(environment, arguments, 16, 0.5),
        goals: WORK_GOALS,
    },
    Entry {
        name: "redis-work-64",
        note: WORK_NOTE,
        run: |environment, arguments| at_work(environment, arguments, 64, 0.5),
        goals: WORK_GOALS,
    },
    Entry {
        name: "redis-work-far",
        note: WORK_NOTE,
        run: |environment, arguments| at_work(environment, arguments, 16, 2.0),
        goals: &[
            Goal::of(OURS, GAP, AtMost(1.4)).over(FLOOR),
            Goal::of(OURS, HELD, AtLeast(0.85)).over(FLOOR),
        ],
    },
];

fn greedy<'a>(
    environment: &'a Environment,
    arguments: &Arguments,
    processes: usize,
) -> Contended<'a> {
    Contended {
        environment,
        url: environment.server.url(),
        far_url: None,
        server_process: None,
        crowd: Crowd {
            waiters: arguments.size(64),
            processes,
            habit: Habit::Greedy,
            duration: Duration::from_millis(arguments.size(1000) as u64),
        },
        runs: Vec::new(),
    }
}

const FLOOR: &str = "a token in a list";

const WORK_GOALS: &[Goal] = &[
    Goal::of(OURS, HELD, AtLeast(0.88)).over(FLOOR),
    Goal::of(OURS, COMMANDS, AtMost(3.3)),
    Goal::of(OURS, SLOW_WAIT, AtMost(1.0)).over("rslock, 10 ms"),
    Goal::of(OURS, HELD, AtLeast(0.9)).over("rslock, 10 ms"),
    Goal::of(OURS, SLOW_WAIT, AtMost(1.0)).over("distributed-lock, 2 ms"),
    Goal::of(OURS, HELD, AtLeast(0.9)).over("distributed-lock, 2 ms"),
];

fn at_work(
    environment: &Environment,
    arguments: &Arguments,
    processes: usize,
    round_trip_ms: f64,
) -> Outcome {
    let each_way = Duration::from_secs_f64(round_trip_ms / 2e3);
    let network = Network::with_delay(environment.server.port(), each_way);
    let mut crowd = working(environment, arguments, network.url.clone(), processes);
    contestants::contended(&mut crowd);
    let title =
        format!("Redis, {round_trip_ms} ms away: {processes} processes work under one lock");
    rotate_cold(&title, crowd.runs, arguments.repetitions(MIN_TURNS))
}
