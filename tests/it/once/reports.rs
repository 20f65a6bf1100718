//! What a program without a tracing subscriber prints about its background work.

use std::process::Command;

use super::repeat::{MINUTE, into_next, job};
use super::*;

const IS_CHILD: &str = "FENCELOCK_TEST_CHILD";

/// Runs the test `name` in a child process, and returns the library's lines on standard error.
/// Returns `None` in that child.
fn stderr_of(name: &str) -> Option<Vec<String>> {
    if std::env::var_os(IS_CHILD).is_some() {
        return None;
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "--nocapture", &format!("once::reports::{name}")])
        .env(IS_CHILD, "1")
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{text}");
    let lines = text.lines().filter_map(|it| it.strip_prefix("fencelock: "));
    Some(lines.map(str::to_owned).collect())
}

#[tokio::test(start_paused = true)]
async fn work_that_ends_for_good_prints_its_cause() {
    if let Some(lines) = stderr_of("work_that_ends_for_good_prints_its_cause") {
        let [zone, latest, candidate] = &lines[..] else {
            panic!("{lines:?}");
        };
        assert!(zone.starts_with("error: a job cannot run (job \"report\"): invalid time zone"));
        assert!(zone.contains("Europe/Berln"), "{zone}");
        assert!(latest.contains("invalid latest start"), "{latest}");
        assert_eq!(candidate, "error: a candidate gives up: wrong password");
        return;
    }
    let store = crate::store();
    let locks = Locks::new(store.clone());
    let daily = job(&locks, Per::Day).with_name("report");
    for invalid in [
        daily.clone().with_time_zone("Europe/Berln"),
        daily.with_offset(2 * HOUR).with_latest_start(HOUR),
    ] {
        invalid.spawn(async |_| anyhow::Ok(()));
    }
    store.fail_until_healed(BackendError::permanent("wrong password"));
    let _candidate = locks.election("secret").spawn();
    sleep(MINUTE).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_run_is_printed_once_a_minute_without_its_error() {
    if let Some(lines) = stderr_of("a_failed_run_is_printed_once_a_minute_without_its_error") {
        // The runs start after 0, 10, 30 and 70 s.
        assert_eq!(lines.len(), 2, "{lines:?}");
        for line in lines {
            assert!(line.starts_with("warning: a job has failed (job \"report\", hour 20"));
            assert!(line.contains("): its body returned an error; "), "{line}");
            assert!(
                !line.contains("secret") && !line.contains("with_name"),
                "{line}"
            );
        }
        return;
    }
    into_next(Per::Hour, SECOND).await;
    let hourly = job(&Locks::new(crate::store()), Per::Hour).with_name("report");
    hourly.spawn(async |_| Err::<(), _>("password=secret"));
    sleep(2 * MINUTE).await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_failures_is_cut_off() {
    if let Some(lines) = stderr_of("a_flood_of_failures_is_cut_off") {
        assert_eq!(lines.len(), 101);
        assert!(lines[100].contains("too many failures"), "{lines:?}");
        return;
    }
    let invalid = job(&Locks::new(crate::store()), Per::Hour).with_offset(HOUR);
    for number in 0..500 {
        let job = invalid.clone().with_name(number.to_string());
        job.spawn(async |_| anyhow::Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_long_outage_is_printed_with_its_cause_and_its_end() {
    if let Some(lines) = stderr_of("only_a_long_outage_is_printed_with_its_cause_and_its_end") {
        let fails = "warning: the store keeps failing; retrying: long";
        return assert_eq!(lines, [fails, "warning: the store works again"]);
    }
    for (cause, outage) in [("short", 20 * SECOND), ("long", 10 * MINUTE)] {
        let store = crate::store();
        store.fail_until_healed(BackendError::transient(cause));
        let _candidate = Locks::new(store.clone()).election("secret").spawn();
        sleep(outage).await;
        store.heal();
        sleep(MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_follows_the_stop_signal_prints_nothing() {
    if let Some(lines) = stderr_of("a_run_that_follows_the_stop_signal_prints_nothing") {
        return assert!(lines.is_empty(), "{lines:?}");
    }
    let hourly = job(&Locks::new(crate::store()), Per::Hour);
    let handle = hourly.spawn(async |guard| Err::<(), _>(guard.stopped().await));
    sleep(SECOND).await;
    handle.stop();
    handle.ended().await.unwrap();
}

#[cfg(feature = "tracing")]
#[tokio::test(start_paused = true)]
async fn nothing_is_printed_if_there_is_a_subscriber() {
    if let Some(lines) = stderr_of("nothing_is_printed_if_there_is_a_subscriber") {
        return assert!(lines.is_empty(), "{lines:?}");
    }
    let _tracing = tracing::subscriber::set_default(tracing_subscriber::registry());
    let invalid = job(&Locks::new(crate::store()), Per::Hour).with_offset(HOUR);
    assert!(invalid.spawn(async |_| anyhow::Ok(())).has_ended());
}

#[tokio::test(start_paused = true)]
async fn a_failure_says_how_to_see_its_job_and_its_error() {
    if let Some(lines) = stderr_of("a_failure_says_how_to_see_its_job_and_its_error") {
        let line = &lines[0];
        assert!(
            line.contains("`with_name`") && line.contains("feature `tracing`"),
            "{line}"
        );
        return assert!(!line.contains("secret"), "{line}");
    }
    let hourly = Locks::new(crate::store())
        .lock("secret")
        .once_per(Per::Hour);
    hourly.spawn(async |_| Err::<(), _>("secret"));
    sleep(SECOND).await;
}
