//! The figures for users, in real units: the table and the plots of `docs/benchmarks.md`.

use std::collections::HashMap;
use std::fs;
use std::path::Path;

use crate::client::AGAIN;
use crate::measure::number;
use crate::plot;
use crate::rotation::Outcome;
use crate::verdict::Verdict;
use crate::workloads::build::{ALL_CPU, OWN_CPU, SIZE};
use crate::workloads::contended::{CHANGES, HELD, LONGEST_WAIT, SLOW_WAIT, TURN_CPU};
use crate::workloads::pairs::{PAIRS, TIME};

/// One figure in several workloads: a plot, and some rows of the table.
struct Headline {
    /// The name of the plot's file, if it has one.
    plot: Option<&'static str>,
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
    (
        "postgres-slow-disk",
        "PostgreSQL, 64 processes, commits 2 ms slower",
    ),
];

const BEHIND_POOLER: &[(&str, &str)] = &[
    ("postgres-pooler-16", "16 processes hold for 5 ms"),
    ("postgres-pooler-64", "64 processes"),
    ("postgres-pooler-sqlx", "16 processes, sqlx"),
    (
        "postgres-pooler-semaphore",
        "16 processes, 4 permits, 20 ms",
    ),
];

const HEADLINES: &[Headline] = &[
    Headline {
        plot: Some("wait"),
        title: "p99 acquire latency, with 5 ms of work under one lock",
        figure: SLOW_WAIT,
        unit: "milliseconds",
        is_more_better: false,
        workloads: AT_WORK,
    },
    Headline {
        plot: Some("held"),
        title: "Lock utilization, with 5 ms of work under one lock",
        figure: HELD,
        unit: "per cent",
        is_more_better: true,
        workloads: AT_WORK,
    },
    Headline {
        plot: None,
        title: "Behind PgBouncer: p99 acquire latency",
        figure: SLOW_WAIT,
        unit: "milliseconds",
        is_more_better: false,
        workloads: BEHIND_POOLER,
    },
    Headline {
        plot: None,
        title: "Behind PgBouncer: lock utilization",
        figure: HELD,
        unit: "per cent",
        is_more_better: true,
        workloads: BEHIND_POOLER,
    },
    Headline {
        plot: None,
        title: "Behind PgBouncer: server CPU per turn",
        figure: TURN_CPU,
        unit: "microseconds",
        is_more_better: false,
        workloads: BEHIND_POOLER,
    },
    Headline {
        // The stores differ too much for one scale.
        plot: None,
        title: "Uncontended latency of acquire and release",
        figure: TIME,
        unit: "microseconds",
        is_more_better: false,
        workloads: &[
            ("redis-one", "Redis"),
            ("redis-new", "Redis, new keys"),
            ("redis-dropped", "Redis, 0.5 ms away, the guard is dropped"),
            ("postgres-one", "PostgreSQL"),
            ("postgres-new", "PostgreSQL, new keys"),
            ("postgres-network", "PostgreSQL, 0.5 ms away"),
            (
                "postgres-dropped-new",
                "PostgreSQL, 0.5 ms away, dropped guard, new keys",
            ),
            (
                "postgres-dropped-one",
                "PostgreSQL, 0.5 ms away, dropped guard, one key",
            ),
            ("mysql-one", "MariaDB"),
            ("mongodb-one", "MongoDB, three members"),
            ("etcd-one", "etcd"),
            ("files-one", "files"),
        ],
    },
    Headline {
        plot: Some("many-tasks"),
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
        plot: Some("crowd"),
        title: "High contention: throughput",
        figure: "throughput, ops/s",
        unit: "ops/s",
        is_more_better: true,
        workloads: CROWDS,
    },
    Headline {
        plot: Some("crowd-changes"),
        title: "High contention: changes of the holder",
        figure: CHANGES,
        unit: "changes/s",
        is_more_better: true,
        workloads: CROWDS,
    },
    Headline {
        plot: Some("crowd-wait"),
        title: "High contention: maximum acquire latency",
        figure: LONGEST_WAIT,
        unit: "milliseconds",
        is_more_better: false,
        workloads: CROWDS,
    },
    Headline {
        plot: None,
        title: "Release build: all crates",
        figure: ALL_CPU,
        unit: "CPU seconds",
        is_more_better: false,
        workloads: BUILD,
    },
    Headline {
        plot: None,
        title: "Release build: the library's own crates",
        figure: OWN_CPU,
        unit: "CPU seconds",
        is_more_better: false,
        workloads: BUILD,
    },
    Headline {
        plot: None,
        title: "Size of the stripped program",
        figure: SIZE,
        unit: "MB",
        is_more_better: false,
        workloads: BUILD,
    },
];

const BUILD: &[(&str, &str)] = &[("build-redis", "The README's first program, on Redis")];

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

/// A headline in one workload.
struct Row<'a> {
    heading: &'static str,
    outcome: &'a Outcome,
    /// The median of each contestant that a user can choose. The first one is fencelock.
    bars: Vec<(&'a str, f64)>,
}

