//! The CPU time of a set of locks, as a ratio of two sizes within one run.

use std::sync::Arc;
use std::time::Duration;

use crate::common::*;
use async_trait::async_trait;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, Grant, Holder, LockBackend, LockKey,
    Locks, Owner, Ownership, RenewRequest, Wakeups,
};
use rustix::time::{ClockId, clock_gettime};
use tokio::task::yield_now;
use tokio::time::sleep;

/// Grants every lock after a delay. The scripted store looks at all its entries for each grant,
/// which would be most of the time.
#[derive(Debug)]
struct AlwaysFree;

#[async_trait]
impl LockBackend for AlwaysFree {
    async fn try_acquire<'a>(&self, _: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        sleep(MS).await;
        Ok(Attempt::Granted(Grant::new(None)))
    }

    async fn renew<'a>(&self, all: &'a [RenewRequest<'a>]) -> Vec<Result<Ownership, BackendError>> {
        all.iter().map(|_| Ok(Ownership::Held)).collect()
    }

    async fn release(&self, _: &LockKey, _: &Owner) -> Result<Ownership, BackendError> {
        sleep(MS).await;
        Ok(Ownership::Held)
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

/// The mean time of so many `sets`. Their body awaits once for each lock.
fn cpu_time(size: usize, sets: u32) -> Duration {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    paused().block_on(async {
        let start = now();
        for _ in 0..sets {
            let set = Locks::new(AlwaysFree).all((0..size).map(|n| format!("k{n:05}")));
            let done = set.run(async |guard| {
                for _ in guard.guards() {
                    yield_now().await;
                }
            });
            done.await.unwrap();
        }
        (now() - start) / sets
    })
}

/// Both sizes run side by side for equally long, and the median ratio counts, because other load
/// changes the speed of a core.
#[test]
fn a_thousand_locks_cost_at_most_twelve_times_as_much_as_a_hundred() {
    let ratio = |_| cpu_time(1000, 1).div_duration_f64(cpu_time(100, 10));
    let mut ratios: Vec<_> = (0..21).map(ratio).collect();
    ratios.sort_by(f64::total_cmp);
    println!("median ratio: {:.1}", ratios[10]);
    assert!(ratios[10] <= 12.0, "{ratios:.1?}");
}
