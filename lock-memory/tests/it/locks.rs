//! What `evict`, `expire` and `steal` do to holders, waiters and fencing tokens. In virtual time.

use std::assert_matches;
use std::time::Duration;

use lock_core::{Fence, LockError, LockGuard, Locks, LossReason, Moment};
use lock_memory::{MemoryBackend, lock_core};
use tokio::time::sleep;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// tokio's timers fire up to a millisecond late, also in virtual time.
const SLACK: Duration = Duration::from_millis(5);

fn locks() -> (MemoryBackend, Locks) {
    let backend = MemoryBackend::new();
    (backend.clone(), Locks::new(backend))
}

fn token(guard: &LockGuard) -> u64 {
    guard.fencing_token().unwrap().get()
}

#[tokio::test(start_paused = true)]
async fn every_loss_is_reported_within_a_third_of_the_ttl() {
    type Happen = fn(&MemoryBackend);
    let ways: [(Happen, LossReason); 3] = [
        (|backend| assert!(backend.evict("p:k")), LossReason::Absent),
        (|backend| assert!(backend.expire("p:k")), LossReason::Absent),
        (
            |backend| backend.steal("p:k", "thief", HOUR).unwrap(),
            LossReason::Taken,
        ),
    ];
    for (happen, reason) in ways {
        let (backend, locks) = locks();
        let lock = locks.with_prefix("p:").lock("k");
        let guard = lock.acquire().await.unwrap();
        sleep(100 * SECOND).await;
        happen(&backend);
        assert!(guard.is_held(), "the loss is not noticed yet");
        let left = backend.len();
        let start = Moment::now();
        assert_eq!(guard.lost().await, reason);
        assert!(
            start.elapsed() <= 10 * SECOND + SLACK,
            "{:?}",
            start.elapsed()
        );
        assert!(!guard.is_held());
        assert_eq!(guard.lost().await, reason, "also when asked again");
        sleep(100 * SECOND).await;
        let released = guard.release().await;
        assert_matches!(released, Err(LockError::Lost { reason: found, .. }) if found == reason);
        assert_eq!(
            backend.len(),
            left,
            "the release changed the next holder's entry"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_eviction_wakes_a_waiter_and_an_expiry_is_found_by_polling() {
    let (backend, locks) = locks();
    for wakes in [true, false] {
        let guard = locks.lock("k").acquire().await.unwrap();
        // As another process: in the same one, the lock counts as held until its guard notices the
        // loss.
        let lock = Locks::new(backend.clone()).lock("k").with_wait(HOUR);
        let start = Moment::now();
        let happens = async {
            sleep(100 * MS).await;
            assert!(if wakes {
                backend.evict("k")
            } else {
                backend.expire("k")
            });
        };
        let (next, ()) = tokio::join!(lock.acquire(), happens);
        let took = start.elapsed() - 100 * MS;
        // An expiry wakes no waiter, but waiters poll once a second.
        let bound = if wakes { SLACK } else { SECOND + SLACK };
        assert!(took <= bound, "{took:?}");
        assert!(token(&next.unwrap()) > token(&guard));
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn fencing_tokens_grow_and_a_stale_one_is_refused() {
    let (backend, locks) = locks();
    let (fence, mut newest) = (Fence::new(), None);
    for round in 0..30 {
        let guard = locks.lock("k").acquire().await.unwrap();
        let now = guard.fencing_token();
        assert!(now > newest, "{now:?} after {newest:?}");
        fence.admit(now.unwrap()).unwrap();
        if let Some(old) = newest {
            assert_eq!(fence.admit(old).unwrap_err().newest, now.unwrap());
        }
        newest = now;
        match round % 4 {
            0 => guard.release().await.unwrap(),
            1 => assert!(backend.evict("k")),
            2 => assert!(backend.expire("k")),
            _ => {
                backend.steal("k", "thief", SECOND).unwrap();
                guard.lost().await;
            }
        }
    }
}
