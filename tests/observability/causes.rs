//! Background work reports the whole cause of a failure, without keys and owners.

use fencelock::backend::BackendErrorCause;
use fencelock::{BackendError, Locks, MemoryBackend, Per};
use lock_testkit::{Effect, Op, Scripted};
use tokio::time::sleep;

use crate::TTL;
use crate::jobs::{log_of, whole_log_of};

const MISSING_TABLE: &str = "relation \"fencelock\" does not exist: run `fencelock init`";

pub(crate) fn missing_table() -> BackendError {
    BackendError::permanent("relation \"fencelock\" does not exist")
        .with_cause(BackendErrorCause::MissingTable)
        .with_advice("run `fencelock init`")
}

/// The log of a job and a candidate with this key, whose store fails with `error`.
async fn log_of_failure(key: &str, names_key: bool, error: BackendError) -> String {
    let text = whole_log_of(async || {
        let store = MemoryBackend::new();
        store.fail_until_healed(error);
        let locks = Locks::new(store).with_key_in_logs(names_key);
        let job = locks.lock(key).once_per(Per::Hour);
        job.spawn(async |_| anyhow::Ok(()));
        let _candidate = locks.election(key).spawn();
        // Both wait two minutes for a missing table, and the job first waits behind the candidate.
        sleep(std::time::Duration::from_secs(300)).await;
    })
    .await;
    // The subscriber escapes the quotes in a field.
    text.replace("\\\"", "\"").replace("\\\\", "\\")
}

#[tokio::test(start_paused = true)]
async fn a_job_and_a_candidate_log_the_whole_cause_and_its_advice() {
    let text = log_of_failure("secret", false, missing_table()).await;
    for event in ["a job cannot run", "a candidate gives up"] {
        let line = text.lines().find(|line| line.contains(event));
        assert!(line.unwrap().contains(MISSING_TABLE), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_in_an_error_is_hidden_unless_it_is_allowed_and_an_owner_always() {
    const OWNER: &str = "3fa85f6457174562b3fc2c963f66afa6";
    for key in ["secret", "user:secret", "a\"secret", "it's \"secret\""] {
        let message = format!("no access to {key:?}, '{key}' or {{{key}}}:fence for {OWNER}");
        let error = BackendError::permanent(message).with_advice("grant it");
        let hidden = log_of_failure(key, false, error.clone()).await;
        let expected = "no access to \"<key>\", '<key>' or {<key>}:fence for <id>: grant it";
        assert_eq!(hidden.matches(expected).count(), 2, "{hidden}");
        assert!(!hidden.contains("secret"), "{hidden}");
        let shown = log_of_failure(key, true, error).await;
        let expected = format!("'{key}' or {{{key}}}:fence for <id>: grant it");
        assert_eq!(shown.matches(&expected).count(), 2, "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_and_a_failed_release_name_the_error_of_the_store() {
    let text = log_of(async || {
        let store = Scripted::honest();
        let guard = Locks::new(store.clone()).lock("secret").acquire().await;
        let guard = guard.unwrap();
        // A batch of renewals can fail with the key of any of its locks.
        let denied = BackendError::permanent("no access to 'other secret'").with_advice("grant it");
        store.on(Op::Renew).always(Effect::FailBefore(denied));
        let down = BackendError::transient("connection refused");
        store.on(Op::Release).always(Effect::FailBefore(down));
        guard.lost().await;
        drop(guard);
        sleep(4 * TTL).await;
    })
    .await;
    for (event, cause) in [
        ("a lock was lost", "no access to '<hidden>': grant it"),
        ("releases fail", "connection refused"),
    ] {
        let line = text.lines().find(|line| line.contains(event));
        assert!(line.is_some_and(|line| line.contains(cause)), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_logs_each_new_cause_and_does_not_repeat_it() {
    let text = log_of(async || {
        let client = MemoryBackend::new();
        let locks = Locks::new(client.clone());
        locks.lock("other").run(async |_| ()).await.unwrap();
        let refused = || BackendError::transient("connection refused");
        let login = BackendError::permanent("wrong password");
        let login = login.with_cause(BackendErrorCause::Credentials);
        client.fail_until_healed(refused());
        let _candidate = locks.election("secret").spawn();
        for (error, time) in [
            (refused(), TTL / 3),
            (login, TTL / 3),
            (BackendError::transient("read-only for 1 s"), 5 * TTL),
            (BackendError::transient("read-only for 2 s"), 5 * TTL),
        ] {
            client.fail_until_healed(error);
            sleep(time).await;
        }
    })
    .await;
    let reasons = text.lines().filter_map(|line| line.split_once("reason="));
    assert_eq!(
        reasons.map(|(_, reason)| reason).collect::<Vec<_>>(),
        ["connection refused", "wrong password", "read-only for 1 s"].map(|it| format!("{it:?}"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_run_logs_a_permanent_failure_as_an_error_and_as_the_cause_of_its_gap() {
    let text = log_of(async || {
        let store = MemoryBackend::new();
        let job = Locks::new(store.clone()).lock("secret").once_per(Per::Hour);
        let job = job.spawn(async |_| anyhow::Ok(()));
        sleep(TTL).await;
        store.fail_until_healed(BackendError::permanent("wrong password"));
        sleep(400 * TTL).await;
        assert!(!job.has_ended());
    })
    .await;
    for event in [
        "ERROR fencelock: a job could not start",
        "gives up a period",
    ] {
        let line = text.lines().find(|line| line.contains(event));
        assert!(line.is_some_and(|line| line.contains("wrong password")));
    }
}
