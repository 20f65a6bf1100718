//! The counted starts of a job: a shared lock under a helper key, with a holder for each start.
//! Its label is `started PER NAME TIME LIMIT LABEL`.

use std::assert_matches;
use std::time::Duration;

use fencelock::{JobFailure, LockError};
use serde_json::{Value, json};

use super::jobs::day;
use super::record::{Table, held};

const KEY: &str = "{job}:fencelock:starts";

/// The limit of a holder of a shared lock.
const SHARED: u32 = u32::MAX;

fn entry(number: u32, period: &str) -> Value {
    let owner = format!("{number:032}:started {period} 2027-01-01T12:34:56Z 3 web 1");
    let mut entry = held(KEY, &owner)["holders"][0].take();
    entry["at_most"] = SHARED.into();
    entry
}

#[tokio::test(start_paused = true)]
async fn a_stored_start_counts_only_for_its_own_period() {
    let (table, mut record) = (Table::default(), held(KEY, ""));
    record["holders"] = json!([
        entry(1, "day 2027-01-01"),
        entry(2, "day 2026-12-31"),
        entry(3, "day 2027-01-01"),
    ]);
    table.put(record);
    let lock = table.locks().lock("job");
    let history = lock.job_history().await.unwrap();
    let starts = history.starts.as_ref().unwrap();
    assert_eq!((starts.count, starts.limit), (2, 3));
    assert_eq!(history.latest().unwrap().label.as_deref(), Some("web 1"));

    let job = lock.once_in(day()).with_max_starts(3);
    job.acquire().await.unwrap().unwrap().failed().await;
    let error = job.acquire().await.unwrap_err();
    assert_matches!(error, LockError::TooManyStarts { .. });
}

#[tokio::test(start_paused = true)]
async fn each_start_is_a_holder_of_the_shared_helper_lock() {
    for (prefix, name, key) in [
        ("", "job", KEY),
        ("app:", "job", "app:{app:job}:fencelock:starts"),
        ("app:", "{a}job", "app:{a}job:fencelock:tag:starts"),
    ] {
        let table = Table::default();
        let lock = table.locks().with_prefix(prefix).lock(name);
        let job = lock.with_label("web 1").once_in(day()).with_max_starts(3);
        for index in 0..2 {
            job.acquire().await.unwrap().unwrap().failed().await;
            let entry = &table.get(key).expect(key)["holders"][index];
            let label = &entry["owner"].as_str().unwrap()[33..];
            // The library's clock also counts real time, so the minutes and seconds can differ.
            let rest = label.strip_prefix("started day 2027-01-01 2027-01-01T12:");
            assert_eq!(rest.map(|rest| &rest[5..]), Some("Z 3 web 1"), "{label}");
            assert_eq!(entry["at_most"], SHARED);
        }
    }
}

/// Version 0.1.4 ignores a record or a note with a word that it does not know.
#[tokio::test(start_paused = true)]
async fn a_job_at_its_limit_leaves_the_history_as_released_versions_read_it() {
    let table = Table::default();
    let job = table.locks().lock("job").once_in(day()).with_max_starts(1);
    let guard = job.acquire().await.unwrap().unwrap();
    guard.failed_with(JobFailure::ExitCode(3)).await;
    let stored = async || {
        // A job writes its records in the background.
        tokio::time::sleep(Duration::from_secs(1)).await;
        ["start", "success", "failure", "failed1", "done1"].map(|kind| {
            let record = table.get(&format!("{{job}}:fencelock:{kind}"))?;
            Some(record["holders"][0]["owner"].as_str()?[33..].to_owned())
        })
    };
    let before = stored().await;
    let words = before
        .iter()
        .map(|label| label.as_deref()?.split(' ').nth(1));
    let expected = [Some("running"), None, Some("exit:3"), Some("day"), None];
    assert_eq!(Vec::from_iter(words), expected);
    job.acquire().await.unwrap_err();
    assert_eq!(stored().await, before);
}
