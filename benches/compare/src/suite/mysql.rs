//! The workloads on MySQL or MariaDB.

use std::time::Duration;

use super::entry::{Entry, FAIRNESS, pairs};
use crate::arguments::Arguments;
use crate::client::Target;
use crate::contestants;
use crate::goal::Bound::{AtLeast, AtMost};
use crate::goal::Goal;
use crate::rotation::{Environment, Outcome, rotate, rotate_cold};
use crate::server::MysqlServer;
use crate::waiters::{Crowd, Habit};
use crate::workloads::contended::{Contended, LONGEST_WAIT};
use crate::workloads::pairs::{Keys, TIME};

const OURS: &str = "fencelock (mysql)";

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        name: "mysql-one",
        note: "It needs `--features mysql`. Each update waits for the disk. GET_LOCK writes nothing.",
        run: |environment, arguments| {
            let (server, name) = mysql();
            let mut pairs = pairs(environment, arguments, 1, Keys::OneEach, 100, TIME);
            pairs.target = Target::new(server.url());
            contestants::mysql::uncontended(&mut pairs);
            let title = format!("{name}: one task, one key");
            rotate(&title, pairs.runs, arguments.repetitions(24))
        },
        goals: &[Goal::of(OURS, TIME, AtMost(1.3)).over("two durable updates")],
    },
    Entry {
        name: "mysql-crowd",
        note: "It needs `--features mysql`. Each process holds the lock for 20 ms, and asks for it \
               again at once.",
        run: crowd,
        goals: &[
            Goal::of(OURS, FAIRNESS, AtLeast(0.95)),
            Goal::of(OURS, LONGEST_WAIT, AtMost(3.0)).over("GET_LOCK"),
        ],
    },
];

/// A server, and the beginning of a title.
fn mysql() -> (MysqlServer, String) {
    let server = MysqlServer::start_with(&[]);
    let name = format!("MySQL {}", server.sql("SELECT VERSION()"));
    (server, name)
}

fn crowd(environment: &Environment, arguments: &Arguments) -> Outcome {
    let (server, name) = mysql();
    let mut contended = Contended {
        environment,
        url: server.url(),
        far_url: None,
        server_process: None,
        crowd: Crowd {
            waiters: 8,
            processes: 8,
            habit: Habit::Holding,
            duration: Duration::from_millis(arguments.size(5000) as u64),
        },
        runs: Vec::new(),
    };
    contestants::mysql::contended(&mut contended);
    let title = format!("{name}: 8 processes hold one lock for 20 ms each");
    rotate_cold(&title, contended.runs, arguments.repetitions(5))
}
