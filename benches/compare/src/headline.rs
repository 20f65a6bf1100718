//! The figures for users, in real units: the table and the plots of `docs/benchmarks.md`.

use std::collections::HashMap;
use std::fs;
use std::path::Path;

use crate::measure::number;
use crate::plot;
use crate::rotation::Outcome;
use crate::workloads::contended::{CHANGES, HELD, LONGEST_WAIT, SLOW_WAIT};
use crate::workloads::pairs::{PAIRS, TIME};

/// One figure in several workloads: a plot, and some rows of the table.
struct Headline {
    file: &'static str,
    title: &'static str,
    figure: &'static str,
    unit: &'static str,
    is_more_better: bool,
    /// The name of each workload, and its heading.
    workloads: &'static [(&'static str, &'static str)],
}

const AT_WORK: &[(&str, &str)] = &[
    ("redis-work-16", "Redis, 16 processes"),
    ("redis-work-64", "Redis, 64 processes"),
    ("postgres-work-16", "PostgreSQL, 16 processes"),
    ("postgres-work-64", "PostgreSQL, 64 processes"),
];

const HEADLINES: &[Headline] = &[
    Headline {
        file: "wait",
        title: "p99 acquire latency, with 5 ms of work under one lock",
        figure: SLOW_WAIT,
        unit: "milliseconds",
        is_more_better: false,
        workloads: AT_WORK,
    },
    Headline {
        file: "held",
        title: "Lock utilization, with 5 ms of work under one lock",
        figure: HELD,
        unit: "per cent",
        is_more_better: true,
        workloads: AT_WORK,
    },
    Headline {
        file: "one-task",
        title: "Uncontended latency of acquire and release",
        figure: TIME,
        unit: "microseconds",
        is_more_better: false,
        workloads: &[
            ("redis-one", "Redis"),
            ("redis-new", "Redis, new keys"),
            ("redis-dropped", "Redis, 0.5 ms away, our guard is dropped"),
            ("postgres-one", "PostgreSQL"),
            ("postgres-new", "PostgreSQL, new keys"),
            ("postgres-network", "PostgreSQL, 0.5 ms away"),
            ("mysql-one", "MariaDB"),
            ("mongodb-one", "MongoDB, three members"),
            ("etcd-one", "etcd"),
            ("files-one", "files"),
        ],
    },
    Headline {
        file: "many-tasks",
        title: "Throughput of 64 tasks, with a lock each",
        figure: PAIRS,
        unit: "ops/s",
        is_more_better: true,
        workloads: &[
            ("redis-many", "Redis"),
            ("redis-many-network", "Redis, 0.5 ms away"),
            ("postgres-many", "PostgreSQL"),
        ],
    },
    Headline {
        file: "crowd",
        title: "High contention: throughput",
        figure: "throughput, ops/s",
        unit: "ops/s",
        is_more_better: true,
        workloads: CROWDS,
    },
    Headline {
        file: "crowd-changes",
        title: "High contention: changes of the holder",
        figure: CHANGES,
        unit: "changes/s",
        is_more_better: true,
        workloads: CROWDS,
    },
    Headline {
        file: "crowd-wait",
        title: "High contention: maximum acquire latency",
        figure: LONGEST_WAIT,
        unit: "milliseconds",
        is_more_better: false,
        workloads: CROWDS,
    },
];

const CROWDS: &[(&str, &str)] = &[
    (
        "redis-crowd-tasks",
        "Redis, 64 tasks in 8 processes (mostly in-process hand-offs)",
    ),
    ("redis-crowd-processes", "Redis, 64 processes"),
    ("redis-crowd-linger", "Redis, 64 processes, with linger"),
    ("mysql-crowd", "MariaDB, 8 processes hold for 20 ms"),
    ("etcd-crowd", "etcd, 16 processes"),
];

/// The beginnings of the names of bare requests, and of locks that are built into a store. They
/// are not libraries.
const BASELINES: [&str; 6] = [
    "raw ",
    "two durable updates",
    "advisory lock",
    "GET_LOCK",
    "etcd's lock call",
    "File::lock",
];

/// The outcome of each workload that has run.
pub(crate) type Outcomes = HashMap<&'static str, Outcome>;

pub(crate) fn needs(workload: &str) -> bool {
    let mut workloads = HEADLINES.iter().flat_map(|headline| headline.workloads);
    workloads.any(|(name, _)| *name == workload)
}

impl Headline {
    /// The contestants that a user can choose between, without controls and variants.
    fn panels<'a>(&self, outcomes: &'a Outcomes) -> Vec<plot::Panel<'a>> {
        let panel = |(workload, heading): &(&'static str, &'static str)| {
            let outcome = outcomes.get(workload)?;
            // The baseline of a workload may be fencelock on another store.
            let ours = format!("fencelock ({}", workload.split('-').next()?);
            let ours = outcome.names().find(|it| it.starts_with(&ours))?;
            let is_shown = |name: &&str| {
                let is_variant = name.starts_with("fencelock ") && *name != ours;
                let is_control =
                    name.ends_with(", again") || ["raw fred", "a token in a list"].contains(name);
                !is_variant && !is_control
            };
            let bar = |name| Some((name, outcome.spread(name, self.figure)?.median));
            let mut bars: Vec<_> = outcome.names().filter(is_shown).filter_map(bar).collect();
            bars.sort_by_key(|(name, _)| !name.starts_with("fencelock"));
            Some((*heading, bars))
        };
        self.workloads.iter().filter_map(panel).collect()
    }

    fn axis(&self) -> String {
        let better = if self.is_more_better {
            "higher"
        } else {
            "lower"
        };
        format!("{}: {better} is better", self.unit)
    }
}

/// The table of all headlines: fencelock beside the best other library, and the baselines.
pub(crate) fn table(outcomes: &Outcomes) -> String {
    let mut text =
        "| | fencelock | Best other library | Baselines |\n|---|---:|---|---|\n".to_owned();
    for headline in HEADLINES {
        text += &format!("| **{}** ({}) | | | |\n", headline.title, headline.axis());
        let sign = if headline.is_more_better { 1.0 } else { -1.0 };
        for (heading, bars) in headline.panels(outcomes) {
            let Some(((_, ours), others)) = bars.split_first() else {
                continue;
            };
            let is_baseline = |bar: &&(&str, f64)| BASELINES.iter().any(|it| bar.0.starts_with(it));
            let (baselines, libraries) =
                others.iter().partition::<Vec<&(&str, f64)>, _>(is_baseline);
            let best = libraries
                .into_iter()
                .max_by(|one, other| (sign * one.1).total_cmp(&(sign * other.1)));
            let cell = |(name, value): &(&str, f64)| format!("{} ({name})", number(*value));
            text += &format!(
                "| {heading} | {} | {} | {} |\n",
                number(*ours),
                best.map(cell).unwrap_or_default(),
                Vec::from_iter(baselines.into_iter().map(cell)).join("; ")
            );
        }
    }
    text
}

pub(crate) fn write_plots(outcomes: &Outcomes, folder: &Path) {
    fs::create_dir_all(folder).expect("the folder for the plots");
    for headline in HEADLINES {
        let svg = plot::bars(headline.title, &headline.axis(), &headline.panels(outcomes));
        fs::write(folder.join(format!("{}.svg", headline.file)), svg).expect("a plot is written");
    }
}
