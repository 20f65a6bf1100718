//! Which attempts of a waiter without wake-ups the store may park, and for how long.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Busy, Capabilities, Holder, LockBackend, LockKey, Locks,
    Owner, Ownership, Place, RenewRequest, Wakeups,
};

use crate::common::MS;

/// Queues each waiter, and records `park_for` of its attempts.
#[derive(Debug)]
struct AlwaysBusy {
    may_park: bool,
    times: Arc<Mutex<Vec<Option<Duration>>>>,
}

#[async_trait]
impl LockBackend for AlwaysBusy {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        self.times.lock().unwrap().push(request.park_for);
        let mut busy = Busy::new(Holder::new()).with_place(Place::new("1"));
        busy.may_park = self.may_park;
        Ok(Attempt::Busy(busy.with_recheck(10 * MS)))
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

async fn parking_times(may_park: bool) -> Vec<Option<Duration>> {
    let times = Arc::default();
    let locks = Locks::new(AlwaysBusy {
        may_park,
        times: Arc::clone(&times),
    });
    locks
        .lock("k")
        .with_wait(1000 * MS)
        .acquire()
        .await
        .unwrap_err();
    times.lock().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn a_store_that_only_requests_a_recheck_may_not_park() {
    let times = parking_times(false).await;
    assert!(
        times.len() > 2 && times.iter().all(Option::is_none),
        "{times:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_store_that_asks_may_park_until_the_end_of_the_wait() {
    let times = parking_times(true).await;
    assert_eq!(times[..2], [None, Some(50 * MS)]);
    assert_eq!(times.last(), Some(&Some(Duration::ZERO)));
}
