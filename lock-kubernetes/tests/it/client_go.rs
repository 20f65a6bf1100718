//! kube-scheduler is a candidate of client-go for the same Lease.

use lock_core::{LockError, RenewalPolicy};
use lock_testkit::server::{Directory, Process};

use crate::common::*;

struct Scheduler(Process, #[allow(dead_code, reason = "its files")] Directory);

impl Scheduler {
    fn start(namespace: &Namespace, options: &str) -> Self {
        let mut command = namespace
            .server
            .client_go("admin", &namespace.name, "shared");
        command.args(["--leader-elect-retry-period=1s", "-v=4"]);
        command.args(options.split_whitespace());
        let directory = Directory::new();
        let process = Process::start(&command, directory.path(), "KILL").unwrap();
        Self(process, directory)
    }

    fn count(&self, words: &str) -> usize {
        self.0.output().to_lowercase().matches(words).count()
    }

    fn leads(&self) -> bool {
        self.count("successfully acquired") > 0
    }
}

#[tokio::test]
async fn client_go_waits_until_our_guard_has_ended() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let lock = namespace.locks().lock("shared").with_ttl(10 * MINUTE);
    let lock = lock.with_renewal(RenewalPolicy::never());
    let guard = lock.try_acquire().await.unwrap();
    // It must go by our duration, and not by its own.
    let options = "--leader-elect-lease-duration=3s --leader-elect-renew-deadline=2s";
    let scheduler = Scheduler::start(&namespace, options);
    let was_refused = async || scheduler.count("failed to acquire lease") >= 4;
    eventually(
        "client-go is refused for longer than its lease",
        was_refused,
    )
    .await;
    assert!(!scheduler.leads());

    guard.renew_for(5 * SECOND).await.unwrap();
    eventually("client-go leads", async || scheduler.leads()).await;
    assert!(!guard.is_held());
}

#[tokio::test]
async fn we_wait_for_client_go_and_it_follows_our_release() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let lock = namespace.locks().lock("shared").with_ttl(10 * MINUTE);
    let first = lock.try_acquire().await.unwrap();
    let token = first.fencing_token();
    let options = "--leader-elect-lease-duration=20s --leader-elect-renew-deadline=19s";
    let scheduler = Scheduler::start(&namespace, options);
    first.release().await.unwrap();
    eventually("client-go leads", async || scheduler.leads()).await;

    // The Lease still has our annotations, which say that it is free.
    let identity = namespace.lease("shared")["spec"]["holderIdentity"].clone();
    for lock in [lock.clone(), namespace.locks().lock("shared")] {
        let Err(LockError::Busy { holder, .. }) = lock.try_acquire().await else {
            panic!("the lock of client-go is not busy");
        };
        assert_eq!(holder.label.as_deref(), identity.as_str());
    }
    let leader = namespace
        .locks()
        .election("shared")
        .leader()
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        (leader.label.as_deref(), leader.term),
        (identity.as_str(), None)
    );

    drop(scheduler);
    let renewed = namespace.lease("shared")["spec"]["renewTime"].clone();
    let renewed = humantime::parse_rfc3339(renewed.as_str().unwrap()).unwrap();
    let next = lock.with_wait(2 * MINUTE).acquire().await.unwrap();
    assert!(renewed.elapsed().unwrap() >= 20 * SECOND);
    assert!(next.fencing_token() > token);
}
