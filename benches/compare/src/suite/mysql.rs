//! The workload on MySQL or MariaDB.

use super::entry::{Entry, pairs};
use crate::client::Target;
use crate::contestants;
use crate::goal::Bound::AtMost;
use crate::goal::Goal;
use crate::rotation::rotate;
use crate::server::MysqlServer;
use crate::workloads::pairs::{Keys, TIME};

pub(super) const ENTRIES: &[Entry] = &[Entry {
    name: "mysql-one",
    note: "It needs `--features mysql`. Each update waits for the disk. GET_LOCK writes nothing.",
    run: |environment, arguments| {
        let server = MysqlServer::start_with(&[]);
        let mut pairs = pairs(environment, arguments, 1, Keys::OneEach, 100, TIME);
        pairs.target = Target::new(server.url());
        contestants::mysql::uncontended(&mut pairs);
        let title = format!(
            "MySQL {}: one task, one key",
            server.sql("SELECT VERSION()")
        );
        rotate(&title, pairs.runs, arguments.repetitions(24))
    },
    goals: &[Goal::of("fencelock (mysql)", TIME, AtMost(1.3)).over("two durable updates")],
}];
