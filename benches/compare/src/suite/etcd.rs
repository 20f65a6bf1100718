//! The workloads on etcd.

use super::entry::{Entry, GRANTS, pairs};
use crate::goal::Bound::{AtLeast, AtMost};
use crate::goal::Goal;
use crate::workloads::contended::{GAP, LONGEST_WAIT};
use crate::workloads::etcd;
use crate::workloads::pairs::{Keys, TIME};

const OURS: &str = "fencelock (etcd)";
const LOCK_CALL: &str = "etcd's lock call";
const CROWD_NOTE: &str =
    "It needs `--features etcd`. Each process releases the lock at once, and asks for it again.";

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        name: "etcd-one",
        note: "It needs `--features etcd`. Each write waits for the disk. The raw client sends a \
               new lease, a transaction and a deletion. fencelock reads first, and uses the lease \
               of its last release again. etcd's lock call has one lease for all its locks, which \
               is granted before the timing.",
        run: |environment, arguments| {
            let pairs = pairs(environment, arguments, 1, Keys::OneEach, 100, TIME);
            etcd::one(pairs, arguments)
        },
        goals: &[Goal::of(OURS, TIME, AtMost(1.2)).over("raw tonic")],
    },
    Entry {
        name: "etcd-crowd",
        note: CROWD_NOTE,
        run: |environment, arguments| etcd::crowd(environment, arguments, 16),
        goals: &[
            Goal::of(OURS, GAP, AtMost(2.5)).over(LOCK_CALL),
            Goal::of(OURS, LONGEST_WAIT, AtMost(2.0)).over(LOCK_CALL),
            Goal::of(OURS, GRANTS, AtLeast(1.0)).over(LOCK_CALL),
        ],
    },
    Entry {
        name: "etcd-waiters-4",
        note: CROWD_NOTE,
        run: |environment, arguments| etcd::crowd(environment, arguments, 4),
        goals: &[],
    },
    Entry {
        name: "etcd-waiters-40",
        note: CROWD_NOTE,
        run: |environment, arguments| etcd::crowd(environment, arguments, 40),
        goals: &[],
    },
];
