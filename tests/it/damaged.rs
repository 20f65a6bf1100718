//! Damaged text from other processes: tickets, periods, and the notes and histories of jobs.

use std::time::{Duration, UNIX_EPOCH};

use fencelock::{
    AcquireRequest, DistributedLock, LockBackend as _, LockError, LockKey, Locks, MemoryBackend,
    Owner, Per, Period, Ticket,
};
use lock_testkit::seeded_mutations;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// 2027-01-01T12:34:56Z.
const NOW: Duration = Duration::from_secs(1_798_806_896);

/// Running a job takes far longer than reading its state, so only one in so many jobs runs.
const JOBS_PER_RUN: usize = 20;

#[tokio::test(start_paused = true)]
async fn a_damaged_ticket_is_rejected_or_resumes_only_its_own_lock() {
    let locks = Locks::new(MemoryBackend::new()).with_prefix("é:");
    let guard = locks.lock("a b").with_label("web 1").acquire().await;
    let ticket = guard.unwrap().into_ticket().await.unwrap();
    let valid = ticket.expose();
    let owner = valid.split(' ').nth(4).unwrap();
    for text in seeded_mutations(&valid) {
        match text.parse::<Ticket>() {
            Err(error) => assert!(!format!("{error:?}").contains(&owner[..8]), "{text:?}"),
            Ok(damaged) => {
                assert_eq!(damaged.expose().parse::<Ticket>().unwrap(), damaged);
                // Trailing whitespace is no damage: `resume` ignores it.
                let key = damaged.key().as_str().trim_end();
                if key != ticket.key().as_str() || !text.contains(owner) {
                    assert!(locks.resume(&damaged).await.is_err(), "{text:?}");
                }
            }
        }
    }
    assert!(locks.resume(&ticket).await.unwrap().is_held());
}

#[test]
fn a_damaged_period_is_rejected_or_keeps_its_meaning_in_a_note() {
    for text in ["15min", "12h", "1w"]
        .into_iter()
        .flat_map(seeded_mutations)
    {
        if let Ok(per) = text.parse::<Per>() {
            assert_eq!(per.to_string().parse::<Per>().unwrap(), per, "{text:?}");
        }
    }
}

#[test]
fn a_damaged_time_zone_is_rejected_or_gives_the_present_period() {
    let pers = [Per::Minutes15, Per::Hours6, Per::Day, Per::Week, Per::Month];
    let zones = seeded_mutations("CET-1CEST-2:30,M3.5.0,J1/13");
    for (zone, per) in zones.zip(pers.into_iter().cycle()) {
        if let Ok(period) = Period::now_in(per, &zone) {
            assert!(period.remaining() <= 33 * DAY, "{zone:?}: {period}");
            // The words of a note are separated by spaces.
            assert!(!period.name().contains(' '), "{zone:?}: {period}");
        }
    }
}

/// The owner of a record in the history has the ID with which its label begins. A note has any ID.
fn owner_with(label: &str) -> Owner {
    let is_hex = |word: &&str| word.chars().all(|c| c.is_ascii_hexdigit());
    let id = label.split(' ').next().filter(is_hex).unwrap_or_default();
    Owner::from_exposed(format!("{id:0>32}:{label}"))
}

/// A job whose helper keys have entries with these labels.
async fn job_with(entries: &[(&str, &str)]) -> DistributedLock {
    let store = MemoryBackend::new();
    for (kind, label) in entries {
        let key = LockKey::new("job").unwrap().__helper(kind).unwrap();
        let owner = owner_with(label);
        let request = AcquireRequest::new(&key, &owner, DAY);
        store.try_acquire(request).await.unwrap();
    }
    Locks::new(store).lock("job")
}

fn today() -> Period {
    Period::at(Per::Day, UNIX_EPOCH + NOW, "UTC").unwrap()
}

async fn runs(job: &DistributedLock) -> bool {
    let once = job.clone().once_in(today());
    let ran = once.with(async |_| Ok::<_, LockError>(())).await;
    ran.unwrap().is_some()
}

#[tokio::test(start_paused = true)]
async fn a_damaged_note_is_ignored_unless_it_still_names_its_period() {
    let notes = seeded_mutations("done day 2027-01-01 2027-01-01T12:34:56Z web 1");
    for (index, note) in notes.enumerate() {
        let job = job_with(&[("done1", &note)]).await;
        let history = job.job_history().await.expect(&note);
        let is_label = owner_with(&note).label().is_some();
        let is_done = is_label && note.starts_with("done day 2027-01-01 ");
        let success = history.last_success.as_ref();
        assert!(
            is_done || success.is_none_or(|it| it.period != today().to_string()),
            "{note:?}"
        );
        if index % JOBS_PER_RUN == 0 {
            assert_eq!(runs(&job).await, !is_done, "{note:?}");
            assert!(!runs(&job).await, "{note:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_history_can_be_read_and_does_not_keep_its_job_from_running() {
    let records = seeded_mutations("3fa85f6457170 exit:3 1798720496000 1200 day 2026-12-31 web 1");
    for (index, failure) in records.enumerate() {
        let success = failure.replace("exit:3", "done");
        let start = failure.replace("exit:3", "running").replace("3fa", "4fa");
        let entries = [
            ("failure", &*failure),
            ("success", &success),
            ("start", &start),
        ];
        let job = job_with(&entries).await;
        let history = job.job_history().await.expect(&failure);
        let is_known = history.last_success.is_some() || history.last_failure.is_some();
        assert!(!is_known || history.latest().is_some(), "{failure:?}");
        if index % JOBS_PER_RUN == 0 {
            assert!(runs(&job).await && !runs(&job).await, "{failure:?}");
            assert!(
                job.job_history().await.unwrap().last_success.is_some(),
                "{failure:?}"
            );
            job.forget_job_history().await.expect(&failure);
        }
    }
}
