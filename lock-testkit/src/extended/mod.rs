//! Conformance cases that compare a store with the model, or that test its reads, listings,
//! versions and clock. Run them with [`backend_tests!`](crate::backend_tests). Each panics if the
//! store fails it.

mod model;
mod steps;

use std::assert_matches;
use std::process::Command;
use std::{env, fs};

use lock_core::{
    Attempt, BackendErrorKind, LockBackend as _, LockKey, Ownership, Renew, RenewRequest,
};

pub use self::model::random_requests_get_the_answers_of_the_model;
use crate::cases::child_processes::{ChildContext, ChildProcesses};
use crate::cases::steps::{HOLD, attempt, eventually, key, owner, release, take};
use crate::fixture::Fixture;
use crate::gap::Gap;
use crate::skip::{not_applicable, skip};

/// A read is never served from a cache or a replica.
pub async fn a_read_sees_the_last_write_of_another_client<F: Fixture>(fixture: F) {
    let (writer, reader) = (fixture.client().await, fixture.client().await);
    let key = key(&fixture, "k");
    let is_held = async || reader.inspect(&key).await.expect("a response").is_some();
    for me in [owner(), owner()] {
        take(&fixture, &writer, &key, &me, 10 * HOLD).await;
        assert!(is_held().await, "a stale read misses a grant");
        release(&writer, &key, &me).await;
        assert!(!is_held().await, "a stale read misses a release");
    }
}

/// A listing contains every held lock with its prefix, and no others. The case is skipped for a
/// store that does not list locks.
pub async fn a_list_has_the_held_locks_of_its_prefix<F: Fixture>(fixture: F) {
    let (client, me, base) = (fixture.client().await, owner(), key(&fixture, "k"));
    let keys = ["a1", "a2", "a3", "b"].map(|end| {
        LockKey::with_prefix(base.prefix(), format!("{}{end}", base.name())).expect("a valid key")
    });
    for key in &keys {
        take(&fixture, &client, key, &me, 10 * HOLD).await;
    }
    release(&client, &keys[2], &me).await;
    let operator = fixture
        .operator()
        .await
        .expect("the fixture has an operator");
    let listed = match operator.list(&format!("{}a", base.as_str()), 9).await {
        Err(error) if error.kind() == BackendErrorKind::Unsupported => {
            return not_applicable("the store does not list locks");
        }
        listed => listed.expect("a list"),
    };
    let mut listed: Vec<_> = listed.iter().map(|(key, _)| key.as_str()).collect();
    listed.sort_unstable();
    let held = [keys[0].as_str(), keys[1].as_str()];
    assert_eq!(
        listed, held,
        "the store must list the held locks of a prefix"
    );
}

/// [`list_jobs`](lock_core::ForceRelease::list_jobs) finds a job by any of its records, and stops
/// at its limit. It is skipped for a store without that method.
pub async fn a_list_of_jobs_has_each_job_of_its_prefix_once<F: Fixture>(fixture: F) {
    let (client, base) = (fixture.client().await, key(&fixture, "k"));
    let operator = fixture
        .operator()
        .await
        .expect("the fixture has an operator");
    let job = |end, name| {
        LockKey::with_prefix(&format!("{}{end}", base.as_str()), name).expect("a valid key")
    };
    let (prefix, jobs) = (
        format!("{}a", base.as_str()),
        ["1", "2", "3"].map(|it| job("a", it)),
    );
    let answer = operator.list_jobs(&prefix, 9).await;
    if answer.is_err_and(|error| error.kind() == BackendErrorKind::Unsupported) {
        return not_applicable("the store does not list jobs");
    }
    for (job, kind) in [
        (&jobs[0], "start"),
        (&jobs[0], "success"),
        (&jobs[0], "failure"),
        (&jobs[1], "failure"),
        (&jobs[2], "done1"),
        (&job("a", "only a claim"), "next"),
        (&job("b", "1"), "success"),
    ] {
        let record = job.__helper(kind).expect("a short key");
        take(&fixture, &client, &record, &owner(), 10 * HOLD).await;
    }
    take(&fixture, &client, &job("a", "no job"), &owner(), 10 * HOLD).await;
    let listed = operator.list_jobs(&prefix, 9).await.expect("a list");
    assert_eq!(listed, jobs, "the store must list the jobs of a prefix");
    let listed = operator.list_jobs(&prefix, 2).await.expect("a list");
    assert_eq!(listed.len(), 2, "the limit counts jobs, not their records");
}

