//! The workload on MongoDB.

use super::entry::{Entry, pairs};
use crate::client::Target;
use crate::contestants;
use crate::goal::Bound::AtMost;
use crate::goal::Goal;
use crate::rotation::rotate;
use crate::server::MongodbReplicaSet;
use crate::workloads::pairs::{Keys, TIME};

pub(super) const ENTRIES: &[Entry] = &[Entry {
    name: "mongodb-one",
    note: "It needs `--features mongodb`. Each write waits for the disks of two of three members. \
           The raw driver sends the same two commands as fencelock.",
    run: |environment, arguments| {
        let set = MongodbReplicaSet::start();
        let mut pairs = pairs(environment, arguments, 1, Keys::OneEach, 30, TIME);
        pairs.target = Target::new(set.url());
        contestants::mongo::uncontended(&mut pairs);
        let title = "MongoDB, a replica set of three: one task, one key";
        rotate(title, pairs.runs, arguments.repetitions(24))
    },
    goals: &[Goal::of("fencelock (mongodb)", TIME, AtMost(1.2)).over("raw driver")],
}];
