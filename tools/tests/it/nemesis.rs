//! Runs the nemesis for some seconds. Locks must keep their promises under faults, and
//! workers that break a rule must be found.

#[path = "../../src/bin/nemesis/plan.rs"]
mod plan;
#[path = "../../src/bin/nemesis/run.rs"]
mod run;
#[path = "../../src/bin/nemesis/task.rs"]
mod task;
#[path = "../../src/bin/nemesis/worker.rs"]
mod worker;

use std::process::Command;

use lock_testkit::nemesis::Breach;
use plan::Plan;
use run::{Options, Outcome};
use worker::{Broken, Client, Worker};

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

const STORM: Options = Options {
    seconds: 7,
    processes: 4,
    seed: 1,
    lose_data: false,
    broken: None,
    client: if cfg!(feature = "fred") {
        Client::Both
    } else {
        Client::Redis
    },
};

/// Not a test. The tests below start it as a process of its own.
#[test]
fn a_worker() {
    if let Some(worker) = Worker::told().unwrap() {
        worker.run().unwrap();
    }
}

/// Runs the nemesis, and again for longer if a busy machine had too few events.
fn run(mut options: Options) -> Outcome {
    loop {
        let outcome = run_once(options);
        let is_sound = outcome.audit.breaches.is_empty() && outcome.flaws.is_empty();
        let is_enough = has_enough_events(&outcome) && outcome.lacks().is_none();
        if is_enough || !is_sound || options.seconds > 100 {
            return outcome;
        }
        remove(&outcome);
        options.seconds *= 3;
    }
}

/// The workers are processes of this test program.
#[tokio::main]
async fn run_once(options: Options) -> Outcome {
    let program = std::env::current_exe().unwrap();
    let worker = move || {
        let mut command = Command::new(&program);
        command.args(["--exact", "nemesis::a_worker", "--nocapture"]);
        command
    };
    // Printed first, so that a run that is killed can be repeated too.
    println!("with {options}");
    let outcome = run::run(options, worker).await.unwrap();
    println!("{outcome}");
    outcome
}

/// Whether there were enough events for a meaningful result.
fn has_enough_events(outcome: &Outcome) -> bool {
    outcome.holds.len() > 20 && outcome.done.len() > 10 && outcome.kinds.len() == 3
}

/// Runs until there were enough events, which may take several runs on a busy machine. No run may
/// have a breach.
fn run_soundly(options: Options) -> Outcome {
    for _ in 0..10 {
        let outcome = run(options);
        assert!(
            outcome.audit.breaches.is_empty() && outcome.flaws.is_empty(),
            "{outcome}\nagain: {}",
            outcome.options.command()
        );
        if has_enough_events(&outcome) && outcome.lacks().is_none() {
            return outcome;
        }
    }
    panic!("too few events in ten runs");
}

#[test]
fn a_seed_reproduces_faults_and_actions() {
    for seed in 0..100 {
        let options = Options { seed, ..STORM };
        assert_eq!(options.schedule().unwrap(), options.schedule().unwrap());
        let plans = |seed| {
            let mut rng = fastrand::Rng::with_seed(seed);
            (0..100).map(move |_| format!("{:?}", Plan::draw(&mut rng)))
        };
        assert!(plans(seed).eq(plans(seed)));
        assert!(plans(seed).ne(plans(seed + 1)));
    }
}

#[test]
fn locks_keep_their_promises_under_faults() {
    run_soundly(STORM);
}

#[test]
fn locks_keep_their_promises_under_random_faults() {
    let seed = fastrand::u64(..1_000_000);
    run_soundly(Options { seed, ..STORM });
}

#[test]
fn a_run_with_too_few_events_fails() {
    let mut outcome = run_soundly(STORM);
    let says = |outcome: &Outcome, what: &str| {
        assert!(!outcome.is_sound(), "{outcome}");
        let printed = outcome.to_string();
        assert!(
            printed.ends_with(&format!("TOO LITTLE SHOWN: {what} are needed")),
            "{printed}"
        );
    };
    outcome.options.seconds = 20;
    outcome.writes.retain(|write| write.admitted);
    says(&outcome, "stale writes refused: 0, at least 1");
    outcome.done.clear();
    says(&outcome, "faults: 0, at least 5");
    outcome.holds.clear();
    says(&outcome, "grants: 0, at least 20");
}

#[test]
fn no_stale_write_is_accepted_after_a_loss_of_data() {
    let seed = fastrand::u64(..1_000_000);
    let outcome = run_soundly(Options {
        seed,
        processes: 3,
        lose_data: true,
        ..STORM
    });
    let lost = outcome.done.iter().filter(|done| done.fault.loses_data());
    assert!(lost.count() > 1, "{outcome}");
}

#[test]
fn holders_that_ignore_their_deadlines_are_detected() {
    // The register refuses their late writes, and accepts no stale one.
    let refused = |breach: &Breach| matches!(breach, Breach::HolderRefused { .. });
    let stale = |breach: &Breach| {
        matches!(
            breach,
            Breach::StaleWrite { .. } | Breach::TokenFell { .. } | Breach::NobodysToken(_)
        )
    };
    let (mut overlaps, mut refusals) = (false, false);
    for seed in 1..=10 {
        let outcome = run(Options {
            broken: Some(Broken::Clock),
            seed,
            ..STORM
        });
        assert_eq!(outcome.flaws, [""; 0], "{outcome}");
        assert!(!outcome.audit.breaches.iter().any(stale), "{outcome}");
        overlaps |= outcome.audit.overlaps() > 0;
        refusals |= outcome.audit.breaches.iter().any(refused);
        remove(&outcome);
        // A busy machine may grant too few locks in one run to show both.
        if overlaps && refusals {
            return;
        }
    }
    panic!("overlaps: {overlaps}, refused writes: {refusals}");
}

#[test]
fn processes_without_locks_or_limits_are_detected() {
    for broken in [Broken::Lock, Broken::Limit] {
        // A busy machine may grant too few locks in one run.
        let is_detected = (1..=10).any(|seed| {
            let outcome = run(Options {
                seconds: 2,
                broken: Some(broken),
                seed,
                ..STORM
            });
            assert_eq!(outcome.flaws, [""; 0], "{outcome}");
            remove(&outcome);
            outcome.audit.overlaps() > 0
        });
        assert!(is_detected, "{broken:?}");
    }
}

/// Removes the histories that a failed run keeps, where the failure is expected.
fn remove(outcome: &Outcome) {
    if let Some(folder) = &outcome.folder {
        std::fs::remove_dir_all(folder).unwrap();
    }
}
