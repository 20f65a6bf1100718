//! The workloads, and their targets.

use std::time::Duration;

use crate::arguments::Arguments;
use crate::client::{Target, Workload as _};
use crate::contestants;
use crate::contestants::ours::{OnQuorum, OnRedis};
use crate::goal::Bound::{AtLeast, AtMost};
use crate::goal::Goal;
use crate::network::Network;
use crate::rotation::{Environment, Outcome, rotate, rotate_cold, runtime};
use crate::server::{PostgresServer, RedisServer};
use crate::waiters::Crowd;
use crate::workloads::contended::Contended;
#[cfg(feature = "etcd")]
use crate::workloads::etcd;
use crate::workloads::files::{self, COMMAND_TIME, FileLock, OnFiles};
use crate::workloads::flow::{self, IN_USE, ONE_CLIENT, OWN_CLIENTS, RECOVERY};
use crate::workloads::held::Held;
use crate::workloads::memory::{Allocations, BytesHeld};
use crate::workloads::pairs::{Keys, PAIRS, Pairs, TIME};
use crate::workloads::passed::Passed;
use crate::workloads::quorum::{ACQUIRE, NODE_REDLOCK, Rounds};
use crate::workloads::shared::{Shared, WRITER_WAITS};

pub(crate) struct Entry {
    pub(crate) name: &'static str,
    /// The figure that the plot shows.
    pub(crate) figure: &'static str,
    /// What readers need to know about it.
    pub(crate) note: &'static str,
    pub(crate) run: fn(&Environment, &Arguments) -> Outcome,
    pub(crate) goals: &'static [Goal],
}

const RAW: &str = "raw redis-rs";
const OURS: &str = "fencelock (redis)";
const OUR_SCRIPTS: &str = "our scripts, raw redis-rs";
const OUR_FIRST_SCRIPTS: &str = "our first scripts, raw redis-rs";
const RAW_FRED: &str = "raw fred";
const OURS_ON_FRED: &str = "fencelock (fred)";
const OUR_SCRIPTS_BY_FRED: &str = "our scripts, raw fred";
const ON_POSTGRES: &str = "fencelock (postgres)";
const RAW_POSTGRES: &str = "raw tokio-postgres";
const RSLOCK: &str = "rslock";
const MEMORY: &str = "fencelock (memory)";
const LOCKABLE: &str = "lockable";
const CPU: &str = "CPU a pair, us";
const CHANGES: &str = "owner changes a second";
const GRANTS: &str = "acquisitions a second";
const FAIRNESS: &str = "Jain index";
const UNSERVED: &str = "never served";
const COMMANDS: &str = "commands an acquisition";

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

