//! Clients with a recovery pause, which the other tests turn off.

use lock_core::backend::kit::RecoveryPause;

use super::*;

/// The longest wait of a server that has replaced no other one.
pub const BRIEF: Duration = RecoveryPause::REPORT_WAIT;

/// The key of the marker for the prefix `lock:` on a single server.
pub const MARKER: &str = "lock:{0}:fencelock:tag:recovery";

/// A lazy client whose pause does not end during the test.
pub fn pausing(builder: BackendBuilder) -> Backend {
    let builder = patient(builder).with_recovery_pause(LASTING);
    builder.connect_lazy().unwrap()
}

/// The same for the server at `url`.
pub fn pausing_at(url: impl AsRef<str>) -> Backend {
    pausing(Backend::builder(url))
}

/// How long the lock must wait for a pause to end. Zero if it is granted, and then it is released.
/// Other temporary errors, such as those of a broken connection, are retried.
pub async fn wait_for(backend: &Backend, key: &LockKey) -> Duration {
    let mine = owner();
    let mut wait = None;
    eventually("a grant or a pause", async || {
        wait = match attempt(backend, key, &mine).await {
            Ok(Attempt::Granted(_)) => {
                still_held(backend.release(key, &mine).await);
                Some(Duration::ZERO)
            }
            Ok(Attempt::Busy(busy)) => panic!("busy: {}", busy.holder),
            Err(error) => {
                assert_ne!(error.kind(), BackendErrorKind::Permanent, "{error}");
                error.pause_left().map(|left| left.max(MS))
            }
        };
        wait.is_some()
    })
    .await;
    wait.unwrap()
}

/// The lock is granted after brief waits at most.
pub async fn is_granted_soon(backend: &Backend, key: &LockKey) {
    eventually("a grant", async || {
        let wait = wait_for(backend, key).await;
        assert!(wait <= BRIEF, "{key} must wait for {wait:?}");
        wait.is_zero()
    })
    .await;
}

/// The lock must wait for a full pause, at the latest after a holder has reported. It is never
/// granted.
pub async fn is_paused(backend: &Backend, key: &LockKey) {
    eventually("a full pause", async || {
        let wait = wait_for(backend, key).await;
        assert!(!wait.is_zero(), "{key} was granted");
        wait > BRIEF
    })
    .await;
}
