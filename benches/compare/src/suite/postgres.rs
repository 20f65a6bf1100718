//! The workloads on PostgreSQL.

use std::time::Duration;

use fencelock::tokio_postgres::{self, NoTls};
use futures_util::future::join_all;

use super::entry::{Entry, FAIRNESS, WORK_NOTE, pairs, working};
use crate::arguments::Arguments;
use crate::client::{Client, Target, Workload as _};
use crate::contestants;
use crate::contestants::ours::{OnPostgres, OnSqlx, PostgresSemaphore};
use crate::goal::Bound::{AtLeast, AtMost};
use crate::goal::Goal;
use crate::network::Network;
use crate::rotation::{Environment, Outcome, Run, rotate, rotate_cold};
use crate::server::{PgBouncer, PostgresServer};
use crate::verdict::MIN_TURNS;
use crate::waiters::{Crowd, Habit};
use crate::workloads::contended::Contended;
use crate::workloads::pairs::{Keys, PAIRS, Pairs, SERVER_CPU, TIME};
use crate::workloads::{neighbour, standbys};

const ON_POSTGRES: &str = "fencelock (postgres)";
const RAW_POSTGRES: &str = "raw tokio-postgres";
const DROPPED_NOTE: &str = "A dropped guard releases its lock in the background, and the next \
    acquisition of the same key waits for that. distributed-lock must await its release.";

/// The number of sessions that [`PgBouncer`] opens at most.
const POOL_SIZE: usize = 20;

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        name: "postgres-one",
        note: "Each grant waits for the disk that has the folder for temporary files. \
               Advisory locks write nothing.",
        run: |environment, arguments| {
            let pairs = pairs(environment, arguments, 1, Keys::OneEach, 200, TIME);
            let repetitions = arguments.repetitions(40);
            on_postgres(pairs, "one task, one key", repetitions)
        },
        goals: &[Goal::of(ON_POSTGRES, TIME, AtMost(1.15)).over(RAW_POSTGRES)],
    },
    Entry {
        name: "postgres-new",
        note: "Each pair has a key that was never used.",
        run: |environment, arguments| {
            let pairs = pairs(environment, arguments, 1, Keys::New, 200, TIME);
            on_postgres(pairs, "one task, new keys", arguments.repetitions(20))
        },
        goals: &[],
    },
    Entry {
        name: "postgres-network",
        note: "Each round trip takes 0.5 ms longer, as between two machines.",
        run: |environment, arguments| {
            let mut pairs = pairs(environment, arguments, 1, Keys::OneEach, 50, TIME);
            let (server, name) = postgres();
            let network = Network::start(server.port());
            pairs.target = Target::new(url_over(&network, &server));
            contestants::on_postgres(&mut pairs);
            let title = format!("{name}, 0.5 ms away: one task, one key");
            rotate(&title, pairs.runs, arguments.repetitions(20))
        },
        goals: &[],
    },
    Entry {
        name: "postgres-dropped-new",
        note: DROPPED_NOTE,
        run: |environment, arguments| dropped(environment, arguments, Keys::New, "new keys"),
        goals: &[],
    },
    Entry {
        name: "postgres-dropped-one",
        note: DROPPED_NOTE,
        run: |environment, arguments| dropped(environment, arguments, Keys::One, "one key"),
        goals: &[],
    },
    Entry {
        name: "postgres-unlogged",
        note: "The tables are unlogged, which shows the costs besides the disk. \
               Do not keep real locks in such a table.",
        run: |environment, arguments| {
            let pairs = pairs(environment, arguments, 1, Keys::OneEach, 200, TIME);
            let (server, name) = postgres();
            let runs = contestants_on(&server, pairs);
            for table in ["fencelock", "bare", "tokens"] {
                server.sql(&format!("ALTER TABLE IF EXISTS {table} SET UNLOGGED"));
            }
            let title = format!("{name}: one task, one key, unlogged tables");
            rotate(&title, runs, arguments.repetitions(40))
        },
        goals: &[],
    },
    Entry {
        name: "postgres-many",
        note: "Each grant waits for the disk that has the folder for temporary files. \
               distributed-lock needs a connection for each lock. The bare advisory locks are a \
               floor: 16 tasks share a session, which no library can do, because a wait blocks it.",
        run: |environment, arguments| {
            let pairs = pairs(environment, arguments, 64, Keys::OneEach, 25, PAIRS);
            let repetitions = arguments.repetitions(8);
            on_postgres(pairs, "64 tasks, a key each", repetitions)
        },
        goals: &[Goal::of(ON_POSTGRES, PAIRS, AtLeast(3.0)).over(RAW_POSTGRES)],
    },
    Entry {
        name: "postgres-readers",
        note: "Each reader holds its lock for 100 ms, again and again. An error ends the run.",
        run: neighbour::run,
        goals: &[Goal::of("beside 300 readers", TIME, AtMost(3.0)).over("beside 0 readers")],
    },
    Entry {
        name: "postgres-standbys",
        note: "The server wakes each listening session for each release of any lock.",
        run: beside_standbys,
        goals: &[Goal::of(standbys::ONE_ELECTION, SERVER_CPU, AtMost(1.2)).over(standbys::ALONE)],
    },
    Entry {
        name: "postgres-crowd",
        note: "Each process releases the lock at once, and asks for it again.",
        run: contended_on_postgres,
        goals: &[Goal::of(ON_POSTGRES, FAIRNESS, AtLeast(0.99))],
    },
    Entry {
        name: "postgres-work-16",
        note: WORK_NOTE,
        run: |environment, arguments| at_work(environment, arguments, postgres(), 16),
        goals: &[],
    },
    Entry {
        name: "postgres-work-64",
        note: WORK_NOTE,
        run: |environment, arguments| at_work(environment, arguments, postgres(), 64),
        goals: &[],
    },
    Entry {
        name: "postgres-slow-disk",
        note: WORK_NOTE,
        run: |environment, arguments| at_work(environment, arguments, with_slow_disk(), 64),
        goals: &[],
    },
    Entry {
        name: "postgres-pooler-many",
        note: "Behind a pooler, each connection has one request in flight.",
        run: many_behind_pooler,
        goals: &[],
    },
    Entry {
        name: "postgres-pooler-16",
        note: WORK_NOTE,
        run: |environment, arguments| {
            behind_pooler::<OnPostgres>(environment, arguments, 16, Habit::Working)
        },
        goals: &[],
    },
    Entry {
        name: "postgres-pooler-64",
        note: WORK_NOTE,
        run: |environment, arguments| {
            behind_pooler::<OnPostgres>(environment, arguments, 64, Habit::Working)
        },
        goals: &[],
    },
    Entry {
        name: "postgres-pooler-sqlx",
        note: WORK_NOTE,
        run: |environment, arguments| {
            behind_pooler::<OnSqlx>(environment, arguments, 16, Habit::Working)
        },
        goals: &[],
    },
    Entry {
        name: "postgres-pooler-semaphore",
        note: "Each process holds a permit for 20 ms, and asks for the next one immediately.",
        run: |environment, arguments| {
            behind_pooler::<PostgresSemaphore>(environment, arguments, 16, Habit::Holding)
        },
        goals: &[],
    },
];

