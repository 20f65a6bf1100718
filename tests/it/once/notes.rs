//! A success stays known although its note meets a fault.

use fencelock::{JobFailure, JobOutcome, PeriodGuard, RenewalPolicy};

use super::repeat::{MINUTE, into_next, job, starts};
use super::*;

#[tokio::test(start_paused = true)]
async fn a_repeated_job_writes_its_note_after_an_outage_under_a_key_that_is_free_then() {
    for outage in [35 * SECOND, 2 * HOUR, 5 * HOUR] {
        into_next(Per::Day, SECOND).await;
        let (store, mut count) = (crate::store(), 0);
        let client = store.client();
        let (locks, other) = (Locks::new(client.clone()), Locks::new(store));
        let body = async |_: &PeriodGuard| {
            count += 1;
            client.fail_until_healed(BackendError::transient("down"));
            Ok::<_, LockError>(())
        };
        let ends = outage < 3 * HOUR;
        let stop = async {
            sleep(outage).await;
            assert!(runs(job(&other, Per::Month)).await);
            if ends {
                client.heal();
                // The stop comes after the note, or before it.
                sleep(5 * SECOND * u32::from(outage < HOUR)).await;
            }
        };
        let daily = job(&locks, Per::Day).with_latest_start(HOUR);
        Box::pin(daily.repeat(stop, body)).await.unwrap();
        assert_eq!((count, locks.shutdown().await), (1, ends));
        assert_eq!(runs(job(&other, Per::Day)).await, !ends);
        assert!(!runs(job(&other, Per::Month)).await);
    }
}

/// A monthly job that has succeeded during an outage, and has since sent the first request for its
/// note. That note lasts for a day until a second request extends it.
async fn with_half_written_note(store: &Scripted, locks: &Locks) -> impl Future + use<> {
    const OPS: [Op; 4] = [Op::Acquire, Op::Renew, Op::Release, Op::Inspect];
    let (monthly, failing) = (job(locks, Per::Month), store.clone());
    into_next(Per::Month, SECOND).await;
    let body = async move |_: &PeriodGuard| {
        let down = Effect::FailBefore(BackendError::transient("down"));
        for op in OPS {
            failing.on(op).always(down.clone());
        }
        Ok::<_, LockError>(())
    };
    let until_first_request = async {
        sleep(MINUTE).await;
        for op in OPS {
            store.on(op).clear();
        }
        store.on(Op::Acquire).always(Effect::Ask);
        let mut call = store.next_call().await;
        // The job's history is retried too, and the jitter decides which retry is first.
        while !call.key().as_str().ends_with(":done1") {
            assert!(call.key().as_str().ends_with(":success"), "{}", call.key());
            call.reply_honestly().await;
            call = store.next_call().await;
        }
        store.on(Op::Acquire).clear();
        call.apply().await;
    };
    let mut repeated = Box::pin(async move { monthly.repeat(pending::<()>(), body).await });
    tokio::select! {
        result = &mut repeated => panic!("{result:?}"),
        () = until_first_request => repeated,
    }
}

