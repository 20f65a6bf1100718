//! Jobs by the system's calendar, which follows paused time.

use std::collections::BTreeSet;
use std::fmt;

use fencelock::locked;

use super::*;

const DAY: Duration = Duration::from_secs(24 * 3600);

#[tokio::test(start_paused = true)]
async fn a_nightly_job_runs_each_night_of_a_paused_test() {
    let (lock, mut days) = (Locks::new(crate::store()).lock("job"), BTreeSet::new());
    for _ in 0..7 {
        let guard = lock
            .clone()
            .once_per(Per::Day)
            .acquire()
            .await
            .unwrap()
            .unwrap();
        let rest = guard.period().remaining();
        days.insert(guard.period().name().to_owned());
        guard.done().await.unwrap();
        sleep(rest + HOUR).await;
    }
    assert_eq!(days.len(), 7);
}

#[tokio::test(start_paused = true)]
async fn catching_up_never_blocks_the_present_period() {
    let today = || Period::now_in(Per::Day, "UTC").unwrap();
    sleep(today().remaining() + 20 * HOUR).await;
    let midnight = Clock::at(&format!("{}T00:00:00Z", today().name())).0;
    let lock = Locks::new(crate::store().with_latency(SECOND)).lock("job");
    let job = |ago: u32| {
        lock.clone()
            .once_in(Period::at(Per::Day, midnight - ago * DAY, "UTC").unwrap())
    };
    for ago in (4..8).rev() {
        assert!(runs(job(ago)).await && !runs(job(ago)).await);
    }
    let refused = job(3).acquire().await.unwrap_err();
    assert!(
        refused.to_string().contains("catch up on four"),
        "{refused}"
    );
    assert!(runs(job(0)).await);
    for _ in 0..3 {
        sleep(today().remaining() + SECOND).await;
        let job = lock.clone().once_in(today());
        assert!(runs(job.clone()).await && !runs(job).await);
    }
    assert!(runs(job(3)).await);
}

#[tokio::test(start_paused = true)]
async fn with_its_own_error_type_only_a_success_uses_up_the_period() {
    let job = Clock::at("2027-03-01T02:00:00Z").job(&crate::store(), Per::Hours6);
    for (result, has_run) in [(Err(fmt::Error), true), (Ok(7), true), (Ok(8), false)] {
        let ran = job.run(async |_| result).await.unwrap();
        assert_eq!(ran, has_run.then_some(result));
    }
    assert_eq!(
        job.try_run(async |_| Err::<(), _>(fmt::Error))
            .await
            .unwrap(),
        None
    );
}

#[tokio::test(start_paused = true)]
async fn the_attribute_takes_the_lengths_of_the_library() {
    macro_rules! check {
        ($($length:tt)+) => {$({
            #[locked("job", once_per = $length, locks = locks, guard = guard)]
            async fn period(locks: &Locks) -> Result<Option<String>, LockError> {
                Ok(Some(guard.period().to_string()))
            }
            let period = period(&Locks::new(crate::store())).await.unwrap().unwrap();
            let per = $length.parse::<Per>().unwrap();
            assert!(period.starts_with(&format!("{per} ")), "{period}");
        })+};
    }
    check!("1m" "15m" "60m" "120m" "6h" "24h" "daily" "1w" "7d");
}
