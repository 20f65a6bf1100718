//! The example `blocking_code`. A blocked thread does not advance paused time, so these tests run
//! in real time.

use std::assert_matches;
use std::time::Duration;

use fencelock::{LockError, Locks, MemoryBackend, Per, Period};
use lock_testkit::eventually_blocking;
use tokio::runtime::Runtime;

#[path = "../../../examples/blocking_code.rs"]
mod example;

#[test]
fn a_blocking_job_runs_once_a_day() {
    let (runtime, store) = (Runtime::new().unwrap(), MemoryBackend::new());
    let today = || Period::now(Per::Day).unwrap().name().to_owned();
    let (day, mut steps) = (today(), Vec::new());
    let ran = [(); 2].map(|()| {
        let locks = Locks::new(store.client());
        example::close_books(&runtime, &locks, |step| steps.push(step)).unwrap()
    });
    if today() == day {
        assert_eq!((ran, steps), ([true, false], vec![1, 2, 3]));
    }
}

#[test]
fn a_renewal_finds_a_loss_while_the_thread_sleeps_and_the_job_runs_again() {
    let (runtime, store) = (Runtime::new().unwrap(), MemoryBackend::new());
    let locks = Locks::new(store.client()).with_ttl(Duration::from_secs(15));
    let (observer, orders) = (Runtime::new().unwrap(), locks.lock("orders"));
    let mut steps = Vec::new();
    let result = example::close_books(&runtime, &locks, |step| {
        steps.push(step);
        if step == 1 {
            store.evict("invoices");
        }
        let mut last = Duration::MAX;
        eventually_blocking("the other lock is renewed", || {
            let holder = observer.block_on(orders.status()).unwrap().unwrap();
            let remaining = holder.remaining.unwrap();
            std::mem::replace(&mut last, remaining) < remaining
        });
    });
    assert_matches!(result, Err(LockError::Lost { .. }));
    // The renewal of the evicted lock can come just after that of the other one.
    assert!(steps.len() < 3, "{steps:?}");
    assert!(example::close_books(&runtime, &locks, |_| {}).unwrap());
}