pub(crate) const SUITE: &[Entry] = &[
    Entry {
        name: "w1",
        figure: TIME,
        note: "Our first scripts are those of the first release.",
        run: |environment, arguments| {
            let mut pairs = pairs(environment, arguments, 1, Keys::OneEach, 400, TIME);
            contestants::uncontended(&mut pairs);
            let repetitions = arguments.repetitions(32);
            rotate("W1: one task, one key", pairs.runs, repetitions)
        },
        goals: &[
            Goal::of("raw redis-rs, again", TIME, AtMost(1.02)).over(RAW),
            Goal::of(OUR_SCRIPTS, TIME, AtMost(1.0)).over(OUR_FIRST_SCRIPTS),
            Goal::of(OURS, TIME, AtMost(1.05)).over(OUR_SCRIPTS),
            Goal::of(OURS, TIME, AtMost(1.3)).over(RAW),
            Goal::of(OURS, CPU, AtMost(1.25)).over(RAW),
            Goal::of(OURS, "commands a pair", AtMost(2.0)),
            Goal::of(OURS_ON_FRED, TIME, AtMost(1.05)).over(OUR_SCRIPTS_BY_FRED),
            Goal::of(OURS_ON_FRED, TIME, AtMost(1.3)).over(RAW_FRED),
            Goal::of(OURS_ON_FRED, CPU, AtMost(1.25)).over(RAW_FRED),
        ],
    },
    Entry {
        name: "w2",
        figure: PAIRS,
        note: "fencelock takes and releases locks together that are ready at the same time.",
        run: |environment, arguments| {
            let mut pairs = pairs(environment, arguments, 64, Keys::OneEach, 60, PAIRS);
            contestants::uncontended(&mut pairs);
            let repetitions = arguments.repetitions(32);
            rotate("W2: 64 tasks, a key each", pairs.runs, repetitions)
        },
        goals: &[
            Goal::of(OURS, PAIRS, AtLeast(1.1)).over(RSLOCK),
            Goal::of(OURS, CPU, AtMost(1.5)).over(RAW),
            Goal::of(OURS_ON_FRED, PAIRS, AtLeast(0.9)).over(RAW_FRED),
            Goal::of(OURS_ON_FRED, CPU, AtMost(1.5)).over(RAW_FRED),
        ],
    },
    Entry {
        name: "w2-one-thread",
        figure: PAIRS,
        note: "The client has one thread, which leaves a core to the server.",
        run: |environment, arguments| {
            let environment = Environment {
                runtime: runtime(1),
                server: RedisServer::start(),
                only: environment.only.clone(),
            };
            let mut pairs = pairs(&environment, arguments, 64, Keys::OneEach, 60, PAIRS);
            contestants::uncontended(&mut pairs);
            let title = "W2 on one thread: 64 tasks, a key each";
            rotate(title, pairs.runs, arguments.repetitions(32))
        },
        goals: &[Goal::of(OURS, PAIRS, AtLeast(1.1)).over(RSLOCK)],
    },
    Entry {
        name: "w2-network",
        figure: PAIRS,
        note: "A process between clients and server delays everything by 0.25 ms in each direction.",
        run: |environment, arguments| {
            let network = Network::start(environment.server.port());
            let mut pairs = pairs(environment, arguments, 64, Keys::OneEach, 20, PAIRS);
            pairs.target = Target::new(network.url.clone());
            contestants::uncontended(&mut pairs);
            let title = "W2 over a network of 0.5 ms: 64 tasks, a key each";
            rotate(title, pairs.runs, arguments.repetitions(20))
        },
        goals: &[
            Goal::of(OURS, PAIRS, AtLeast(1.0)).over(RSLOCK),
            Goal::of(OURS_ON_FRED, PAIRS, AtLeast(1.0)).over(RSLOCK),
        ],
    },
    Entry {
        name: "w3-processes",
        figure: CHANGES,
        note: "The key changes hands all the time. Commands are those that the clients send, \
               subscriptions included.",
        run: |environment, arguments| {
            let title = "W3: 64 waiters, each in a process of its own";
            contended(environment, arguments, title, 64)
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
        name: "w3-clients",
        figure: CHANGES,
        note: "Within a process the lock goes from waiter to waiter without asking the server.",
        run: |environment, arguments| {
            contended(environment, arguments, "W3: 64 waiters in 8 processes", 8)
        },
        goals: &[
            Goal::of(OURS, CHANGES, AtLeast(30.0)).over("rslock, 10 ms"),
            Goal::of(OURS, FAIRNESS, AtLeast(0.99)),
            Goal::of(OURS, UNSERVED, AtMost(0.0)),
        ],
    },
    Entry {
        name: "w3-readers",
        figure: WRITER_WAITS,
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
            rotate_cold("W3: one writer among 24 readers", shared.runs, 1)
        },
        goals: &[Goal::of(OURS, WRITER_WAITS, AtMost(250.0))],
    },
    Entry {
        name: "flow-readers",
        figure: RECOVERY,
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
        figure: IN_USE,
        note: "A round trip takes 5 ms. Users hold a place for 200 ms. A place is in use from the \
               grant to the call that releases it, and is idle for two round trips after that.",
        run: flow::semaphore,
        goals: &[
            Goal::of(ONE_CLIENT, IN_USE, AtLeast(45.0)),
            Goal::of(OWN_CLIENTS, IN_USE, AtLeast(45.0)),
        ],
    },
    Entry {
        name: "w4",
        figure: "release to grant, us",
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
                "W4: from a release to the next client's grant",
                passed.runs,
                repetitions,
            )
        },
        goals: &[Goal::of(OURS, "release to grant, us", AtMost(1.3))
            .over("raw redis-rs, publish and SET")],
    },
    Entry {
        name: "w5",
        figure: "client CPU, % of a core",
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
            rotate_cold("W5: 10,000 keys held, ttl 3 s", held.runs, repetitions)
        },
        goals: &[
            Goal::of(OURS, "client CPU, % of a core", AtMost(1.5)),
            Goal::of(OURS, "commands a second", AtMost(100.0)),
            Goal::of(OURS, "lost", AtMost(0.0)),
        ],
    },
    Entry {
        name: "w7",
        figure: "bytes a held key",
        note: "",
        run: |environment, arguments| {
            let mut held = BytesHeld {
                environment,
                count: arguments.size(10_000),
                runs: Vec::new(),
            };
            contestants::held(&mut held);
            rotate("W7: client memory for each held lock", held.runs, 3)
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
        name: "quorum-3",
        figure: ACQUIRE,
        note: QUORUM_NOTE,
        run: |environment, arguments| quorum(environment, arguments, 3),
        goals: QUORUM_GOALS,
    },
    Entry {
        name: "quorum-5",
        figure: ACQUIRE,
        note: QUORUM_NOTE,
        run: |environment, arguments| quorum(environment, arguments, 5),
        goals: QUORUM_GOALS,
    },
    Entry {
        name: "quorum-3-crowd-2",
        figure: GRANTS,
        note: CROWD_NOTE,
        run: |environment, arguments| crowd_on_quorum(environment, arguments, 3, 2),
        goals: CROWD_GOALS,
    },
    Entry {
        name: "quorum-3-crowd-32",
        figure: GRANTS,
        note: CROWD_NOTE,
        run: |environment, arguments| crowd_on_quorum(environment, arguments, 3, 32),
        goals: CROWD_GOALS,
    },
    Entry {
        name: "quorum-5-crowd-2",
        figure: GRANTS,
        note: CROWD_NOTE,
        run: |environment, arguments| crowd_on_quorum(environment, arguments, 5, 2),
        goals: CROWD_GOALS,
    },
    Entry {
        name: "quorum-5-crowd-32",
        figure: GRANTS,
        note: CROWD_NOTE,
        run: |environment, arguments| crowd_on_quorum(environment, arguments, 5, 32),
        goals: CROWD_GOALS,
    },
    Entry {
        name: "postgres-one",
        figure: TIME,
        note: "Each grant waits for the disk that has the folder for temporary files. \
               Advisory locks write nothing.",
        run: |environment, arguments| {
            let pairs = pairs(environment, arguments, 1, Keys::OneEach, 200, TIME);
            let repetitions = arguments.repetitions(40);
            on_postgres(pairs, "one task, one key", repetitions)
        },
        goals: &[Goal::of(ON_POSTGRES, TIME, AtMost(1.3)).over(RAW_POSTGRES)],
    },
    Entry {
        name: "postgres-many",
        figure: PAIRS,
        note: "Each grant waits for the disk that has the folder for temporary files. \
               distributed-lock needs a connection for each lock.",
        run: |environment, arguments| {
            let pairs = pairs(environment, arguments, 64, Keys::OneEach, 25, PAIRS);
            let repetitions = arguments.repetitions(8);
            on_postgres(pairs, "64 tasks, a key each", repetitions)
        },
        goals: &[Goal::of(ON_POSTGRES, PAIRS, AtLeast(3.0)).over(RAW_POSTGRES)],
    },
    Entry {
        name: "postgres-crowd",
        figure: FAIRNESS,
        note: "Each process releases the lock at once, and asks for it again.",
        run: contended_on_postgres,
        goals: &[Goal::of(ON_POSTGRES, FAIRNESS, AtLeast(0.99))],
    },
    #[cfg(feature = "etcd")]
    Entry {
        name: "etcd-one",
        figure: TIME,
        note: "It needs `--features etcd`. Each write waits for the disk. The raw client sends a \
               new lease, a transaction and a deletion. fencelock reads first, and uses the lease \
               of its last release again. etcd's lock call has one lease for all its locks.",
        run: |environment, arguments| {
            let pairs = pairs(environment, arguments, 1, Keys::OneEach, 100, TIME);
            etcd::one(pairs, arguments)
        },
        goals: &[Goal::of("fencelock (etcd)", TIME, AtMost(1.2)).over("raw tonic")],
    },
    #[cfg(feature = "etcd")]
    Entry {
        name: "etcd-crowd",
        figure: etcd::PASSED,
        note: "It needs `--features etcd`. Each process releases the lock at once, and asks for it \
               again. etcd's lock call has a queue, and wakes one waiter. fencelock wakes all.",
        run: etcd::crowd,
        goals: &[],
    },
    Entry {
        name: "files-one",
        figure: TIME,
        note: "The files are in the folder for temporary files. A bare file lock has no ttl, \
               fencing token, holder or order.",
        run: |environment, arguments| {
            let mut pairs = pairs(environment, arguments, 1, Keys::OneEach, 400, TIME);
            pairs.add::<OnRedis>();
            pairs.add::<OnFiles>();
            pairs.add::<FileLock>();
            let repetitions = arguments.repetitions(32);
            rotate("Files: one task, one key", pairs.runs, repetitions)
        },
        goals: &[Goal::of("fencelock (files)", TIME, AtMost(0.5)).over(OURS)],
    },
    Entry {
        name: "files-command",
        figure: COMMAND_TIME,
        note: "`FENCELOCK` is the path of the command, built for release. Default: the one in \
               `PATH`. It also starts the process that ends the job if the lock is lost.",
        run: |environment, arguments| {
            let runs = files::commands(environment, arguments.size(20));
            rotate("Files: a command", runs, arguments.repetitions(16))
        },
        goals: &[],
    },
    Entry {
        name: "memory-one",
        figure: TIME,
        note: "The others have no owner, deadline, fencing token, renewal or limit to waiting.",
        run: |environment, arguments| {
            let title = "Memory: one task";
            in_process(
                environment,
                arguments,
                title,
                1,
                Keys::OneEach,
                10_000,
                TIME,
            )
        },
        // CPU time, because a busy machine interrupts slower contestants more often.
        goals: &[Goal::of(MEMORY, CPU, AtMost(4.0)).over(LOCKABLE)],
    },
    Entry {
        name: "memory-own",
        figure: PAIRS,
        note: "",
        run: |environment, arguments| {
            let title = "Memory: 64 tasks, a key each";
            in_process(environment, arguments, title, 64, Keys::OneEach, 300, PAIRS)
        },
        goals: &[Goal::of(MEMORY, PAIRS, AtLeast(0.5)).over("keyed-lock")],
    },
    Entry {
        name: "memory-same",
        figure: PAIRS,
        note: "",
        run: |environment, arguments| {
            let title = "Memory: 64 tasks, one key";
            in_process(environment, arguments, title, 64, Keys::One, 100, PAIRS)
        },
        goals: &[Goal::of(MEMORY, PAIRS, AtLeast(0.5)).over(LOCKABLE)],
    },
    Entry {
        name: "allocations-redis",
        figure: "allocations a pair",
        note: "On one thread, the client's own tasks included.",
        run: |environment, arguments| {
            let mut allocations = allocations(environment, arguments);
            contestants::uncontended(&mut allocations);
            rotate("Allocations on Redis", allocations.runs, 3)
        },
        goals: &[],
    },
    Entry {
        name: "allocations-memory",
        figure: "allocations a pair",
        note: "",
        run: |environment, arguments| {
            let mut allocations = allocations(environment, arguments);
            contestants::in_process(&mut allocations);
            rotate("Allocations in memory", allocations.runs, 3)
        },
        goals: &[],
    },
];