/// An entry is deleted, and another client takes the lock. The first holder's renewal fails.
pub async fn a_deleted_entry_cannot_replace_the_next_one<F: Fixture>(fixture: F) {
    let (first, me, key) = (fixture.client().await, owner(), key(&fixture, "k"));
    take(&fixture, &first, &key, &me, 10 * HOLD).await;
    assert!(fixture.evict(&key).await, "{}", Gap::Evict.advice());
    take(&fixture, &fixture.client().await, &key, &owner(), 10 * HOLD).await;
    let answers = first
        .renew(&[RenewRequest::new(&key, &me, 10 * HOLD, Renew::AtLeast)])
        .await;
    assert_matches!(
        answers[..],
        [Ok(Ownership::Taken)],
        "a key must not have the same version twice, even after a deletion: {answers:?}"
    );
}

/// The store restarts, and another client takes the lock. The first holder's renewal fails.
///
/// The same writes follow each restart, so a counter that restarts gives both entries the same
/// version, whether the store keeps its data or not.
pub async fn a_holder_from_before_a_restart_cannot_replace_the_next_one<F: Fixture>(fixture: F) {
    let (unused, key) = (key(&fixture, "unused"), key(&fixture, "k"));
    let (mut client, mut holder) = (fixture.client().await, owner());
    take(&fixture, &client, &key, &holder, 10 * HOLD).await;
    let first_holder = holder.clone();
    for _ in 0..2 {
        assert!(fixture.restart().await, "{}", Gap::Restart.advice());
        let (next_client, next_holder) = (fixture.client().await, owner());
        // The store may come back with the newest entry, with an older one, or with none.
        for earlier in [&holder, &first_holder] {
            release(&next_client, &key, earlier).await;
        }
        take(&fixture, &next_client, &key, &next_holder, 10 * HOLD).await;
        // After a failed renewal, the client would no longer use the version that it remembers.
        let is_connected = async || client.inspect(&unused).await.is_ok();
        eventually("the client is connected again", is_connected).await;
        let renewal = RenewRequest::new(&key, &holder, 10 * HOLD, Renew::AtLeast);
        let answers = client.renew(&[renewal]).await;
        assert!(
            !matches!(answers[..], [Ok(Ownership::Held)]),
            "the old holder has replaced the entry of the next one: a key must not have the same \
             version twice, even after a restart"
        );
        (client, holder) = (next_client, next_holder);
    }
}

/// A process with a wall clock that is ten minutes ahead finds a held lock busy, and one that is
/// ten minutes behind keeps its lock. It needs `faketime`, and is skipped without it.
pub async fn a_client_with_a_wrong_clock_gets_no_held_lock<F: Fixture>(fixture: F) {
    const NAME: &str = "FENCELOCK_CASE_KEY";
    const ADVICE: &str =
        "entries must begin and expire by the store's clock, and not by the client's";
    let is_busy = async |key: &LockKey| {
        let answer = attempt(&fixture.client().await, key, &owner(), 8 * HOLD).await;
        matches!(answer, Attempt::Busy(_))
    };
    if let Some(child) = ChildContext::from_env() {
        let key = LockKey::with_prefix(fixture.prefix(), env::var(NAME).expect("a name"));
        let answer = is_busy(&key.expect("a key")).await.to_string();
        return fs::write(child.directory.join("busy"), answer).expect("a file can be written");
    }
    // The program fails if a killed process with the same pid has left its semaphore behind.
    let library = (0..3).find_map(|_| {
        let mut faketime = Command::new("faketime");
        let output = faketime
            .args(["-m", "now", "printenv", "LD_PRELOAD"])
            .output();
        output.ok().filter(|output| output.status.success())
    });
    let Some(library) = library else {
        return skip("faketime is not installed");
    };
    let library = String::from_utf8_lossy(&library.stdout);
    let is_busy_with_skew = async |key: &LockKey, skew| {
        let variables = [
            (NAME, key.name()),
            ("LD_PRELOAD", library.trim()),
            ("FAKETIME", skew),
            ("DONT_FAKE_MONOTONIC", "1"),
        ];
        let mut child = ChildProcesses::start_with(&fixture, 1, &variables);
        child.end().await;
        let answer = fs::read_to_string(child.directory().join("busy"));
        answer.expect("the other process has run the case") == "true"
    };
    let (ours, theirs) = (key(&fixture, "ours"), key(&fixture, "theirs"));
    take(&fixture, &fixture.client().await, &ours, &owner(), 8 * HOLD).await;
    // S3 rejects a skew of 15 minutes.
    assert!(is_busy_with_skew(&ours, "+10m").await, "{ADVICE}");
    assert!(
        !is_busy_with_skew(&theirs, "-10m").await,
        "a free lock is busy"
    );
    assert!(is_busy(&theirs).await, "{ADVICE}");
}
