//! The first start of a repeated job, and the first start in each period.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use fencelock::JobHandle;

use super::repeat::{MINUTE, into_next, job, starts};
use super::*;

/// Spawns `job`, and counts its runs.
fn counted(job: &OncePer) -> (JobHandle, Arc<AtomicU32>) {
    let runs = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&runs);
    let handle = job.spawn(async move |_| anyhow::Ok(counter.fetch_add(1, SeqCst)));
    (handle, runs)
}

#[tokio::test(start_paused = true)]
async fn after_a_successful_read_the_first_start_survives_a_rejection_of_two_minutes() {
    for (is_read, rejection, survives) in [
        (true, 2 * SECOND, true),
        (true, 110 * SECOND, true),
        (true, 3 * MINUTE, false),
        (false, 2 * SECOND, false),
    ] {
        into_next(Per::Hour, Duration::ZERO).await;
        let store = crate::store();
        let reject = || store.fail_until_healed(BackendError::permanent("wrong password"));
        if !is_read {
            reject();
        }
        let hourly = job(&Locks::new(store.clone()), Per::Hour).with_offset(10 * MINUTE);
        let (handle, runs) = counted(&hourly);
        sleep(10 * MINUTE - SECOND).await;
        assert!(!handle.has_ended());
        reject();
        sleep(SECOND + rejection).await;
        store.heal();
        sleep(MINUTE).await;
        assert_eq!(handle.has_ended(), !survives, "{is_read}, {rejection:?}");
        assert_eq!(runs.load(SeqCst), u32::from(survives));
        handle.stop();
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_start_waits_two_minutes_for_a_missing_table() {
    for (delay, survives) in [(5, true), (110, true), (180, false)] {
        into_next(Per::Hour, SECOND).await;
        let store = crate::store();
        store.fail_until_healed(crate::missing_table());
        let hourly = job(&Locks::new(store.clone()), Per::Hour);
        let start = Moment::now();
        assert!(hourly.acquire().await.is_err() && start.elapsed() < SECOND);
        let (handle, runs) = counted(&hourly);
        sleep(delay * SECOND).await;
        store.heal();
        sleep(MINUTE).await;
        assert_eq!(handle.has_ended(), !survives, "{delay}");
        assert_eq!(runs.load(SeqCst), u32::from(survives));
        handle.stop();
    }
}

#[tokio::test(start_paused = true)]
async fn an_early_read_that_panics_or_hangs_neither_ends_nor_delays_the_job() {
    for effect in [Effect::Panic, Effect::HangBefore] {
        into_next(Per::Hour, Duration::ZERO).await;
        let store = Scripted::honest();
        store.on(Op::Inspect).next(effect);
        let hourly = job(&Locks::new(store.clone()), Per::Hour).with_offset(SECOND);
        let (handle, runs) = counted(&hourly);
        sleep(SECOND / 2).await;
        assert_eq!(store.calls().len(), 1);
        sleep(SECOND).await;
        assert_eq!((runs.load(SeqCst), handle.has_ended()), (1, false));
        handle.stop();
    }
}

/// The reply to the write of the note is lost, and the outage lasts longer than the lease.
#[tokio::test(start_paused = true)]
async fn a_job_runs_once_under_a_new_note_after_it_has_taken_one_back() {
    for outage in (31..100).step_by(3) {
        into_next(Per::Hour, SECOND).await;
        let store = Scripted::honest();
        let hourly = || job(&Locks::new(store.clone()), Per::Hour).any_result();
        let cut = || BackendError::unknown("cut");
        // The attempts for the lock and for the note of the running job come first.
        for effect in [Effect::Honest, Effect::Honest, Effect::LoseReply(cut())] {
            store.on(Op::Acquire).next(effect);
        }
        let (handle, count) = counted(&hourly());
        let failing = [Op::Renew, Op::Release];
        for op in failing {
            store.on(op).always(Effect::FailBefore(cut()));
        }
        sleep(outage * SECOND).await;
        assert_eq!(count.load(SeqCst), 0);
        for op in failing {
            store.on(op).clear();
        }
        sleep(10 * MINUTE).await;
        assert_eq!(count.load(SeqCst), 1, "after {outage} s");
        assert!(!runs(hourly()).await, "the cleanup removed the new note");
        handle.stop();
    }
}

#[tokio::test(start_paused = true)]
async fn jitter_delays_only_the_first_start_and_by_at_most_half_of_the_window() {
    for (latest, jitter, longest) in [(60, 5, 300), (4, 50, 120)] {
        let mut delays = Vec::new();
        for _ in 0..50 {
            into_next(Per::Hour, Duration::ZERO).await;
            let hourly = job(&Locks::new(crate::store()), Per::Hour).with_max_retries(1);
            let hourly = hourly.with_latest_start(latest * MINUTE);
            let starts = starts(hourly.with_jitter(jitter * MINUTE), 6 * MINUTE, true).await;
            let is_retried = matches!(starts[..], [first, retry] if retry - first <= 11);
            assert!(is_retried, "{starts:?}");
            delays.push(starts[0]);
        }
        delays.sort_unstable();
        assert!(delays[0] < longest / 3, "{delays:?}");
        assert!((longest * 2 / 3..=longest).contains(&delays[49]));
    }
    let start = Moment::now();
    assert!(runs(job(&Locks::new(crate::store()), Per::Day).with_jitter(HOUR)).await);
    assert!(start.elapsed() < SECOND, "a single call has no jitter");
}

#[tokio::test(start_paused = true)]
async fn with_jitter_each_of_three_replicas_runs_a_fifth_of_the_jobs() {
    into_next(Per::Minute, Duration::ZERO).await;
    let store = MemoryBackend::new();
    let replicas = [1, 2, 3].map(|latency| {
        let client = store.client().with_latency(latency * crate::LATENCY);
        counted(&job(&Locks::new(client), Per::Minute).with_jitter(SECOND)).1
    });
    sleep(300 * MINUTE - SECOND).await;
    let runs = replicas.map(|runs| runs.load(SeqCst));
    assert_eq!(runs.iter().sum::<u32>(), 300);
    assert!(runs.iter().all(|runs| *runs >= 60), "{runs:?}");
}