/// A server with the default settings for its disk, and the beginning of a title.
fn postgres() -> (PostgresServer, String) {
    let server =
        PostgresServer::start_with(&["fsync=on", "wal_writer_delay=200ms", "max_connections=800"]);
    let version = server.sql("SHOW server_version");
    let version = version.split(' ').next().unwrap_or_default();
    (server, format!("PostgreSQL {version}"))
}

/// Like [`postgres`], but each commit that waits for the disk takes 2 ms longer, as in a cloud.
fn with_slow_disk() -> (PostgresServer, String) {
    let (server, name) = postgres();
    server.sql("ALTER SYSTEM SET commit_delay = 2000");
    server.sql("ALTER SYSTEM SET commit_siblings = 0");
    server.sql("SELECT pg_reload_conf()");
    (server, format!("{name} with commits 2 ms slower"))
}

fn url_over(network: &Network, server: &PostgresServer) -> String {
    let [near, far] = [server.port(), network.port].map(|port| format!(":{port}/"));
    server.url().replace(&near, &far)
}

fn on_postgres(pairs: Pairs<'_>, title: &str, repetitions: usize) -> Outcome {
    let (server, name) = postgres();
    let runs = contestants_on(&server, pairs);
    rotate(&format!("{name}: {title}"), runs, repetitions)
}

fn first_process(server: &PostgresServer) -> u32 {
    let process = server.sql("SELECT split_part(pg_read_file('postmaster.pid'), E'\\n', 1)");
    process.parse().expect("a process ID")
}

fn contestants_on<'a>(server: &PostgresServer, mut pairs: Pairs<'a>) -> Vec<Run<'a>> {
    pairs.server_process = Some(first_process(server));
    pairs.target = Target::new(server.url());
    if pairs.tasks == 1 {
        contestants::on_postgres(&mut pairs);
    } else {
        contestants::concurrent_on_postgres(&mut pairs);
    }
    pairs.runs
}

