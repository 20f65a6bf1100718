//! The workloads on etcd.

use super::{Entry, pairs};
use crate::goal::Bound::AtMost;
use crate::goal::Goal;
use crate::workloads::etcd;
use crate::workloads::pairs::{Keys, TIME};

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        name: "etcd-one",
        note: "It needs `--features etcd`. Each write waits for the disk. The raw client sends a \
               new lease, a transaction and a deletion. fencelock reads first, and uses the lease \
               of its last release again. etcd's lock call has one lease for all its locks.",
        run: |environment, arguments| {
            let pairs = pairs(environment, arguments, 1, Keys::OneEach, 100, TIME);
            etcd::one(pairs, arguments)
        },
        goals: &[Goal::of("fencelock (etcd)", TIME, AtMost(1.2)).over("raw tonic")],
    },
    Entry {
        name: "etcd-crowd",
        note: "It needs `--features etcd`. Each process releases the lock at once, and asks for it \
               again. etcd's lock call has a queue, and wakes one waiter. fencelock wakes all.",
        run: etcd::crowd,
        goals: &[],
    },
];
