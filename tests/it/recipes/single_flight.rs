//! The example `single_flight`, with 200 callers in 8 processes.

use std::cell::Cell;
use std::error::Error;
use std::time::Duration;

use fencelock::Locks;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::SECOND;

#[path = "../../../examples/single_flight.rs"]
mod example;

const CACHE_LATENCY: Duration = Duration::from_millis(10);

/// Returns the number of loads and of callers with an error. A load takes a second, and the first
/// `failures` of them fail.
async fn stampede(failures: u32) -> (u32, usize) {
    let store = crate::store();
    let processes = [(); 8].map(|()| Locks::new(store.client()));
    let (cache, loads) = (Cell::new(None), Cell::new(0));
    let read = async || {
        let value = cache.get();
        sleep(CACHE_LATENCY).await;
        value
    };
    let load = async || -> Result<u32, Box<dyn Error>> {
        let earlier = loads.replace(loads.get() + 1);
        sleep(SECOND).await;
        if earlier < failures {
            return Err("the database is down".into());
        }
        cache.set(Some(42));
        Ok(42)
    };
    let callers = processes.iter().cycle().take(200);
    let results = join_all(callers.map(|locks| example::get_or_load(locks, "price", &read, &load)));
    let results = results.await;
    assert!(results.iter().flatten().all(|price| *price == 42));
    let errors = results.iter().filter(|result| result.is_err());
    (loads.get(), errors.count())
}

#[tokio::test(start_paused = true)]
async fn one_caller_loads_and_the_others_continue_together() {
    // One after the other, their reads of the cache would take two more seconds.
    assert_eq!(timeout(SECOND * 3 / 2, stampede(0)).await, Ok((1, 0)));
}

#[tokio::test(start_paused = true)]
async fn a_failed_load_fails_only_its_caller() {
    assert_eq!(stampede(2).await, (3, 2));
}

#[tokio::test(start_paused = true)]
async fn no_caller_waits_for_ever_if_all_loads_fail() {
    let (_, errors) = timeout(SECOND * 40, stampede(u32::MAX)).await.unwrap();
    assert_eq!(errors, 200);
}
