//! Jobs that run once for each period of the calendar, in virtual time.

#[cfg(all(
    feature = "postgres",
    feature = "redis",
    feature = "tracing",
    target_os = "linux"
))]
mod aborts;
mod backoff;
mod calendar;
mod first_start;
mod history;
mod lost_lock;
mod max_starts;
mod notes;
mod periods;
mod repeat;
mod reports;
mod shutdown;
mod simulation;
mod single_call_backoff;
mod spawned;
mod stop;
mod windows;
mod years;

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fencelock::{
    BackendError, JobState, LockBackend, LockError, Locks, MemoryBackend, Moment, OncePer, Per,
    Period, Quorum,
};
use lock_testkit::{Effect, Op, Scripted};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// Whether the simulations have their full size, as with `scripts/test --long`.
fn is_long() -> bool {
    std::env::var_os("FENCELOCK_LONG").is_some()
}

/// A wall clock that follows virtual time.
#[derive(Clone, Copy)]
struct Clock(SystemTime, Moment);

impl Clock {
    fn at(time: &str) -> Self {
        Self(
            time.parse::<jiff::Timestamp>().unwrap().try_into().unwrap(),
            Moment::now(),
        )
    }

    fn now(&self) -> SystemTime {
        self.0 + self.1.elapsed()
    }

    fn period(&self, per: Per) -> Period {
        Period::at(per, self.now(), "UTC").unwrap()
    }

    /// The job as a new process starts it now.
    fn job(&self, store: &MemoryBackend, per: Per) -> OncePer {
        let locks = Locks::new(store.client()).with_label("web 1");
        locks.lock("job").once_in(self.period(per))
    }
}

/// Whether the job has run.
async fn runs(job: OncePer) -> bool {
    let ran = job.with(async |_| Ok::<_, LockError>(())).await;
    ran.unwrap().is_some()
}

async fn fails(job: OncePer) {
    let failed = job.with(async |_| Err::<(), _>(std::io::Error::other("disk full")));
    assert_eq!(failed.await.unwrap_err().to_string(), "disk full");
}

