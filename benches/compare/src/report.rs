//! Tables in Markdown.

use std::fmt::Write as _;

use std::time::Duration;

use crate::goal::Goal;
use crate::measure::{Spread, number};
use crate::rotation::Outcome;
use crate::suite::entry::Entry;

/// The conditions of the run.
pub(crate) struct Conditions {
    pub(crate) cores: usize,
    pub(crate) server: String,
    pub(crate) before: Option<f64>,
    pub(crate) after: Option<f64>,
    pub(crate) took: Duration,
}

/// The section about one workload.
pub(crate) fn section(entry: &Entry, outcome: &Outcome) -> String {
    let note = wrapped(&format!("`--workload {}`. {}", entry.name, entry.note));
    format!("## {}\n\n{note}\n\n{}\n", outcome.title, table(outcome))
}

/// Breaks a paragraph into lines of at most 100 columns.
fn wrapped(text: &str) -> String {
    let (mut lines, mut column) = (String::new(), 0);
    for word in text.split_whitespace() {
        let width = word.chars().count();
        if column > 0 && column + 1 + width > 100 {
            lines.push('\n');
            column = 0;
        } else if column > 0 {
            lines.push(' ');
            column += 1;
        }
        lines += word;
        column += width;
    }
    lines
}

/// All figures of all contestants, and each one relative to the first contestant.
fn table(outcome: &Outcome) -> String {
    let mut text = "|".to_owned();
    let figures = outcome.figures();
    for figure in &figures {
        text += &format!(" | {figure} | ÷ first");
    }
    text += " |\n|---";
    text += &"|---:|---:".repeat(figures.len());
    text += "|\n";
    let Some(first) = outcome.names().next() else {
        return text;
    };
    for name in outcome.names() {
        text += &format!("| {name}");
        for figure in &figures {
            let value = outcome.spread(name, figure);
            let value = value.map(|spread| number(spread.median));
            let ratio = outcome.ratio(name, first, figure).map(with_spread);
            let (value, ratio) = (value.unwrap_or_default(), ratio.unwrap_or_default());
            write!(text, " | {value} | {ratio}").expect("writing to a String cannot fail");
        }
        text += " |\n";
    }
    text
}

/// The targets, and whether each was met.
pub(crate) fn targets(
    conditions: &Conditions,
    reached: &[(String, Goal, Option<Spread>)],
) -> String {
    let Conditions {
        cores,
        server,
        before,
        after,
        took,
    } = conditions;
    let load = |load: &Option<f64>| load.map_or("unknown".to_owned(), |load| format!("{load:.2}"));
    // The load afterwards includes that of this program.
    let quiet = before.is_some_and(|load| load < 0.5);
    let others = if quiet {
        "The machine was otherwise idle"
    } else {
        "**Other processes used the machine**, which makes slow contestants look slower than they are, and \
         hardly affects CPU, commands, allocations and bytes"
    };
    let measured = wrapped(&format!(
        "Measured in {} s on {cores} cores with Redis {server} on loopback, without persistence. \
         {others}: load {} before, {} after.",
        took.as_secs(),
        load(before),
        load(after),
    ));
    let mut text = format!(
        "## Targets\n\n{measured}\n\n\
         | Workload | Figure | Target | Seen | |\n|---|---|---:|---:|---|\n"
    );
    for (title, goal, seen) in reached {
        let (seen, verdict) = match seen {
            None => (String::new(), "not measured"),
            Some(spread) if goal.bound.admits(spread.median) => (with_spread(*spread), "met"),
            Some(spread) => (with_spread(*spread), "MISSED"),
        };
        text += &format!(
            "| {title} | {goal} | {} | {seen} | {verdict} |\n",
            goal.bound
        );
    }
    text
}

fn with_spread(spread: Spread) -> String {
    format!(
        "**{}** ({}–{})",
        number(spread.median),
        number(spread.lower),
        number(spread.upper)
    )
}
