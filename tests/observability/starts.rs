//! A repeated job reports a start that is in danger, and the periods without a run.

use std::assert_matches;

use fencelock::{BackendError, Locks, MemoryBackend, Per};
use lock_testkit::{Effect, Op, Scripted};
use tokio::time::sleep;

use crate::TTL;
use crate::causes::missing_table;
use crate::jobs::log_of;

#[tokio::test(start_paused = true)]
async fn a_job_reports_a_missing_table_before_its_window_opens_and_keeps_running() {
    let text = log_of(async || {
        let store = MemoryBackend::new();
        store.fail_until_healed(missing_table());
        let job = Locks::new(store.clone()).lock("secret").once_per(Per::Hour);
        let job = job.with_offset(60 * TTL).spawn(async |_| anyhow::Ok(()));
        sleep(TTL).await;
        assert!(!job.has_ended());
    })
    .await;
    assert!(text.contains("ERROR") && text.contains("does not exist"));
}

#[tokio::test(start_paused = true)]
async fn the_first_run_after_a_gap_logs_the_missed_periods() {
    for (hours, expected) in [
        (1, None),
        (2, Some("in 1 period")),
        (10, Some("in 9 period")),
    ] {
        let text = log_of(async || {
            let store = MemoryBackend::new();
            let job = || {
                Locks::new(store.client())
                    .lock("secret")
                    .once_per(Per::Hour)
            };
            job().with(async |_| anyhow::Ok(())).await.unwrap();
            sleep(hours * 120 * TTL).await;
            let replicas = [(); 3].map(|()| job().spawn(async |_| anyhow::Ok(())));
            sleep(300 * TTL).await;
            replicas.iter().for_each(fencelock::JobHandle::stop);
        })
        .await;
        let gaps: Vec<_> = text.lines().filter(|it| it.contains("missed")).collect();
        match expected {
            Some(count) => assert_matches!(gaps[..], [gap] if gap.contains(count), "{text}"),
            None => assert!(gaps.is_empty(), "{text}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_period_whose_note_was_taken_back_is_logged_if_its_window_closes() {
    let text = log_of(async || {
        let store = Scripted::honest();
        let job = Locks::new(store.clone()).lock("secret").once_per(Per::Hour);
        let cut = || BackendError::unknown("cut");
        // The attempts for the lock and for the note of the running job come first.
        for effect in [Effect::Honest, Effect::Honest, Effect::LoseReply(cut())] {
            store.on(Op::Acquire).next(effect);
        }
        store.on(Op::Renew).always(Effect::FailBefore(cut()));
        store.on(Op::Release).always(Effect::FailBefore(cut()));
        let job = job.any_result().with_latest_start(4 * TTL);
        job.spawn(async |_| -> anyhow::Result<()> { panic!("no run is expected") });
        sleep(6 * TTL).await;
        store.on(Op::Renew).clear();
        store.on(Op::Release).clear();
        sleep(2 * TTL).await;
    })
    .await;
    assert!(text.contains("a job gives up a period"), "{text}");
    assert!(!text.contains("a job has failed"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_daily_job_that_becomes_hourly_has_missed_no_period() {
    let text = log_of(async || {
        let lock = Locks::new(MemoryBackend::new()).lock("secret");
        let daily = lock.clone().once_per(Per::Day);
        daily.with(async |_| anyhow::Ok(())).await.unwrap();
        sleep(9 * 120 * TTL).await;
        lock.once_per(Per::Hour).spawn(async |_| anyhow::Ok(()));
        sleep(TTL).await;
    })
    .await;
    assert!(!text.contains("missed"), "{text}");
}
