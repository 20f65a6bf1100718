//! The workloads without a server.

use super::entry::{CPU, Entry, OURS, pairs};
use crate::arguments::Arguments;
use crate::client::Workload as _;
use crate::contestants;
use crate::contestants::ours::OnRedis;
use crate::goal::Bound::{AtLeast, AtMost};
use crate::goal::Goal;
use crate::rotation::{Environment, Outcome, rotate};
use crate::workloads::files::{FileLock, OnFiles};
use crate::workloads::pairs::{Keys, PAIRS, TIME};
use crate::workloads::{build, files};

const MEMORY: &str = "fencelock (memory)";
const LOCKABLE: &str = "lockable";

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        name: "files-one",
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
        note: "",
        run: |environment, arguments| {
            let title = "Memory: 64 tasks, a key each";
            in_process(environment, arguments, title, 64, Keys::OneEach, 300, PAIRS)
        },
        goals: &[Goal::of(MEMORY, PAIRS, AtLeast(0.5)).over("keyed-lock")],
    },
    Entry {
        name: "memory-same",
        note: "",
        run: |environment, arguments| {
            let title = "Memory: 64 tasks, one key";
            in_process(environment, arguments, title, 64, Keys::One, 100, PAIRS)
        },
        goals: &[Goal::of(MEMORY, PAIRS, AtLeast(0.5)).over(LOCKABLE)],
    },
    Entry {
        name: "build-redis",
        note: "The README's first program, and the same program on rslock. Each turn builds all \
               dependencies, with cargo's default release profile and `strip`.",
        run: build::run,
        goals: &[],
    },
];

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
