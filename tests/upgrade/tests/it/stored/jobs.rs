//! The notes of jobs: their keys, their labels, and the names of periods.
//!
//! A note is an ordinary lock. The module of each store checks one note in that store's format.

use std::time::{Duration, UNIX_EPOCH};

use fencelock::{JobState, Locks, Per, Period};

use super::RELEASED;
use super::record::{Table, held};
use crate::TTL;

pub(super) const DONE_KEY: &str = "{job}:fencelock:done1";
pub(super) const DONE_OWNER: &str =
    "0123456789abcdef0123456789abcdef:done day 2027-01-01 2027-01-01T12:34:56Z web 1";

/// The period of 2027-01-01T12:34:56Z.
fn period(per: Per, zone: &str) -> Period {
    Period::at(per, UNIX_EPOCH + Duration::from_secs(1_798_806_896), zone).unwrap()
}

pub(super) fn day() -> Period {
    period(Per::Day, "UTC")
}

/// Asserts that the store's entry of [`DONE_OWNER`] keeps the job from running again.
pub(super) async fn assert_done(locks: &Locks) {
    let job = locks.lock("job").once_in(day());
    assert!(
        job.try_acquire().await.unwrap().is_none(),
        "the job runs again"
    );
}

fn label(table: &Table, key: &str) -> String {
    let record = table.get(key).expect(key);
    record["holders"][0]["owner"].as_str().expect(key)[33..].to_owned()
}

#[test]
fn periods_have_their_released_names() {
    for (per, zone, name) in [
        (Per::Minute, "CET-1", "minute 2027-01-01T12:34Z"),
        (Per::Hour, "IST-5:30", "hour 2027-01-01T12:30Z"),
        (Per::Day, "NZDT-13", "day 2027-01-02"),
        (Per::Week, "UTC", "week 2026-W53"),
        (Per::Month, "UTC", "month 2027-01"),
    ] {
        assert_eq!(period(per, zone).to_string(), name);
    }
}

/// A zone in which it is 18:19, so that a period in UTC would have other bounds.
const NEPAL: &str = "NPT-5:45";

/// The name of a period of minutes is its start in UTC. That of a period of hours is local time.
const MINUTES_AND_HOURS: [(Per, &str); 16] = [
    (Per::Minutes2, "2m 2027-01-01T12:33Z"),
    (Per::Minutes3, "3m 2027-01-01T12:33Z"),
    (Per::Minutes4, "4m 2027-01-01T12:31Z"),
    (Per::Minutes5, "5m 2027-01-01T12:30Z"),
    (Per::Minutes6, "6m 2027-01-01T12:33Z"),
    (Per::Minutes10, "10m 2027-01-01T12:25Z"),
    (Per::Minutes12, "12m 2027-01-01T12:27Z"),
    (Per::Minutes15, "15m 2027-01-01T12:30Z"),
    (Per::Minutes20, "20m 2027-01-01T12:15Z"),
    (Per::Minutes30, "30m 2027-01-01T12:15Z"),
    (Per::Hours2, "2h 2027-01-01T18:00"),
    (Per::Hours3, "3h 2027-01-01T18:00"),
    (Per::Hours4, "4h 2027-01-01T16:00"),
    (Per::Hours6, "6h 2027-01-01T18:00"),
    (Per::Hours8, "8h 2027-01-01T16:00"),
    (Per::Hours12, "12h 2027-01-01T12:00"),
];

#[tokio::test(start_paused = true)]
async fn both_versions_note_periods_of_minutes_and_hours_in_the_same_way() {
    for (per, name) in MINUTES_AND_HOURS {
        assert_eq!(name.split(' ').next().unwrap().parse::<Per>().unwrap(), per);
        let job = |table: &Table| table.locks().lock("job").once_in(period(per, NEPAL));

        let table = Table::default();
        table.put(held(DONE_KEY, &DONE_OWNER.replace("day 2027-01-01", name)));
        let again = job(&table).try_acquire().await.unwrap();
        assert!(again.is_none(), "the job of {name} runs again");

        let table = Table::default();
        let guard = job(&table).acquire().await.unwrap().unwrap();
        guard.done().await.unwrap();
        let note = label(&table, DONE_KEY);
        assert!(
            note.starts_with(&format!("done {name} 2027-01-01T")),
            "{note}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn each_released_note_is_understood() {
    let used_up = "done1 done2 done3 done4 done5 done6";
    for (kinds, word, state) in [
        (used_up, "done", JobState::Done),
        (used_up, "started", JobState::Started),
        ("failed1 failed2", "failed", JobState::Failed),
        ("running", "running", JobState::Running),
    ] {
        for kind in kinds.split(' ') {
            let (table, key) = (Table::default(), format!("{{job}}:fencelock:{kind}"));
            table.put(held(&key, &DONE_OWNER.replace("done", word)));
            if kinds == used_up {
                assert_done(&table.locks()).await;
            }
            table.put(held("job", RELEASED));
            let runs = table.locks().lock("job").job_runs().await.unwrap();
            let run = runs.first().expect(kind);
            assert!(run.is_of(&day()));
            assert_eq!((run.state, run.label.as_deref()), (state, Some("web 1")));
            assert_eq!(run.since, "2027-01-01T12:34:56Z");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn todays_job_writes_the_released_notes() {
    for (prefix, name, helpers) in [
        ("", "job", "{job}:fencelock:"),
        ("app:", "job", "app:{app:job}:fencelock:"),
        ("app:", "{a}job", "app:{a}job:fencelock:tag:"),
    ] {
        let table = Table::default();
        let assert_note = |kind: &str, beginning: &str| {
            let label = label(&table, &format!("{helpers}{kind}"));
            // The library's clock also counts real time, so the minutes and seconds can differ.
            let rest = label.strip_prefix(&format!("{beginning} 2027-01-01T12:"));
            assert_eq!(rest.map(|rest| &rest[5..]), Some("Z web 1"), "{label}");
        };
        let lock = table
            .locks()
            .with_prefix(prefix)
            .lock(name)
            .with_label("web 1");
        let daily = lock.clone().once_in(day());
        let guard = daily.acquire().await.unwrap().unwrap();
        assert_note("running", "running day 2027-01-01");
        guard.failed().await;
        assert_note("failed1", "failed day 2027-01-01");
        let guard = daily.acquire().await.unwrap().unwrap();
        guard.done().await.unwrap();
        assert_note("done1", "done day 2027-01-01");
        let monthly = lock.once_in(period(Per::Month, "UTC")).any_result();
        let _guard = monthly.acquire().await.unwrap();
        assert_note("done2", "started month 2027-01");
    }
}

#[tokio::test(start_paused = true)]
async fn both_versions_note_a_kept_lock_in_the_same_way() {
    let table = Table::default();
    table.put(held("old", RELEASED));
    table.put(held(
        "{old}:fencelock:kept",
        &RELEASED.replace(':', ":kept "),
    ));
    assert!(
        fencelock::__cli::is_only_kept(&table.locks().lock("old"))
            .await
            .unwrap()
    );

    let lock = table.locks().lock("new").with_label("web 1");
    lock.acquire().await.unwrap().keep_for(TTL).await.unwrap();
    fencelock::__cli::note_as_kept(&lock).await.unwrap();
    assert_eq!(label(&table, "{new}:fencelock:kept"), "kept web 1");
}
