//! A job that repeats itself.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Mutex;

use fencelock::PeriodGuard;
use jiff::Timestamp;
use tokio::runtime::Handle;

use super::*;

pub(super) const MINUTE: Duration = Duration::from_secs(60);

pub(super) fn job(locks: &Locks, per: Per) -> OncePer {
    locks.lock("job").once_per(per).with_time_zone("UTC")
}

/// Sleeps until `time` after the start of the next period.
pub(super) async fn into_next(per: Per, time: Duration) {
    sleep(Period::now_in(per, "UTC").unwrap().remaining() + time).await;
}

/// Repeats `job` for `time`, and returns the seconds from now to each start of its body.
pub(super) async fn starts(job: OncePer, time: Duration, fails: bool) -> Vec<u64> {
    let (start, mut starts) = (Moment::now(), Vec::new());
    let body = async |_: &PeriodGuard| {
        starts.push((start.elapsed() + SECOND / 2).as_secs());
        if fails { Err("disk full") } else { Ok(()) }
    };
    job.repeat(sleep(time), body).await.unwrap();
    starts
}

#[tokio::test(start_paused = true)]
async fn a_job_starts_at_once_and_then_when_each_period_begins() {
    let locks = Locks::new(crate::store());
    into_next(Per::Hour, 50 * MINUTE).await;
    assert_eq!(
        starts(job(&locks, Per::Hour), 2 * HOUR, false).await,
        [0, 600, 4200]
    );
    assert_eq!(starts(job(&locks, Per::Hour), HOUR, false).await, [600]);
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_for_its_offset_unless_that_has_passed() {
    for (now, expected) in [(10, [300, 3900]), (20, [0, 3300])] {
        let job = job(&Locks::new(crate::store()), Per::Hour).with_offset(15 * MINUTE);
        into_next(Per::Hour, now * MINUTE).await;
        assert_eq!(starts(job, 70 * MINUTE, false).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_offset_keeps_its_local_time_when_daylight_saving_time_begins_and_ends() {
    const ZONE: &str = "CET-1CEST,M3.5.0,M10.5.0/3";
    let zone = jiff::tz::TimeZone::posix(ZONE).unwrap();
    let job = job(&Locks::new(crate::store()), Per::Day).with_time_zone(ZONE);
    let job = job.with_offset(5 * HOUR);
    let mut changes = 0;
    while changes < 2 {
        sleep(Period::now_in(Per::Day, ZONE).unwrap().remaining() + SECOND).await;
        let today = Period::now_in(Per::Day, ZONE).unwrap();
        if today.remaining().abs_diff(24 * HOUR) < MINUTE {
            continue;
        }
        let day = today.name().parse::<jiff::civil::Date>().unwrap();
        let at = |hour| -> Timestamp { zone.to_timestamp(day.at(hour, 0, 0, 0)).unwrap() };
        let due = at(5).duration_since(at(0)).as_secs().unsigned_abs() - 1;
        assert_ne!(due, 5 * 3600 - 1);
        assert_eq!(starts(job.clone(), 7 * HOUR, false).await, [due]);
        changes += 1;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_body_is_retried_with_growing_pauses_up_to_its_limit() {
    let job = || job(&Locks::new(crate::store()), Per::Hour);
    into_next(Per::Hour, SECOND).await;
    let unlimited = starts(job(), 25 * MINUTE, true).await;
    assert_eq!(unlimited, [0, 10, 30, 70, 150, 310, 630, 990, 1350]);
    into_next(Per::Hour, SECOND).await;
    let limited = starts(job().with_max_retries(2), 90 * MINUTE, true).await;
    assert_eq!(limited, [0, 10, 30, 3599, 3609, 3629]);
}

#[tokio::test(start_paused = true)]
async fn a_body_that_panics_is_retried() {
    let (locks, mut count) = (Locks::new(crate::store()), 0);
    into_next(Per::Hour, SECOND).await;
    let body = async |_: &PeriodGuard| {
        count += 1;
        assert!(count > 1, "on purpose");
        Ok::<_, LockError>(())
    };
    job(&locks, Per::Hour)
        .repeat(sleep(30 * MINUTE), body)
        .await
        .unwrap();
    assert_eq!(count, 2);
    let failure = locks.lock("job").job_history().await.unwrap().last_failure;
    assert_eq!(failure.unwrap().outcome.to_string(), "failed (panic)");
}

#[tokio::test(start_paused = true)]
async fn a_job_follows_the_wall_clock_across_a_suspend_and_does_not_catch_up() {
    let locks = Locks::new(crate::store());
    into_next(Per::Day, SECOND).await;
    let (start, mut ran) = (Moment::now(), Vec::new());
    let stop = async {
        sleep(MINUTE).await;
        fencelock::suspend(73 * HOUR);
        sleep(MINUTE).await;
    };
    let body = async |_: &PeriodGuard| {
        ran.push(start.elapsed().as_secs() % (73 * 3600));
        Ok::<_, LockError>(())
    };
    job(&locks, Per::Day).repeat(stop, body).await.unwrap();
    assert_matches!(ran[..], [0, 60..=70], "{ran:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_each_wait_at_once() {
    for state in ["idle", "busy", "silent", "down"] {
        let store = crate::store();
        let (client, rival) = (store.client(), Locks::new(store).lock("job"));
        let _held = match state {
            "busy" => Some(rival.acquire().await.unwrap()),
            _ => None,
        };
        match state {
            "silent" => client.partition(),
            "down" => client.fail_until_healed(BackendError::transient("down")),
            _ => {}
        }
        let start = Moment::now();
        starts(job(&Locks::new(client), Per::Month), 61 * SECOND, false).await;
        assert!(start.elapsed() <= 61 * SECOND + SECOND / 10, "{state}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_lets_a_body_finish_and_a_shutdown_ends_the_call() {
    let locks = Locks::new(crate::store());
    into_next(Per::Day, SECOND).await;
    let body = async |_: &PeriodGuard| {
        sleep(HOUR).await;
        Ok::<_, LockError>(())
    };
    job(&locks, Per::Day)
        .repeat(sleep(SECOND), body)
        .await
        .unwrap();
    assert!(!runs(job(&locks, Per::Day)).await);

    let daily = job(&locks, Per::Day);
    let task = Handle::current().spawn(async move { daily.repeat(pending::<()>(), body).await });
    sleep(SECOND).await;
    assert!(locks.shutdown().await);
    timeout(SECOND / 10, task).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_a_job_that_can_never_run_returns_an_error() {
    let store = crate::store();
    let locks = Locks::new(store.clone());
    let repeat = async |job: OncePer| {
        job.repeat(sleep(3 * HOUR), async |_| Ok::<_, LockError>(()))
            .await
    };
    for invalid in [
        job(&locks, Per::Hour).with_offset(HOUR),
        job(&locks, Per::Day)
            .with_offset(23 * HOUR)
            .with_latest_start(HOUR),
        job(&locks, Per::Day)
            .with_offset(23 * HOUR)
            .with_latest_start(37 * HOUR),
        job(&locks, Per::Day)
            .with_offset(HOUR)
            .with_latest_start(26 * HOUR),
        job(&locks, Per::Hour).with_time_zone("Nowhere/Town"),
        locks.lock("job").once_in(Period::now(Per::Day).unwrap()),
    ] {
        assert_matches!(repeat(invalid).await, Err(LockError::Invalid { .. }));
    }
    let refuse = || store.fail_until_healed(BackendError::permanent("wrong password"));
    refuse();
    assert_matches!(
        repeat(job(&locks, Per::Hour)).await,
        Err(LockError::Backend { .. })
    );

    store.heal();
    into_next(Per::Hour, SECOND).await;
    let refusal = async {
        sleep(MINUTE).await;
        refuse();
        sleep(90 * MINUTE).await;
        store.heal();
    };
    let (starts, ()) = tokio::join!(starts(job(&locks, Per::Hour), 100 * MINUTE, false), refusal);
    assert_matches!(starts[..], [0, 5460..=5480], "{starts:?}");
}

/// What the replicas of the simulation have seen.
#[derive(Default)]
struct Log {
    successes: BTreeMap<String, u32>,
    running: u32,
    overlaps: u32,
    /// The runs that were not cancelled.
    finished: u32,
    failures: u32,
    crossings: u32,
    /// The times in which the job could not start: runs, outages, and the ttl after them.
    blocked: Vec<(Duration, Duration)>,
}

/// One run of the body. It ends when it is dropped.
struct Run(Arc<Mutex<Log>>, Moment, Duration);

impl Drop for Run {
    fn drop(&mut self) {
        let mut log = self.0.lock().unwrap();
        log.running -= 1;
        log.blocked.push((self.2, self.1.elapsed()));
    }
}

async fn replica(client: MemoryBackend, log: Arc<Mutex<Log>>, start: Moment, seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let body = async move |guard: &PeriodGuard| {
        let _run = Run(Arc::clone(&log), start, start.elapsed());
        {
            let mut log = log.lock().unwrap();
            log.overlaps += log.running;
            log.running += 1;
        }
        // Faults cancel most long runs, so with some seeds none would cross a boundary by chance.
        let is_long = random.u32(..5) == 0 || log.lock().unwrap().crossings == 0;
        sleep(
            SECOND
                * if is_long {
                    random.u32(900..1000)
                } else {
                    random.u32(..60)
                },
        )
        .await;
        let mut log = log.lock().unwrap();
        log.crossings += u32::from(guard.period().remaining().is_zero());
        log.finished += 1;
        // A success during an outage cannot be recorded, and may run again.
        if log.finished.is_multiple_of(4)
            || guard.remaining() < 19 * SECOND
            || is_near_outage(start)
        {
            log.failures += 1;
            return Err("on purpose");
        }
        *log.successes
            .entry(guard.period().name().to_owned())
            .or_default() += 1;
        Ok(())
    };
    let job = job(&Locks::new(client), Per::Minutes15);
    job.repeat(pending::<()>(), body).await.unwrap();
}

/// Faults begin at multiples of this time, which no period shares.
const FAULT_INTERVAL: Duration = Duration::from_secs(1117);

fn is_near_outage(start: Moment) -> bool {
    let since_fault = (start.elapsed() + SECOND).as_secs() % FAULT_INTERVAL.as_secs();
    since_fault < 12
}

#[tokio::test(start_paused = true)]
async fn three_replicas_run_many_periods_with_failures_deaths_and_outages() {
    const PERIOD: Duration = Duration::from_secs(900);
    let scale = if is_long() { 5 } else { 1 };
    into_next(Per::Minutes15, Duration::ZERO).await;
    let (store, log, start) = (crate::store(), Arc::<Mutex<Log>>::default(), Moment::now());
    let mut random = fastrand::Rng::with_seed(1);
    let spawn = |seed| {
        let client = store.client();
        let task = Handle::current().spawn(replica(client.clone(), Arc::clone(&log), start, seed));
        (client, task)
    };
    let mut replicas = [1, 2, 3].map(spawn);
    let names = Handle::current().spawn(async move {
        let mut names = Vec::new();
        sleep(SECOND).await;
        for _ in 0..40 * scale {
            names.push(
                Period::now_in(Per::Minutes15, "UTC")
                    .unwrap()
                    .name()
                    .to_owned(),
            );
            sleep(PERIOD).await;
        }
        names
    });
    for fault in 1..34 * scale {
        sleep((fault * FAULT_INTERVAL).saturating_sub(start.elapsed())).await;
        let begin = start.elapsed();
        if random.bool() {
            let (client, task) =
                std::mem::replace(&mut replicas[random.usize(..3)], spawn(fault.into()));
            client.partition();
            task.abort();
        } else {
            let down = BackendError::transient("down");
            replicas
                .iter()
                .for_each(|(it, _)| it.fail_until_healed(down.clone()));
            sleep(SECOND * random.u32(20..1000)).await;
            replicas.iter().for_each(|(it, _)| it.heal());
        }
        log.lock().unwrap().blocked.push((begin, start.elapsed()));
    }
    let names = names.await.unwrap();
    assert!(replicas.iter().all(|(_, task)| !task.is_finished()));
    let log = log.lock().unwrap();
    assert_eq!(log.overlaps, 0);
    let counts = (log.failures, log.crossings, log.successes.len());
    println!("failures, runs across a boundary, and periods done: {counts:?}");
    assert!(counts.0 >= 5 * scale && counts.1 > scale / 2 && counts.2 >= 20 * scale as usize);
    for (number, name) in (0..).zip(&names) {
        let successes = log.successes.get(name).copied().unwrap_or_default();
        assert!(successes <= 1, "{name} has {successes} successes");
        // The longest pause of a replica is a tenth of the period.
        let is_free = |at: &Duration| {
            let mut blocked = log.blocked.iter();
            !blocked.any(|(from, to)| (*from..*to + PERIOD / 10 + SECOND).contains(at))
        };
        let had_time = (5..895)
            .map(|second| number * PERIOD + second * SECOND)
            .find(is_free);
        assert!(
            successes == 1 || had_time.is_none(),
            "{name} is undone, although free at {had_time:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_becomes_free_after_the_period_does_not_start_its_run() {
    let store = crate::store();
    into_next(Per::Day, SECOND).await;
    let (locks, mut ran) = (Locks::new(store.client()), Vec::new());
    let _lost_in_the_suspend = Locks::new(store).lock("job").acquire().await.unwrap();
    let stop = async {
        sleep(MINUTE).await;
        fencelock::suspend(25 * HOUR);
        sleep(MINUTE).await;
    };
    let body = async |guard: &PeriodGuard| {
        ran.push(guard.period().remaining().is_zero());
        Ok::<_, LockError>(())
    };
    let job = job(&locks.with_retry(fencelock::RetryPolicy::never()), Per::Day);
    job.repeat(stop, body).await.unwrap();
    assert_eq!(ran, [false]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_reaches_the_body_and_does_not_wait_long_for_a_refused_note() {
    let (store, wrap_up) = (Scripted::honest(), tokio::sync::Notify::new());
    into_next(Per::Day, SECOND).await;
    let stop = async {
        sleep(MINUTE).await;
        wrap_up.notify_one();
    };
    let body = async |_: &PeriodGuard| {
        wrap_up.notified().await;
        store
            .on(Op::Acquire)
            .always(Effect::FailBefore(BackendError::transient("full")));
        Ok::<_, LockError>(())
    };
    let job = job(&Locks::new(store.clone()), Per::Day);
    timeout(66 * SECOND, job.repeat(stop, body))
        .await
        .unwrap()
        .unwrap();
}
