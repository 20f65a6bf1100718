//! The work of `any` over many busy locks, as a count of polls.

use std::assert_matches;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Busy, Capabilities, Holder, LockBackend, LockError,
    LockKey, Locks, Owner, Ownership, RenewRequest, RetryPolicy, Wakeups,
};
use tokio::time::sleep;

/// Responds to each attempt after a delay, and counts how often its response is polled.
#[derive(Debug, Default)]
struct AlwaysBusy {
    attempts: AtomicUsize,
    polls: AtomicUsize,
}

#[async_trait]
impl LockBackend for AlwaysBusy {
    async fn try_acquire<'a>(&self, _: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        self.attempts.fetch_add(1, Relaxed);
        let mut response = pin!(sleep(Duration::from_millis(1)));
        poll_fn(|context| {
            self.polls.fetch_add(1, Relaxed);
            response.as_mut().poll(context)
        })
        .await;
        Ok(Attempt::Busy(Busy::new(Holder::new())))
    }

    async fn renew<'a>(&self, all: &'a [RenewRequest<'a>]) -> Vec<Result<Ownership, BackendError>> {
        all.iter().map(|_| Ok(Ownership::Absent)).collect()
    }

    async fn release(&self, _: &LockKey, _: &Owner) -> Result<Ownership, BackendError> {
        Ok(Ownership::Absent)
    }

    async fn inspect(&self, _: &LockKey) -> Result<Option<Holder>, BackendError> {
        Ok(None)
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        None
    }
}

/// A response needs two polls. Each further one is wasted, and their number must not grow with the
/// number of names.
#[tokio::test(start_paused = true)]
async fn polls_per_attempt_do_not_grow_with_the_number_of_names() {
    for names in [300, 3000] {
        let store = Arc::new(AlwaysBusy::default());
        let locks = Locks::from_arc(Arc::clone(&store) as Arc<dyn LockBackend>);
        let wait = Duration::from_secs(10);
        let any = locks.any((0..names).map(|number| ("shard", number)));
        let any = any.with_retry(RetryPolicy::every(wait).give_up_after(wait));
        let result = any.acquire().await;
        assert_matches!(result, Err(LockError::TimedOut { .. }));
        let attempts = store.attempts.load(Relaxed);
        let polls = store.polls.load(Relaxed);
        assert!(attempts >= 2 * names, "each lock has a waiter");
        assert!(polls <= 3 * attempts, "{polls} polls, {attempts} attempts");
    }
}
