//! The history of a job, which version 0.1.3 added: three records under helper keys.
//!
//! A record is an ordinary lock with the label `ID OUTCOME TIME DURATION PER NAME LABEL`. Its owner
//! follows from the label, so that each version can replace the records of the other.

use std::time::{Duration, UNIX_EPOCH};

use fencelock::{JobFailure, JobOutcome};
use tokio::time::sleep;

use super::RELEASED;
use super::jobs::day;
use super::record::{Table, held};
use crate::TTL;

/// Twelve digits for the run, and one for the attempt to write the record.
const ID: &str = "3fa85f6457170";

const FAILURES: [(&str, JobFailure); 7] = [
    ("error", JobFailure::Error),
    ("exit:3", JobFailure::ExitCode(3)),
    ("signal:9", JobFailure::Signal(9)),
    ("lost", JobFailure::Lost),
    ("panic", JobFailure::Panic),
    ("cancelled", JobFailure::Cancelled),
    ("none", JobFailure::NoResult),
];

/// Only a result has a duration.
fn has_duration(word: &str) -> bool {
    !matches!(word, "running" | "skipped")
}

/// Stores a record as the released version writes it.
fn put(table: &Table, key: &str, word: &str) {
    let duration = if has_duration(word) { "1200" } else { "-" };
    let label = format!("{ID} {word} 1700000000000 {duration} day 2023-11-14 web 1");
    table.put(held(key, &format!("0000000000000000000{ID}:{label}")));
}

/// Asserts that today's job has written a record that the released version can read and replace.
/// Returns the ID of its run.
async fn assert_record(table: &Table, key: &str, word: &str) -> String {
    // A job writes its records in the background.
    sleep(Duration::from_secs(1)).await;
    let record = table.get(key).expect(key);
    let owner = record["holders"][0]["owner"].as_str().expect(key);
    let (head, label) = owner.split_once(':').expect(owner);
    let words: Vec<_> = label.splitn(5, ' ').collect();
    assert_eq!(head, format!("{:0>32}", words[0]));
    assert!(
        words[0].len() > 12 && u64::from_str_radix(words[0], 16).is_ok(),
        "{label}"
    );
    assert_eq!((words[1], words[4]), (word, "day 2027-01-01 web 2"));
    let time = Duration::from_millis(words[2].parse().expect(label));
    let start = Duration::from_secs(env!("FENCELOCK_PAUSED_DATE").parse().unwrap());
    assert!(time.abs_diff(start) < TTL, "{label}");
    assert_eq!(
        words[3].parse::<u64>().is_ok(),
        has_duration(word),
        "{label}"
    );
    words[0][..12].to_owned()
}

#[tokio::test(start_paused = true)]
async fn each_released_record_is_understood() {
    let failures = FAILURES.map(|(word, cause)| ("failure", word, JobOutcome::Failed(cause)));
    let others = [
        ("success", "done", JobOutcome::Done),
        ("start", "running", JobOutcome::Running),
        ("start", "skipped", JobOutcome::Skipped),
    ];
    for (kind, word, outcome) in failures.into_iter().chain(others) {
        let table = Table::default();
        put(&table, &format!("{{job}}:fencelock:{kind}"), word);
        table.put(held("job", &RELEASED.replace("released-1", "web 1")));
        let history = table.locks().lock("job").job_history().await.unwrap();
        let event = history.latest().expect(word);
        assert_eq!((event.outcome, &*event.period), (outcome, "day 2023-11-14"));
        assert_eq!(event.time, UNIX_EPOCH + Duration::from_secs(1_700_000_000));
        let duration = has_duration(word).then_some(Duration::from_millis(1200));
        assert_eq!(
            (event.duration, event.label.as_deref()),
            (duration, Some("web 1"))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn todays_job_replaces_the_released_records() {
    for (prefix, name, helpers) in [
        ("", "job", "{job}:fencelock:"),
        ("app:", "job", "app:{app:job}:fencelock:"),
        ("app:", "{a}job", "app:{a}job:fencelock:tag:"),
    ] {
        let table = Table::default();
        let [start, success, failure] =
            ["start", "success", "failure"].map(|kind| format!("{helpers}{kind}"));
        put(&table, &start, "running");
        put(&table, &success, "done");
        put(&table, &failure, "error");
        let lock = table.locks().with_prefix(prefix).lock(name);
        let job = lock.with_label("web 2").once_in(day());

        let guard = job.acquire().await.unwrap().unwrap();
        let run = assert_record(&table, &start, "running").await;
        guard.failed().await;
        assert_eq!(assert_record(&table, &failure, "error").await, run);

        let guard = job.acquire().await.unwrap().unwrap();
        let next_run = assert_record(&table, &start, "running").await;
        assert_ne!(next_run, run);
        guard.done().await.unwrap();
        assert_eq!(assert_record(&table, &success, "done").await, next_run);
    }
}

#[tokio::test(start_paused = true)]
async fn todays_job_writes_the_released_names_of_outcomes() {
    let job = |table: &Table| table.locks().lock("job").with_label("web 2").once_in(day());
    for (word, cause) in FAILURES {
        let table = Table::default();
        let guard = job(&table).acquire().await.unwrap().unwrap();
        guard.failed_with(cause).await;
        assert_record(&table, "{job}:fencelock:failure", word).await;
    }
    let table = Table::default();
    table.put(held("job", RELEASED));
    assert!(job(&table).try_acquire().await.unwrap_err().is_busy());
    assert_record(&table, "{job}:fencelock:start", "skipped").await;
}

/// Version 0.1.4 marks it by the digits `01` before the attempt, so that 0.1.3 reads a loss.
#[tokio::test(start_paused = true)]
async fn a_run_that_was_held_too_long_is_understood() {
    let (table, id) = (Table::default(), "3fa85f645717010");
    let owner = format!("{id:0>32}:{id} lost 1700000000000 1200 day 2023-11-14");
    table.put(held("{job}:fencelock:failure", &owner));
    let history = table.locks().lock("job").job_history().await.unwrap();
    assert_eq!(
        history.latest().unwrap().outcome,
        JobOutcome::Failed(JobFailure::HeldTooLong)
    );
}
