//! Compares fencelock, raw clients and other lock libraries in one interleaved run.
//!
//! Only ratios matter, because absolute figures depend on the machine and on its load. All
//! contestants take turns, and a ratio compares two figures of the same turn. The report shows the
//! median of all turns, with the range of their middle half.

mod arguments;
mod client;
mod contestants;
mod goal;
mod headline;
mod measure;
mod network;
mod plot;
mod report;
mod rotation;
// The crate lock-testkit would turn on the clock for tests, which takes longer to read.
#[path = "../../../lock-testkit/src/eventually.rs"]
#[allow(dead_code, unreachable_pub, reason = "the servers use it")]
mod eventually;
#[path = "../../../lock-testkit/src/server/mod.rs"]
#[allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    reason = "only a part of it is used"
)]
mod server;
#[path = "../../../lock-testkit/src/skip.rs"]
#[allow(dead_code, unreachable_pub, reason = "the servers use it")]
mod skip;
#[path = "../../../lock-testkit/src/strict.rs"]
mod strict;
mod suite;
mod verdict;
mod waiters;
mod workloads;

use std::process::ExitCode;
use std::time::Instant;
use std::{env, fs, thread};

use arguments::{Arguments, USAGE};
use rotation::{Environment, Outcome, runtime};
use server::RedisServer;
use workloads::build;

fn main() -> ExitCode {
    let words: Vec<_> = env::args().skip(1).collect();
    if let Some(log) = env::var_os(build::LOG) {
        return build::wrap_rustc(log.as_ref(), &words);
    }
    match words.split_first() {
        Some((first, words)) if first == waiters::COMMAND => {
            waiters::run(words);
            return ExitCode::SUCCESS;
        }
        Some((first, words)) if first == network::COMMAND => {
            network::run(words);
            return ExitCode::SUCCESS;
        }
        _ => {}
    }
    let arguments = match Arguments::parse(lexopt::Parser::from_env()) {
        Ok(Some(arguments)) => arguments,
        Ok(None) => {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("{error}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let environment = Environment {
        runtime: runtime(2),
        server: RedisServer::start(),
        only: arguments.contestants.clone(),
    };
    rotation::wait_for_new_servers();
    let (start, before) = (Instant::now(), load());
    let (mut reached, mut sections) = (Vec::new(), String::new());
    let mut outcomes = headline::Outcomes::new();
    for entry in suite::entries() {
        if !arguments.wants(entry.name) || arguments.headline && !headline::needs(entry.name) {
            continue;
        }
        eprintln!("{:>4} s: {}", start.elapsed().as_secs(), entry.name);
        let outcome = (entry.run)(&environment, &arguments);
        sections += &report::section(entry, &outcome);
        for goal in entry.goals {
            reached.push((outcome.title.clone(), *goal, goal.seen(&outcome)));
        }
        outcomes.insert(entry.name, outcome);
    }
    let names: Vec<_> = outcomes.values().flat_map(Outcome::names).collect();
    let has_run = |part: &str| names.iter().any(|name| name.contains(part));
    let unknown = arguments.contestants.iter().find(|part| !has_run(part));
    if let Some(folder) = &arguments.plots {
        headline::write_plots(&outcomes, folder);
    }
    if arguments.headline {
        sections += &format!("## Headline figures\n\n{}", headline::table(&outcomes));
    }
    let conditions = report::Conditions {
        cores: thread::available_parallelism().map_or(0, usize::from),
        server: environment.server_version(),
        before,
        after: load(),
        took: start.elapsed(),
    };
    println!("{}\n{sections}", report::targets(&conditions, &reached));
    if let Some(part) = unknown {
        eprintln!("no contestant of these workloads contains {part:?}");
        return ExitCode::from(2);
    }
    ExitCode::SUCCESS
}

/// The load average of the last minute.
fn load() -> Option<f64> {
    let text = fs::read_to_string("/proc/loadavg").ok()?;
    text.split(' ').next()?.parse().ok()
}