impl Headline {
    /// The rows of the workloads that have run, without controls and variants of fencelock.
    fn rows<'a>(&self, outcomes: &'a Outcomes) -> impl Iterator<Item = Row<'a>> {
        self.workloads.iter().filter_map(|(workload, heading)| {
            let outcome = outcomes.get(workload)?;
            // The baseline of a workload may be fencelock on another store.
            let ours = workload.split('-').find_map(|store| {
                let prefix = format!("fencelock ({store}");
                outcome.names().find(|name| name.starts_with(&prefix))
            })?;
            let is_shown = |name: &&str| {
                let is_variant = name.starts_with("fencelock ") && *name != ours;
                let is_control =
                    name.ends_with(AGAIN) || ["raw fred", "a token in a list"].contains(name);
                !is_variant && !is_control
            };
            let bar = |name| Some((name, outcome.spread(name, self.figure)?.median));
            let mut bars: Vec<_> = outcome.names().filter(is_shown).filter_map(bar).collect();
            bars.sort_by_key(|(name, _)| !name.starts_with("fencelock"));
            Some(Row {
                heading,
                outcome,
                bars,
            })
        })
    }

    /// The result of `ours` against one other contestant.
    fn verdict(&self, outcome: &Outcome, ours: &str, other: &str) -> Verdict {
        let advantages = if self.is_more_better {
            outcome.ratios(ours, other, self.figure)
        } else {
            outcome.ratios(other, ours, self.figure)
        };
        let control = outcome
            .names()
            .find_map(|name| outcome.ratio(name, name.strip_suffix(AGAIN)?, self.figure));
        let control = control.map(|spread| spread.median);
        Verdict::of(&advantages.unwrap_or_default(), control)
    }

    /// The line of the table. fencelock wins only if it wins against every other library.
    fn line(&self, row: &Row<'_>) -> Option<String> {
        let ((ours, value), others) = row.bars.split_first()?;
        let is_baseline =
            |(name, _): &&(&str, f64)| BASELINES.iter().any(|prefix| name.starts_with(prefix));
        let (baselines, libraries) = others.iter().partition::<Vec<&(&str, f64)>, _>(is_baseline);
        let verdicts = libraries.iter();
        let verdicts = verdicts.map(|(other, _)| self.verdict(row.outcome, ours, other));
        let verdict = verdicts.min().map(|verdict| verdict.to_string());
        let sign = if self.is_more_better { 1.0 } else { -1.0 };
        let best = libraries
            .into_iter()
            .max_by(|one, other| (sign * one.1).total_cmp(&(sign * other.1)));
        let cell = |(name, value): &(&str, f64)| format!("{} ({name})", number(*value));
        Some(format!(
            "| {} | {} | {} | {} | {} |\n",
            row.heading,
            number(*value),
            best.map(cell).unwrap_or_default(),
            verdict.unwrap_or_default(),
            Vec::from_iter(baselines.into_iter().map(cell)).join("; ")
        ))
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
    let mut text = "| | fencelock | Best other library | Result | Baselines |\n".to_owned();
    text += "|---|---:|---|---|---|\n";
    for headline in HEADLINES {
        let rows = headline.rows(outcomes);
        let lines: String = rows.filter_map(|row| headline.line(&row)).collect();
        if !lines.is_empty() {
            let Headline { title, .. } = headline;
            text += &format!("| **{title}** ({}) | | | | |\n{lines}", headline.axis());
        }
    }
    text
}

pub(crate) fn write_plots(outcomes: &Outcomes, folder: &Path) {
    fs::create_dir_all(folder).expect("the folder for the plots");
    for headline in HEADLINES {
        let Some(file) = headline.plot else {
            continue;
        };
        let panels = headline.rows(outcomes).map(|row| (row.heading, row.bars));
        let panels = Vec::from_iter(panels);
        if panels.is_empty() {
            continue;
        }
        let svg = plot::bars(headline.title, &headline.axis(), &panels);
        fs::write(folder.join(format!("{file}.svg")), svg).expect("a plot is written");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rotation::{Run, Sample, rotate_cold};
    use crate::verdict::MIN_TURNS;

    /// The last line of the table, if each contestant has the same figure in all turns.
    fn line(workload: &'static str, figure: &'static str, values: &[(&str, f64)]) -> String {
        let runs = values.iter().map(|(name, value)| {
            Run::new((*name).to_owned(), move || {
                let mut sample = Sample::new();
                sample.set(figure, *value);
                sample
            })
        });
        let outcome = rotate_cold("", runs.collect(), MIN_TURNS);
        let table = table(&Outcomes::from([(workload, outcome)]));
        table.lines().last().unwrap().to_owned()
    }

    #[test]
    fn the_result_is_against_the_best_library_and_not_a_baseline() {
        let values = [
            ("raw redis-rs", 100.0),
            ("fencelock (redis)", 200.0),
            ("rslock", 300.0),
            ("rlock", 400.0),
        ];
        assert_eq!(
            line("redis-one", TIME, &values),
            "| Redis | 200 | 300 (rslock) | win | 100 (raw redis-rs) |"
        );
        assert_eq!(
            line("redis-many", PAIRS, &values),
            "| Redis | 200 | 400 (rlock) | loss | 100 (raw redis-rs) |"
        );
    }

    #[test]
    fn a_lead_within_the_error_of_the_control_is_a_tie() {
        let values = [
            ("raw redis-rs", 100.0),
            ("raw redis-rs, again", 120.0),
            ("fencelock (redis)", 200.0),
            ("rslock", 230.0),
            ("rlock", 400.0),
        ];
        assert_eq!(
            line("redis-one", TIME, &values),
            "| Redis | 200 | 230 (rslock) | tie | 100 (raw redis-rs) |"
        );
    }
}
