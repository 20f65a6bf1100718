//! A release whose write is rejected, after other writes have replaced the IDs in the record.

use std::assert_matches;
use std::env::{current_exe, var_os};
use std::io::stderr;
use std::process::Command;

use lock_core::{ForceRelease as _, LockError, LockKey, RenewalPolicy};
use tokio::time::sleep;

use crate::sim::{CERTAIN, MS, SECOND, Sim, USUAL};

/// Another process takes and releases the lock twice, which is four writes.
async fn two_turns(sim: &Sim) {
    let rival = sim.process().lock("k");
    for _ in 0..2 {
        rival.run(async |_| ()).await.unwrap();
    }
}

/// Runs `body` under the lock. Only the release can notice a loss.
async fn run(sim: &Sim, body: impl Future<Output = ()>) -> Result<(), LockError> {
    let lock = sim.process().lock("k").with_op_timeout(10 * SECOND);
    let lock = lock.with_renewal(RenewalPolicy::never());
    lock.run(async |_| body.await).await
}

async fn force_and_two_turns(sim: &Sim) {
    let key = LockKey::new("k").unwrap();
    sim.backend(0).force_release(&key).await.unwrap().unwrap();
    two_turns(sim).await;
}

#[tokio::test(start_paused = true)]
async fn a_record_that_is_set_back_is_a_loss() {
    let sim = Sim::new(CERTAIN, 1);
    two_turns(&sim).await;
    let backup = sim.text("k");
    let result = run(&sim, async { sim.put("k", &backup) }).await;
    assert_matches!(result, Err(LockError::Lost { .. }));
}

/// The late copy of the first write releases the lock, and so the second write is rejected.
#[tokio::test(start_paused = true)]
async fn a_certain_rejection_leaves_an_earlier_write_of_the_same_version_in_doubt() {
    let sim = Sim::new(CERTAIN, 1);
    let body = async {
        sim.state().late_copy = Some(500 * MS);
        sim.state().slow_write = Some(3 * SECOND);
    };
    let (result, ()) = tokio::join!(run(&sim, body), async {
        sleep(SECOND).await;
        two_turns(&sim).await;
    });
    result.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_store_that_proves_no_rejection_reports_a_loss() {
    let sim = Sim::new(USUAL, 1);
    let result = run(&sim, force_and_two_turns(&sim)).await;
    assert_matches!(result, Err(LockError::Lost { .. }));
}

/// The first copy of the write releases the lock, and the response is that of a later copy.
#[tokio::test(start_paused = true)]
async fn a_retried_release_succeeds_although_its_write_is_overwritten() {
    let sim = Sim::new(USUAL, 1);
    let lock = sim.process().lock("k").with_op_timeout(10 * SECOND);
    let guard = lock.acquire().await.unwrap();
    sim.state().slow_refusal = Some(3 * SECOND);
    let (result, ()) = tokio::join!(guard.release(), async {
        sleep(SECOND).await;
        two_turns(&sim).await;
    });
    result.unwrap();
}

/// The store proves most rejections, so the release does not read first. But this one is in doubt.
async fn lose_in_doubt() -> Result<(), LockError> {
    let sim = Sim::new(CERTAIN, 1);
    let body = async {
        force_and_two_turns(&sim).await;
        sim.state().slow_refusal = Some(MS);
    };
    run(&sim, body).await
}

#[tokio::test(start_paused = true)]
async fn a_rejection_in_doubt_is_no_loss() {
    lose_in_doubt().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_certain_rejection_is_a_loss() {
    let sim = Sim::new(CERTAIN, 1);
    let result = run(&sim, force_and_two_turns(&sim)).await;
    assert_matches!(result, Err(LockError::Lost { .. }));
}

/// A process gives each warning once, so each scenario needs a process of its own.
#[test]
fn only_a_release_that_stays_in_doubt_causes_a_warning() {
    for (test, warns) in [
        ("rejections::a_rejection_in_doubt_is_no_loss", true),
        ("rejections::a_certain_rejection_is_a_loss", false),
        ("batches::a_release_waits_for_the_other_reads", true),
        (
            "batches::a_loss_is_reported_once_the_applied_writes_are_found",
            false,
        ),
    ] {
        let mut program = Command::new(current_exe().unwrap());
        let output = program.args(["--exact", test]).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(printed.contains("may have been lost"), warns, "{output:?}");
    }
}

/// The subscriber needs a process of its own, so the test runs itself.
#[tokio::test(start_paused = true)]
async fn each_doubt_is_an_event_and_only_the_first_is_a_warning() {
    if var_os("LOGS_DOUBTS").is_some() {
        tracing_subscriber::fmt().with_writer(stderr).init();
        for _ in 0..3 {
            lose_in_doubt().await.unwrap();
        }
        return;
    }
    let mut program = Command::new(current_exe().unwrap());
    program
        .arg("each_doubt_is_an_event")
        .env("LOGS_DOUBTS", "1");
    let log = String::from_utf8(program.output().unwrap().stderr).unwrap();
    let doubts = log
        .lines()
        .filter(|line| line.contains("may have been lost"));
    let are_warnings = Vec::from_iter(doubts.map(|line| line.contains("WARN")));
    assert_eq!(are_warnings, [true, false, false], "{log}");
}