async fn states(store: &MemoryBackend) -> Vec<(JobState, String)> {
    let runs = Locks::new(store.client()).lock("job").job_runs().await;
    let runs = runs.unwrap().into_iter();
    runs.map(|run| (run.state, run.period)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_late_start_does_not_skip_the_next_period() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T10:00:40Z"));
    assert!(runs(clock.job(&store, Per::Minute)).await);
    assert!(!runs(clock.job(&store, Per::Minute)).await);
    sleep(20 * SECOND).await;
    for _ in 0..100 {
        assert!(runs(clock.job(&store, Per::Minute)).await);
        sleep(60 * SECOND).await;
    }
    assert!(store.len() <= 4, "two notes and two records are left");
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_behind_finds_its_period_done_after_the_next_has_run() {
    let store = crate::store();
    let (early, late) = (
        Clock::at("2027-03-01T10:00:50Z"),
        Clock::at("2027-03-01T10:00:25Z"),
    );
    assert!(runs(early.job(&store, Per::Minute)).await);
    sleep(30 * SECOND).await;
    assert!(runs(early.job(&store, Per::Minute)).await);
    assert!(!runs(late.job(&store, Per::Minute)).await);
}

#[tokio::test(start_paused = true)]
async fn a_period_that_is_done_is_left_at_once_even_while_the_lock_is_held() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T02:00:00Z"));
    assert!(runs(clock.job(&store, Per::Day)).await);
    let lock = Locks::new(store.client()).lock("job");
    let _by_hand = lock.try_acquire().await.unwrap();
    let start = Moment::now();
    assert!(!runs(clock.job(&store, Per::Day)).await);
    assert_eq!(start.elapsed(), crate::LATENCY);
}

#[tokio::test(start_paused = true)]
async fn a_job_excludes_other_users_of_its_key_and_runs_of_other_periods() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T23:00:00Z"));
    let guard = clock
        .job(&store, Per::Day)
        .acquire()
        .await
        .unwrap()
        .unwrap();
    let busy = Locks::new(store.client()).lock("job").try_acquire().await;
    assert_eq!(
        busy.unwrap_err().holder().unwrap().label.as_deref(),
        Some("web 1")
    );
    sleep(2 * HOUR).await;
    assert!(
        clock
            .job(&store, Per::Day)
            .acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    assert_eq!(
        states(&store).await,
        [(JobState::Running, "day 2027-03-01".to_owned())]
    );
    guard.done().await.unwrap();
    assert!(
        runs(clock.job(&store, Per::Day)).await,
        "it was yesterday's"
    );
}

#[tokio::test(start_paused = true)]
async fn the_last_failures_and_successes_are_known() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T02:00:00Z"));
    for _ in 0..3 {
        fails(clock.job(&store, Per::Day)).await;
    }
    assert!(runs(clock.job(&store, Per::Day)).await);
    sleep(24 * HOUR).await;
    fails(clock.job(&store, Per::Day)).await;
    let runs = Locks::new(store.client())
        .lock("job")
        .job_runs()
        .await
        .unwrap();
    let runs = runs
        .iter()
        .map(|it| format!("{} {} {} {:?}", it.state, it.period, it.since, it.label));
    assert_eq!(
        runs.collect::<Vec<_>>(),
        [
            "failed day 2027-03-01 2027-03-01T02:00:00Z Some(\"web 1\")",
            "done day 2027-03-01 2027-03-01T02:00:00Z Some(\"web 1\")",
            "failed day 2027-03-02 2027-03-02T02:00:00Z Some(\"web 1\")",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn with_any_result_a_job_that_fails_or_dies_does_not_run_again() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T02:00:00Z"));
    let job = || clock.job(&store, Per::Month).any_result();
    fails(job()).await;
    sleep(30 * 24 * HOUR).await;
    assert!(!runs(job()).await);
    sleep(24 * HOUR).await;
    drop(job().acquire().await.unwrap().unwrap());
    assert!(!runs(job()).await);
}

#[tokio::test(start_paused = true)]
async fn an_hourly_and_a_daily_job_share_a_lock() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T00:00:00Z"));
    for hour in 0..100 {
        assert!(runs(clock.job(&store, Per::Hour)).await);
        assert_eq!(runs(clock.job(&store, Per::Day)).await, hour % 24 == 0);
        sleep(HOUR).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_does_not_wait_until_the_success_of_its_period_is_forgotten() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T10:00:00Z"));
    let lock = Locks::new(store.client())
        .lock("job")
        .with_wait(Duration::MAX);
    let _other = Locks::new(store.client())
        .lock("job")
        .acquire()
        .await
        .unwrap();
    let job = lock.once_in(clock.period(Per::Minute));
    assert!(job.acquire().await.unwrap_err().is_busy());
    assert_eq!(clock.1.elapsed().as_secs(), 90);
    assert_matches!(job.acquire().await, Err(LockError::Invalid { .. }));
}

/// The first request of each kind after the job is lost, or its reply is.
#[tokio::test(start_paused = true)]
async fn a_success_is_recorded_although_requests_fail_or_the_call_is_dropped() {
    let effects = || {
        [
            Effect::FailBefore(BackendError::transient("refused")),
            Effect::LoseReply(BackendError::unknown("cut")),
            Effect::HangBefore,
            Effect::DelayAfter(3 * SECOND),
        ]
    };
    for op in [Op::Acquire, Op::Renew, Op::Release] {
        for (effect, patience) in [SECOND / 2, HOUR]
            .into_iter()
            .flat_map(|it| effects().map(|e| (e, it)))
        {
            let (store, clock) = (Scripted::honest(), Clock::at("2027-03-01T02:00:00Z"));
            let job = || {
                Locks::new(store.clone())
                    .lock("job")
                    .once_in(clock.period(Per::Week))
            };
            let guard = job().acquire().await.unwrap().unwrap();
            store.on(op).next(effect.clone());
            let _ = timeout(patience, guard.done()).await;
            assert!(!runs(job()).await, "{op:?}, {effect:?}");
            sleep(6 * 24 * HOUR).await;
            assert!(!runs(job()).await, "{op:?}, {effect:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_ends_in_time_if_the_store_never_prolongs_its_note() {
    for has_succeeded in [true, false] {
        let (store, clock) = (Scripted::honest(), Clock::at("2027-03-01T02:00:00Z"));
        let lock = Locks::new(store.clone()).lock("job");
        let job = lock.clone().once_in(clock.period(Per::Day));
        let guard = job.acquire().await.unwrap().unwrap();
        store.on(Op::Renew).always(Effect::HangBefore);
        let start = Moment::now();
        if has_succeeded {
            guard.done().await.unwrap();
        } else {
            guard.failed().await;
        }
        assert!(start.elapsed() < 60 * SECOND, "{:?}", start.elapsed());
        assert_eq!(lock.status().await.unwrap(), None);
        assert_eq!(job.acquire().await.unwrap().is_none(), has_succeeded);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_is_dropped_when_its_lock_is_lost_and_runs_again() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-01T02:00:00Z"));
    let job = clock.job(&store, Per::Day);
    let lost = job.with(async |_| {
        store.evict("job");
        pending::<Result<(), LockError>>().await
    });
    assert!(lost.await.unwrap_err().is_lost());
    sleep(SECOND).await;
    assert_eq!(states(&store).await[0].0, JobState::Failed);
    assert!(runs(job).await);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_cannot_work_is_refused_before_anything_is_sent() {
    let store = Scripted::honest();
    let lock = |name: &str| Locks::new(store.clone()).lock(name);
    let long = "x".repeat(500);
    for lock in [lock(""), lock(&long)] {
        let refused = lock.once_per(Per::Day).acquire().await;
        assert_matches!(refused, Err(LockError::Invalid { .. }));
    }
    assert!(store.calls().is_empty());
    let reader = Locks::new(crate::store()).lock("k").shared();
    let refused = reader.once_per(Per::Day).acquire().await;
    assert_matches!(refused, Err(LockError::Invalid { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_only_kept_differs_from_its_next_holder() {
    let store = crate::store();
    let lock = Locks::new(store.clone()).lock("job");
    lock.acquire()
        .await
        .unwrap()
        .keep_for(31 * SECOND)
        .await
        .unwrap();
    assert!(!fencelock::__cli::is_only_kept(&lock).await.unwrap());
    fencelock::__cli::note_as_kept(&lock).await.unwrap();
    assert!(fencelock::__cli::is_only_kept(&lock).await.unwrap());
    store.evict("job");
    let _running = lock.clone().with_label("next").acquire().await.unwrap();
    assert!(!fencelock::__cli::is_only_kept(&lock).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_quorum_knows_its_periods_while_one_store_after_the_other_is_down() {
    let (stores, clock) = (
        [(); 3].map(|()| crate::store()),
        Clock::at("2027-03-01T02:00:00Z"),
    );
    let job = |down: usize| {
        let clients = stores.each_ref().map(MemoryBackend::client);
        clients[down % 3].fail_until_healed(BackendError::transient("down"));
        let quorum = Quorum::new(clients.map(|it| Arc::new(it) as Arc<dyn LockBackend>));
        Locks::new(quorum.unwrap())
            .lock("job")
            .once_in(clock.period(Per::Day))
    };
    for day in 0..10 {
        assert!(runs(job(day)).await);
        assert!(!runs(job(day + 1)).await);
        sleep(24 * HOUR).await;
    }
}

/// As on a full Redis, which refuses new entries, and renews the old ones.
#[tokio::test(start_paused = true)]
async fn a_job_keeps_its_lock_for_two_minutes_while_its_note_is_refused() {
    for (refusal, is_recorded) in [(35 * SECOND, true), (110 * SECOND, true), (HOUR, false)] {
        let (store, clock) = (Scripted::honest(), Clock::at("2027-03-01T02:00:00Z"));
        let lock = || Locks::new(store.clone()).lock("job");
        let job = lock().once_in(clock.period(Per::Day));
        let guard = job.acquire().await.unwrap().unwrap();
        let full = Effect::FailBefore(BackendError::transient("full"));
        store.on(Op::Acquire).always(full);
        let watch = async {
            sleep(refusal.min(120 * SECOND)).await;
            assert!(lock().status().await.unwrap().is_some(), "{refusal:?}");
            if is_recorded {
                store.on(Op::Acquire).clear();
            }
        };
        let (done, ()) = tokio::join!(guard.done(), watch);
        assert_eq!(done.is_ok(), is_recorded);
        assert!(clock.1.elapsed() <= 150 * SECOND);
        assert_eq!(lock().status().await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_with_too_many_kinds_of_periods_names_its_limit() {
    let (store, clock) = (crate::store(), Clock::at("2027-03-31T23:00:00Z"));
    for _ in 0..200 {
        for per in [Per::Month, Per::Week, Per::Day, Per::Hour] {
            if let Err(error) = clock
                .job(&store, per)
                .with(async |_| Ok::<_, LockError>(()))
                .await
            {
                return assert!(error.to_string().contains("at most two kinds of periods"));
            }
        }
        sleep(HOUR).await;
    }
    panic!("six notes have served four kinds of periods");
}
