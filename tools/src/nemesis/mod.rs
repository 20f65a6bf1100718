//! Several processes that use the locks of a store while faults are injected. Afterwards it checks
//! that the locks kept their promises.
//!
//! ```sh
//! cargo run --release -p tools --bin nemesis -- --seconds 60 --processes 5
//! cargo run --release -p tools --bin nemesis -- --url postgres://postgres@127.0.0.1:5432/postgres
//! ```
//!
//! The processes use each kind of lock that the store declares. They record when they held a lock,
//! and write to a register that rejects old fencing tokens. A run has these parts:
//!
//! | Part | Check | File |
//! |---|---|---|
//! | the first lock | a quorum of servers that copy each other grants nothing | `first_lock.rs` |
//! | storms: faults of processes and of their networks | no lock has too many holders, tokens grow, no stale write is accepted | `storm.rs`, `link_faults.rs` |
//! | a quiet period after each storm | each process is served on each kind of lock | `progress.rs` |
//! | a late copy of each kind of request, also after an idle time | no lock has two holders | `late_copies.rs` |
//! | slow phases, in which an operation takes up to 4 s | no lock is lost | `slow_phases.rs` |
//! | capacity phases, in which the store serves one write at a time | none of many locks is lost | `capacity_phases.rs` |
//! | restart phases, with long ttls and blocked runtimes | no lock has two holders, and no hold that overlapped succeeds | `restart_phases.rs` |
//! | the end | no lock stays busy | `last_locks.rs` |
//!
//! Of a store, the nemesis knows only its capabilities and the addresses in its URL (`links.rs`),
//! the minimum ttl of etcd (`plan.rs`), and the round trips of an operation (`slow_phases.rs`).
//!
//! Without a URL it starts Redis or etcd, and then the servers have faults too (`servers/`).

mod broken;
mod capacity_phases;
mod first_lock;
mod last_locks;
mod late_copies;
mod link_faults;
mod links;
mod options;
mod outcome;
mod plan;
mod progress;
mod restart_phases;
mod run;
mod servers;
mod slow_phases;
mod storm;
mod task;
mod worker;

use std::process::ExitCode;

use tokio::signal::unix::{SignalKind, signal};

use crate::Result;
use options::{HELP, Options};
use storm::Storm;
use worker::Worker;

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let ended = match Worker::from_environment() {
        Ok(Some(worker)) => worker.run().map(|()| true),
        Err(error) => Err(error),
        Ok(None) => match Options::parse() {
            Ok(Some(options)) if options.only_schedule => {
                print_schedule(&options);
                Ok(true)
            }
            Ok(Some(options)) => start(&options),
            Ok(None) => {
                println!("{HELP}");
                Ok(true)
            }
            Err(error) => {
                eprintln!("nemesis: {error}\nTry --help.");
                return ExitCode::from(2);
            }
        },
    };
    match ended {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("nemesis: {error}");
            ExitCode::FAILURE
        }
    }
}

#[tokio::main]
async fn start(options: &Options) -> Result<bool> {
    // Printed first, so that a run that is killed can be repeated too.
    let features = if options.etcd { " --features etcd" } else { "" };
    println!("cargo run --release -p tools{features} --bin nemesis -- {options}");
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    // A run that is dropped stops its servers and its processes.
    let outcome = tokio::select! {
        outcome = Box::pin(run::run(options)) => outcome?,
        _ = terminated.recv() => return Err("terminated".into()),
        _ = interrupted.recv() => return Err("interrupted".into()),
    };
    println!("{outcome}");
    println!("seed {}", options.seed);
    Ok(outcome.is_sound())
}

/// The times do not count the quiet periods, which last until each process was served.
fn print_schedule(options: &Options) {
    println!("seed {}", options.seed);
    for number in 0..Storm::planned(options) {
        let storm = Storm::new(options, number);
        for (at, fault) in storm.describe(options.has_server_faults()) {
            let at = storm.time.saturating_mul(number).saturating_add(at);
            println!("{:9.3} s  {fault}", at.as_secs_f64());
        }
    }
}
