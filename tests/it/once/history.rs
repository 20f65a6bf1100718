//! The history of a job: its last success, its last failure, and its last start or skip.

use fencelock::{DistributedLock, JobFailure, JobHistory, JobOutcome};
use tokio::runtime::Handle;

use super::*;

const DAY: Duration = Duration::from_secs(24 * 3600);

fn lock(store: &MemoryBackend) -> DistributedLock {
    Locks::new(store.client()).lock("job").with_label("web 1")
}

/// The history, after the writes in the background have ended.
async fn history(store: &MemoryBackend) -> JobHistory {
    sleep(SECOND).await;
    lock(store).job_history().await.unwrap()
}

async fn latest(store: &MemoryBackend) -> JobOutcome {
    history(store).await.latest().unwrap().outcome
}

async fn start_of_next(per: Per) {
    sleep(Period::now(per).unwrap().remaining() + SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn each_end_of_a_run_has_its_cause() {
    let store = crate::store();
    start_of_next(Per::Day).await;
    let job = || lock(&store).once_per(Per::Day);
    let failed = |cause| JobOutcome::Failed(cause);
    assert_eq!(history(&store).await, JobHistory::default());

    fails(job()).await;
    assert_eq!(latest(&store).await, failed(JobFailure::Error));

    let guard = job().acquire().await.unwrap().unwrap();
    assert_eq!(latest(&store).await, JobOutcome::Running);
    drop(guard);
    assert_eq!(latest(&store).await, failed(JobFailure::Cancelled));

    let panics = job();
    let panics = async move {
        panics
            .run::<(), (), _>(async |_| panic!("on purpose"))
            .await
    };
    assert!(Handle::current().spawn(panics).await.is_err());
    assert_eq!(latest(&store).await, failed(JobFailure::Panic));

    let guard = job().acquire().await.unwrap().unwrap();
    store.evict("job");
    guard.lost().await;
    guard.failed().await;
    assert_eq!(latest(&store).await, failed(JobFailure::Lost));

    let by_hand = lock(&store).acquire().await.unwrap();
    assert!(job().try_acquire().await.unwrap_err().is_busy());
    assert_eq!(latest(&store).await, JobOutcome::Skipped);
    by_hand.release().await.unwrap();

    let guard = job().acquire().await.unwrap().unwrap();
    sleep(HOUR).await;
    guard.done().await.unwrap();
    let history = history(&store).await;
    let success = history.last_success.as_ref().unwrap();
    assert_eq!(
        (history.latest(), history.last_start.as_ref()),
        (Some(success), Some(success))
    );
    assert_eq!(
        (success.duration, success.label.as_deref()),
        (Some(HOUR), Some("web 1"))
    );
    assert_eq!(
        history.last_failure.unwrap().outcome,
        failed(JobFailure::Lost)
    );
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_died_is_the_last_failure_also_after_later_runs() {
    let store = crate::store();
    start_of_next(Per::Day).await;
    let dies = store.client();
    let job = Locks::new(dies.clone()).lock("job").with_label("dies");
    let _guard = job.once_per(Per::Day).acquire().await.unwrap();
    sleep(SECOND).await;
    dies.partition();
    sleep(HOUR).await;
    let died = history(&store).await.last_failure.unwrap();
    assert_eq!(died.outcome, JobOutcome::Failed(JobFailure::NoResult));
    assert_eq!(died.label.as_deref(), Some("dies"));
    for _ in 0..29 {
        assert!(runs(lock(&store).once_per(Per::Day)).await);
        assert_eq!(history(&store).await.last_failure.as_ref(), Some(&died));
        sleep(DAY).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_history_lasts_for_30_days_and_for_two_months_and_then_ends() {
    for (per, days) in [(Per::Minute, 30), (Per::Week, 30), (Per::Month, 62)] {
        let store = crate::store();
        fails(lock(&store).once_per(per)).await;
        assert!(runs(lock(&store).once_per(per)).await);
        let before = history(&store).await;
        sleep(days * DAY - 10 * SECOND).await;
        assert_eq!(history(&store).await, before);
        sleep(10 * SECOND).await;
        assert!(store.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_writes_nothing_if_its_period_is_done_or_runs_elsewhere() {
    let (store, clock) = (Scripted::honest(), Clock::at("2027-03-01T02:00:00Z"));
    let job = || {
        Locks::new(store.clone())
            .lock("job")
            .once_in(clock.period(Per::Day))
    };
    let guard = job().acquire().await.unwrap().unwrap();
    sleep(SECOND).await;
    let before = store.calls_of(Op::Acquire).len();
    assert!(job().try_acquire().await.unwrap_err().is_busy());
    sleep(SECOND).await;
    assert_eq!(store.calls_of(Op::Acquire).len(), before + 1);

    guard.done().await.unwrap();
    sleep(SECOND).await;
    let writes = || store.calls().len() - store.calls_of(Op::Inspect).len();
    let before = writes();
    assert!(!runs(job()).await);
    sleep(SECOND).await;
    assert_eq!(writes(), before);
}

#[tokio::test(start_paused = true)]
async fn a_history_that_cannot_be_written_neither_fails_nor_delays_a_job() {
    let refusal = Effect::FailBefore(BackendError::permanent("denied"));
    for (op, effect) in [Op::Inspect, Op::Acquire, Op::Renew]
        .into_iter()
        .flat_map(|op| [(op, refusal.clone()), (op, Effect::HangBefore)])
    {
        let (store, clock) = (Scripted::honest(), Clock::at("2027-03-01T10:00:00Z"));
        for kind in ["success", "failure", "start"] {
            store
                .on(op)
                .of(&format!("{{job}}:fencelock:{kind}"))
                .always(effect.clone());
        }
        let locks = Locks::new(store.clone());
        let job = || locks.lock("job").once_in(clock.period(Per::Hour));
        fails(job()).await;
        assert!(runs(job()).await && !runs(job()).await);
        assert!(clock.1.elapsed().is_zero(), "{op:?}, {effect:?}");
        assert!(locks.shutdown().await, "{op:?}, {effect:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_quorum_keeps_the_history_while_one_store_after_the_other_is_down() {
    let stores = [(); 3].map(|()| crate::store());
    let lock = |down: Option<usize>| {
        let clients = stores.each_ref().map(MemoryBackend::client);
        if let Some(down) = down {
            clients[down % 3].fail_until_healed(BackendError::transient("down"));
        }
        let quorum = Quorum::new(clients.map(|it| Arc::new(it) as Arc<dyn LockBackend>));
        Locks::new(quorum.unwrap()).lock("job")
    };
    start_of_next(Per::Day).await;
    for code in 0..12 {
        let job = lock((code < 11).then_some(code)).once_per(Per::Day);
        let cause = JobFailure::ExitCode(code.try_into().unwrap());
        job.acquire()
            .await
            .unwrap()
            .unwrap()
            .failed_with(cause)
            .await;
        sleep(60 * SECOND).await;
    }
    let failure = lock(None)
        .job_history()
        .await
        .unwrap()
        .last_failure
        .unwrap();
    assert_eq!(
        failure.outcome,
        JobOutcome::Failed(JobFailure::ExitCode(11))
    );
}

/// A run in the next day, on a store that the test can make refuse.
async fn next_run(store: &Scripted) -> JobHistory {
    start_of_next(Per::Day).await;
    let lock = Locks::new(store.clone()).lock("job");
    assert!(runs(lock.clone().once_per(Per::Day)).await);
    sleep(60 * SECOND).await;
    lock.job_history().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_store_that_refuses_for_a_moment_turns_no_success_into_a_failure() {
    for (op, kind, times) in [(Op::Inspect, "start", 1), (Op::Acquire, "success", 9)] {
        let store = Scripted::honest();
        next_run(&store).await;
        for _ in 0..times {
            let refusal = Effect::FailBefore(BackendError::transient("full"));
            store
                .on(op)
                .of(&format!("{{job}}:fencelock:{kind}"))
                .next(refusal);
        }
        for _ in 0..2 {
            let history = next_run(&store).await;
            assert_eq!(history.last_failure, None, "{kind}");
            assert_eq!(history.last_start, history.last_success, "{kind}");
            assert!(history.last_success.unwrap().duration.is_some(), "{kind}");
            sleep(3 * DAY).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_skip_is_the_latest_event_also_after_the_long_run_that_caused_it() {
    let store = crate::store();
    start_of_next(Per::Day).await;
    let job = || lock(&store).once_per(Per::Day);
    let long = job().acquire().await.unwrap().unwrap();
    sleep(DAY).await;
    assert!(job().try_acquire().await.unwrap_err().is_busy());
    assert_eq!(latest(&store).await, JobOutcome::Running);
    long.done().await.unwrap();
    assert_eq!(latest(&store).await, JobOutcome::Skipped);
    assert_eq!(history(&store).await.last_failure, None);
}

#[tokio::test(start_paused = true)]
async fn a_rerun_after_a_forced_release_is_running() {
    let store = crate::store();
    start_of_next(Per::Day).await;
    let dies = store.client();
    let job = Locks::new(dies.clone()).lock("job").once_per(Per::Day);
    let _dead = job.acquire().await.unwrap();
    sleep(SECOND).await;
    dies.partition();
    store.evict("job");
    let _rerun = lock(&store).once_per(Per::Day).acquire().await.unwrap();
    sleep(HOUR).await;
    assert_eq!(latest(&store).await, JobOutcome::Running);
}

#[tokio::test(start_paused = true)]
async fn a_job_with_a_brace_in_its_prefix_is_listed_under_that_prefix() {
    for (prefix, name, note) in [
        ("{", "job", "{{{job}:fencelock:done1"),
        ("{", "{{job", "{{{{{job}:fencelock:done1"),
        ("a{", "job", "a{{a{job}:fencelock:done1"),
        ("{}:", "job", "{}:{{}:job}:fencelock:done1"),
    ] {
        let store = crate::store();
        let lock = Locks::new(store.client()).with_prefix(prefix).lock(name);
        assert!(runs(lock.once_per(Per::Day)).await);
        let listed = fencelock::ForceRelease::list_jobs(&store, prefix, 9).await;
        let listed = listed.unwrap();
        let names = listed.iter().map(|job| (job.prefix(), job.name()));
        assert_eq!(Vec::from_iter(names), [(prefix, name)]);
        assert_eq!(listed[0].__helper("done1").unwrap().as_str(), note);
    }
}