fn pairs<'a>(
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
        runs: Vec::new(),
    }
}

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
    let urls: Vec<_> = servers.iter().map(RedisServer::url).collect();
    let mut contended = Contended {
        environment,
        url: urls.join(" "),
        far_url: None,
        crowd: Crowd {
            waiters: processes,
            processes,
            has_readers: false,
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

/// A server with the default settings for its disk, and the beginning of a title.
fn postgres() -> (PostgresServer, String) {
    let server = PostgresServer::start_with(&["fsync=on", "wal_writer_delay=200ms"]);
    let version = server.sql("SHOW server_version");
    let version = version.split(' ').next().unwrap_or_default();
    (server, format!("PostgreSQL {version}"))
}

fn on_postgres(mut pairs: Pairs<'_>, title: &str, repetitions: usize) -> Outcome {
    let (server, name) = postgres();
    pairs.target = Target::new(server.url());
    contestants::on_postgres(&mut pairs);
    rotate(&format!("{name}: {title}"), pairs.runs, repetitions)
}

fn contended_on_postgres(environment: &Environment, arguments: &Arguments) -> Outcome {
    let (server, name) = postgres();
    let network = Network::with_delay(server.port(), Duration::from_millis(1));
    let [near, far] = [server.port(), network.port].map(|port| format!(":{port}/"));
    let mut contended = Contended {
        environment,
        url: server.url(),
        far_url: Some(server.url().replace(&near, &far)),
        crowd: Crowd {
            waiters: 16,
            processes: 16,
            has_readers: false,
            duration: Duration::from_millis(arguments.size(3000) as u64),
        },
        runs: Vec::new(),
    };
    contestants::contended_on_postgres(&mut contended);
    let title = format!("{name}: 16 processes want one lock, one of them from 2 ms farther away");
    rotate(&title, contended.runs, arguments.repetitions(4))
}

fn in_process(
    environment: &Environment,
    arguments: &Arguments,
    title: &str,
    tasks: usize,
    keys: Keys,
    count: usize,
    figure: &'static str,
) -> Outcome {
    let mut pairs = pairs(environment, arguments, tasks, keys, count, figure);
    contestants::in_process(&mut pairs);
    rotate(title, pairs.runs, arguments.repetitions(32))
}

fn contended(
    environment: &Environment,
    arguments: &Arguments,
    title: &str,
    processes: usize,
) -> Outcome {
    let mut contended = Contended {
        environment,
        url: environment.server.url(),
        far_url: None,
        crowd: Crowd {
            waiters: arguments.size(64),
            processes,
            has_readers: false,
            duration: Duration::from_millis(arguments.size(1000) as u64),
        },
        runs: Vec::new(),
    };
    contestants::contended(&mut contended);
    rotate(title, contended.runs, arguments.repetitions(6))
}

fn allocations<'a>(environment: &'a Environment, arguments: &Arguments) -> Allocations<'a> {
    Allocations {
        environment,
        count: arguments.size(1000),
        runs: Vec::new(),
    }
}