fn contended_on_postgres(environment: &Environment, arguments: &Arguments) -> Outcome {
    let (server, name) = postgres();
    let network = Network::with_delay(server.port(), Duration::from_millis(1));
    let mut contended = Contended {
        environment,
        url: server.url(),
        far_url: Some(url_over(&network, &server)),
        server_process: None,
        crowd: Crowd {
            waiters: 16,
            processes: 16,
            habit: Habit::Greedy,
            duration: Duration::from_millis(arguments.size(3000) as u64),
        },
        runs: Vec::new(),
    };
    contestants::contended_on_postgres(&mut contended);
    let title = format!("{name}: 16 processes want one lock, one of them from 2 ms farther away");
    rotate(&title, contended.runs, arguments.repetitions(4))
}

fn beside_standbys(environment: &Environment, arguments: &Arguments) -> Outcome {
    let (server, name) = postgres();
    let url = server.url();
    let runs = standbys::runs(
        environment,
        &url,
        first_process(&server),
        arguments.size(2000),
    );
    let title = format!("{name}: one task beside idle standbys");
    rotate_cold(&title, runs, arguments.repetitions(MIN_TURNS))
}

fn at_work(
    environment: &Environment,
    arguments: &Arguments,
    (server, name): (PostgresServer, String),
    processes: usize,
) -> Outcome {
    let network = Network::start(server.port());
    let url = url_over(&network, &server);
    let mut crowd = working(environment, arguments, url, processes);
    contestants::contended_on_postgres(&mut crowd);
    let title = format!("{name}, 0.5 ms away: {processes} processes work under one lock");
    rotate_cold(&title, crowd.runs, arguments.repetitions(MIN_TURNS))
}

fn dropped(environment: &Environment, arguments: &Arguments, keys: Keys, title: &str) -> Outcome {
    let (server, name) = postgres();
    let network = Network::start(server.port());
    let mut pairs = pairs(environment, arguments, 1, keys, 100, TIME);
    pairs.target = Target::new(url_over(&network, &server));
    contestants::dropped_on_postgres(&mut pairs);
    let title = format!("{name}, 0.5 ms away: one task drops its guard, {title}");
    rotate(&title, pairs.runs, arguments.repetitions(12))
}

/// A pooler with all its sessions, and a network in front of it.
fn distant_pooler(environment: &Environment, server: &PostgresServer) -> (PgBouncer, Network) {
    let pooler = PgBouncer::start(server);
    let config: tokio_postgres::Config = pooler.url().parse().expect("a URL");
    environment.runtime.block_on(fill_pool(&config));
    (pooler, Network::start(config.get_ports()[0]))
}

fn many_behind_pooler(environment: &Environment, arguments: &Arguments) -> Outcome {
    let (server, name) = postgres();
    let (_pooler, network) = distant_pooler(environment, &server);
    let mut pairs = pairs(environment, arguments, 64, Keys::OneEach, 50, PAIRS);
    pairs.target = Target::new(url_over(&network, &server));
    pairs.add::<OnPostgres>();
    pairs.add::<OnSqlx>();
    let title = format!("{name} behind PgBouncer, 0.5 ms away: 64 tasks, a key each");
    rotate(&title, pairs.runs, arguments.repetitions(12))
}

/// The waiters have no listener, so they poll.
fn behind_pooler<C: Client>(
    environment: &Environment,
    arguments: &Arguments,
    processes: usize,
    habit: Habit,
) -> Outcome {
    let (server, name) = postgres();
    let (_pooler, network) = distant_pooler(environment, &server);
    let url = url_over(&network, &server);
    let mut contended = working(environment, arguments, url, processes);
    contended.crowd.habit = habit;
    contended.server_process = Some(first_process(&server));
    contended.add::<C>();
    let title = format!("{name} behind PgBouncer, 0.5 ms away: {processes} processes, one lock");
    rotate_cold(&title, contended.runs, arguments.repetitions(MIN_TURNS))
}

/// Makes the pooler open all its sessions, which it would otherwise do during the measurement.
async fn fill_pool(config: &tokio_postgres::Config) {
    let begin = async |_| {
        let (client, connection) = config.connect(NoTls).await.expect("a connection");
        tokio::spawn(connection);
        client.batch_execute("BEGIN").await.expect("a session");
        client
    };
    for client in join_all((0..POOL_SIZE).map(begin)).await {
        client.batch_execute("COMMIT").await.expect("a response");
    }
}