#[tokio::test(start_paused = true)]
async fn a_note_after_an_outage_lasts_for_the_month_although_the_job_is_dropped_midway() {
    for is_outside_runtime in [false, true] {
        let store = Scripted::honest();
        let locks = Locks::new(store.clone());
        let repeated = with_half_written_note(&store, &locks).await;
        if is_outside_runtime {
            std::thread::spawn(move || drop(repeated)).join().unwrap();
        } else {
            drop(repeated);
        }
        assert!(locks.shutdown().await, "{is_outside_runtime}");
        // The process has ended, so no later request arrives.
        store.on(Op::Renew).always(Effect::HangBefore);
        sleep(48 * HOUR).await;
        store.on(Op::Renew).clear();
        assert!(!runs(job(&Locks::new(store), Per::Month)).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_reports_the_note_that_a_dropped_job_could_not_finish() {
    let store = Scripted::honest();
    let locks = Locks::new(store.clone());
    let repeated = with_half_written_note(&store, &locks).await;
    let down = Effect::FailBefore(BackendError::transient("down"));
    store.on(Op::Renew).always(down);
    drop(repeated);
    assert!(!locks.shutdown().await);
}

/// The first attempt arrives after the writer has given it up, and before the second one.
#[tokio::test(start_paused = true)]
async fn a_late_copy_of_a_withdrawn_note_does_not_count_as_the_record_of_a_success() {
    let store = Scripted::honest();
    let daily = job(&Locks::new(store.clone()), Per::Day);
    into_next(Per::Day, SECOND).await;
    let guard = daily.acquire().await.unwrap().unwrap();
    sleep(SECOND).await;
    store.on(Op::Acquire).always(Effect::Ask);
    let next_note = async || loop {
        let call = store.next_call().await;
        if call.key().as_str().ends_with(":done1") {
            return call;
        }
        call.reply_honestly().await;
    };
    let network = async {
        let first = next_note().await;
        let second = next_note().await;
        store.on(Op::Acquire).clear();
        first.apply().await;
        second.reply_honestly().await;
    };
    let (done, ()) = tokio::join!(guard.done(), network);
    done.unwrap();
    sleep(HOUR).await;
    assert!(!runs(daily).await);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_fails_while_the_note_of_a_month_lasts_only_a_day() {
    for recovers in [false, true] {
        let store = Scripted::honest();
        let locks = Locks::new(store.clone());
        store
            .on(Op::Renew)
            .always(Effect::FailBefore(BackendError::transient("down")));
        assert!(runs(job(&locks, Per::Month)).await);
        if recovers {
            store.on(Op::Renew).clear();
        }
        sleep(10 * MINUTE).await;
        assert_eq!(locks.shutdown().await, recovers);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_note_of_one_member_does_not_hide_the_success_on_a_quorum() {
    into_next(Per::Day, SECOND).await;
    let mut stores = [(); 3].map(|()| crate::store());
    let locks = |stores: &[MemoryBackend; 3]| {
        let members = stores
            .clone()
            .map(|it| Arc::new(it) as Arc<dyn LockBackend>);
        Locks::new(Quorum::new(members).unwrap())
    };
    assert!(runs(job(&locks(&stores), Per::Day)).await);
    stores[1..].fill_with(crate::store);
    sleep(24 * HOUR).await;
    assert!(runs(job(&locks(&stores), Per::Day)).await);
    sleep(MINUTE).await;
    stores[2].fail_until_healed(BackendError::transient("down"));
    assert!(!runs(job(&locks(&stores), Per::Day)).await);
    let undecided = job(&locks(&stores), Per::Month).try_acquire().await;
    assert!(undecided.unwrap_err().is_retryable());
    assert_eq!(
        locks(&stores).lock("job").job_runs().await.unwrap().len(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_job_stays_done_and_leaves_nothing_after_its_notes() {
    into_next(Per::Day, SECOND).await;
    let store = crate::store();
    let locks = Locks::new(store.clone());
    fails(job(&locks, Per::Day)).await;
    assert!(runs(job(&locks, Per::Day)).await);
    sleep(SECOND).await;
    for had_history in [true, false] {
        assert_eq!(
            locks.lock("job").forget_job_history().await.unwrap(),
            had_history
        );
    }
    assert!(!runs(job(&locks, Per::Day)).await);
    sleep(48 * HOUR).await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_history_names_the_limit_of_a_hold() {
    let limit = RenewalPolicy::default().hold_at_most(MINUTE);
    let locks = Locks::new(crate::store()).with_renewal(limit);
    let hang = async |_: &PeriodGuard| pending::<Result<(), LockError>>().await;
    job(&locks, Per::Day).with(hang).await.unwrap_err();
    sleep(SECOND).await;
    let failure = locks.lock("job").job_history().await.unwrap().last_failure;
    assert_eq!(
        failure.unwrap().outcome,
        JobOutcome::Failed(JobFailure::HeldTooLong)
    );
}

#[tokio::test(start_paused = true)]
async fn a_repeated_job_reads_all_six_notes_only_under_its_lock() {
    into_next(Per::Day, SECOND).await;
    let store = Scripted::honest();
    starts(job(&Locks::new(store.clone()), Per::Day), MINUTE, false).await;
    // Two of the reads are for the gap in the history, which only the first run looks for.
    assert_eq!(
        (store.calls_of(Op::Inspect).len(), store.calls().len()),
        (15, 25)
    );
}
