//! The cases for each deployment. Each gets the URL of a store without locks.

use std::fs;

use lock_testkit::eventually_blocking;
use lock_testkit::server::Directory;

use super::programs::{BOTH_ORDERS, Process, Version};

pub(super) fn a_holder_excludes_the_other_version_and_tokens_grow(url: &str) {
    let mut last_token = 0;
    for (one, other) in BOTH_ORDERS.repeat(2) {
        let holder = one.hold(url, "--key k --label web");
        let token = holder.token();
        assert!(token > last_token, "{one:?}: {token} after {last_token}");
        last_token = token;

        other.assert_busy(url, "--key k");
        other.assert_busy(url, "--key k --shared");
        let status = other.json(url, "status --key k");
        assert_eq!(status["label"], "web", "{other:?}: {status}");
        // Tokens follow the clock, so they would grow even if each version had its own counter.
        let stored_token = status["fencing_token"].as_u64();
        assert!(stored_token >= Some(token), "{other:?}: {status}");
        holder.finish();
    }
}

pub(super) fn a_semaphore_counts_the_holders_of_both_versions(url: &str) {
    let options = "--key k --permits 2";
    for (one, other) in BOTH_ORDERS {
        let first = one.hold(url, options);
        let token = first.token();
        let second = other.hold(url, options);
        assert_eq!(second.token(), token);
        one.assert_busy(url, options);
        other.assert_busy(url, options);

        first.finish();
        one.assert_busy(url, "--key k");
        let third = other.hold(url, options);
        assert_eq!(third.token(), token);
        second.finish();
        third.finish();
    }
}

pub(super) fn a_finished_job_stays_done(url: &str) {
    for (one, other) in BOTH_ORDERS {
        let key = format!("--key job-of-{one:?}");
        let run = |version: Version| {
            let options = format!("{key} --once-per month --done-code 0");
            let mut command = version.run(url, &options, "echo $FENCELOCK_PERIOD");
            let output = command.output().unwrap();
            assert!(output.status.success(), "{version:?}: {output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        let period = run(one);
        assert_ne!(period, "", "{one:?} did not run the job");
        let history = other.json(url, &format!("jobs {key}"));
        assert_eq!(history["last_success"]["state"], "done", "{history}");
        // The job may run again if a new month has just begun.
        assert_ne!(run(other), period, "{other:?} ran the job again");
    }
}

/// While one process holds the lock, three wait. The turns are short, so waiters park their
/// attempts where the store allows that. Each process fails if a token does not grow.
pub(super) fn four_processes_count_together(url: &str) {
    const INCREMENTS: u64 = 100;
    // The file has the count and the last token, each as eight bytes in little-endian order.
    let directory = Directory::new();
    let file = directory.path().join("count");
    fs::write(&file, [0; 16]).unwrap();

    // The lock stays held until all counters wait, so that none finishes before another starts.
    let key = "--prefix count: --key lock";
    let holder = Version::Release.hold(url, key);
    holder.token();
    let versions = [Version::Release, Version::Today].repeat(2);
    let start = |version: Version| {
        let arguments = format!("--worker count --increments {INCREMENTS}");
        let mut command = version.program("counter", url, &arguments);
        command.env("TMPDIR", directory.path());
        Process::start(command)
    };
    let counters: Vec<_> = versions.into_iter().map(start).collect();
    eventually_blocking("both versions wait in one queue", || {
        let status = Version::Today.json(url, &format!("status {key} --all"));
        status["waiter_count"] == counters.len()
    });
    holder.finish();

    let read_count = || {
        let bytes = fs::read(&file).unwrap();
        u64::from_le_bytes(*bytes.first_chunk().unwrap())
    };
    let expected = INCREMENTS * u64::try_from(counters.len()).unwrap();
    for mut counter in counters {
        // The time limit applies to each step, and not to the whole run.
        while !counter.has_exited() {
            let count = read_count();
            eventually_blocking("the count grows", || {
                counter.has_exited() || read_count() > count
            });
        }
        counter.finish();
    }
    assert_eq!(read_count(), expected);
}

pub(super) fn a_release_wakes_a_waiter_of_the_other_version(url: &str) {
    for mode in ["exclusive", "semaphore", "unqueued"] {
        for (one, other) in BOTH_ORDERS {
            let holder = one.hold(url, "--key k");
            let token = holder.token();
            let waiter = other.wait(url, mode);
            holder.finish();
            assert!(waiter.token() > token, "{other:?}, {mode}");
            waiter.finish();
        }
    }
}

pub(super) fn waiters_of_both_versions_are_served_in_fifo_order(url: &str) {
    for (one, other) in BOTH_ORDERS {
        let mut holder = one.hold(url, "--key k");
        let mut last_token = holder.token();
        for waiter in [other, one, other].map(|version| version.wait(url, "exclusive")) {
            holder.finish();
            let token = waiter.token();
            assert!(token > last_token);
            last_token = token;
            holder = waiter;
        }
        holder.finish();
    }
}
