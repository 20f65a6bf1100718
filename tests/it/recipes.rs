//! The recipes of the README and the guide, which are the small programs in `examples/`.
#![allow(
    dead_code,
    unreachable_pub,
    reason = "the tests call functions of programs"
)]

use std::cell::Cell;
use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::header::RETRY_AFTER;
use fencelock::{Locks, MemoryBackend, Per, Period};
use tokio::time::sleep;

mod blocking_code;
mod shards;
mod single_flight;

#[path = "../../examples/exports.rs"]
mod exports;
#[path = "../../examples/in_order.rs"]
mod in_order;
#[path = "../../examples/leader.rs"]
mod leader;
#[path = "../../examples/nightly.rs"]
mod nightly;
#[path = "../../examples/payment.rs"]
pub(crate) mod payment;
#[path = "../../examples/readers.rs"]
mod readers;
#[path = "../../examples/refresh.rs"]
mod refresh;
#[path = "../../examples/shutdown.rs"]
mod shutdown;
/// Has tests of its own.
#[path = "../../examples/testing.rs"]
mod testing;
#[path = "../../examples/transfer.rs"]
mod transfer;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_second_payment_is_answered_with_409() {
    let locks = Locks::new(MemoryBackend::new());
    let pay = || payment::pay(State(locks.clone()), Path(7));
    let (first, second) = tokio::join!(pay(), async {
        sleep(SECOND).await;
        pay().await
    });
    assert_eq!(first.status(), 200);
    assert_eq!(second.status(), 409);
    assert_eq!(second.headers()[RETRY_AFTER], "2");
}

/// The calendar of a paused test begins at the real time, which may be shortly before midnight.
async fn start_of_next_day() {
    sleep(Period::now(Per::Day).unwrap().remaining() + SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn two_services_run_one_job_each_night() {
    start_of_next_day().await;
    let (store, app) = (MemoryBackend::new(), Arc::default());
    for _ in 0..2 {
        nightly::every_night(&Locks::new(store.client()), Arc::clone(&app));
    }
    sleep(SECOND * 3600 * 60).await;
    assert_eq!(app.backups.lock().await.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_nightly_job_runs_on_one_machine() {
    start_of_next_day().await;
    let (store, runs) = (MemoryBackend::new(), AtomicU32::new(0));
    let start = async |delay: u32, fails: bool| {
        let locks = Locks::new(store.client());
        sleep(SECOND / 10 * delay).await;
        let job = async {
            runs.fetch_add(1, Ordering::Relaxed);
            sleep(SECOND / 5).await;
            if fails {
                return Err(io::Error::other("disk full"));
            }
            Ok(())
        };
        nightly::nightly(&locks, job).await
    };
    let (first, second, third) = tokio::join!(start(0, true), start(3, false), start(6, false));
    assert!(first.is_err(), "the job failed");
    assert!(second.unwrap(), "so the next machine runs it");
    assert!(!third.unwrap());
    sleep(SECOND * 3600 * 2).await;
    assert!(!start(0, false).await.unwrap(), "two hours late");
    assert_eq!(runs.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn a_nightly_job_that_fails_runs_on_a_machine_that_started_at_the_same_time() {
    start_of_next_day().await;
    let (store, runs) = (MemoryBackend::new(), AtomicU32::new(0));
    let machine = async || {
        let client = store.client();
        let locks = Locks::new(client.clone());
        let job = async {
            match runs.fetch_add(1, Ordering::Relaxed) {
                0 => Err(io::Error::other("disk full")),
                1 => {
                    // As if the machine had died.
                    client.partition();
                    pending().await
                }
                _ => Ok(()),
            }
        };
        nightly::nightly(&locks, job).await
    };
    let results = tokio::join!(machine(), machine(), machine(), machine());
    let mut results = <[_; 4]>::from(results).map(Result::ok);
    results.sort_unstable();
    assert_eq!(results, [None, None, Some(false), Some(true)]);
}

#[test]
fn a_nightly_job_that_fails_leaves_no_lock_when_its_program_ends() {
    let store = MemoryBackend::new();
    let locks = Locks::new(store.clone());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let job = async { Err(io::Error::other("disk full")) };
    runtime.block_on(nightly::nightly(&locks, job)).unwrap_err();
    drop(runtime);
    assert!(!store.evict("nightly"));
}

#[tokio::test(start_paused = true)]
async fn a_stop_finishes_the_batch_and_leaves_no_lock() {
    let store = MemoryBackend::new();
    let locks = Locks::new(store.clone());
    let guard = locks.lock("spawned elsewhere").acquire().await.unwrap();
    let start = fencelock::Moment::now();
    let stop = async {
        sleep(SECOND).await;
        assert_eq!(store.len(), 2);
    };
    shutdown::serve(&locks, stop).await;
    assert_eq!(start.elapsed().as_secs(), 3);
    assert!(store.is_empty());
    assert!(!guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_leader_finishes_its_step_before_the_next_one_leads() {
    let store = MemoryBackend::new();
    let candidate = || Locks::new(store.client()).election("scheduler").spawn();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let (first, mut jobs) = (candidate(), Vec::new());
    let observe = async {
        sleep(SECOND * 5 / 2).await;
        let mut second = candidate();
        assert_eq!(leader::leader(State(first.observer())).await, 200);
        assert_eq!(leader::leader(State(second.observer())).await, 503);
        stop.send_replace(true);
        let next = tokio::time::timeout(SECOND, second.next_term()).await;
        assert!(next.unwrap().is_some());
        assert_eq!(leader::leader(State(first.observer())).await, 503);
    };
    let (result, ()) = tokio::join!(leader::lead(first.clone(), stopped, &mut jobs), observe);
    result.unwrap();
    assert_eq!(jobs.len(), 3, "the third step was under way");
}

/// The status code of a GET request.
async fn status_of(routes: axum::Router, path: &str) -> u16 {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::runtime::Handle::current().spawn(axum::serve(listener, routes).into_future());
    let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
    let (request, mut answer) = (format!("GET {path} HTTP/1.0\r\n\r\n"), String::new());
    client.write_all(request.as_bytes()).await.unwrap();
    client.read_to_string(&mut answer).await.unwrap();
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_standby_is_ready_but_does_not_lead() {
    let store = MemoryBackend::new();
    let candidate = || Locks::new(store.client()).election("scheduler").spawn();
    let mut first = candidate();
    let _term = first.next_term().await.unwrap();
    for (candidate, leads) in [(first.clone(), 200), (candidate(), 503)] {
        let routes = leader::routes(candidate.observer());
        assert_eq!(status_of(routes.clone(), "/ready").await, 200);
        assert_eq!(status_of(routes, "/leader").await, leads);
    }
}

#[tokio::test(start_paused = true)]
async fn transfers_in_both_directions_keep_the_sum() {
    let locks = Locks::new(MemoryBackend::new());
    let balances = [100, 100, 100].map(Cell::new);
    let transfer = async |accounts, amount| {
        for _ in 0..20 {
            let done = transfer::transfer(&locks, &balances, accounts, amount).await;
            done.unwrap();
        }
    };
    tokio::join!(
        transfer((0, 1), 3),
        transfer((1, 0), 2),
        transfer((2, 1), 1),
        transfer((1, 2), 1),
    );
    assert_eq!(balances.map(Cell::into_inner), [80, 120, 100]);
}

#[tokio::test(start_paused = true)]
async fn a_cache_is_refreshed_once_a_minute_and_again_after_a_failure() {
    let store = MemoryBackend::new();
    let refresh = async |fails: bool| {
        let refresh = async {
            sleep(SECOND).await;
            let failure = fencelock::LockKey::new("").map(drop);
            if fails { failure } else { Ok(()) }
        };
        refresh::refresh_if_old(&Locks::new(store.client()), refresh).await
    };
    assert!(refresh(true).await.is_err());
    let (first, second) = tokio::join!(refresh(false), refresh(false));
    assert!(first.unwrap() && !second.unwrap());
    sleep(SECOND * 58).await;
    assert!(!refresh(false).await.unwrap());
    sleep(SECOND * 2).await;
    assert!(refresh(false).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn readers_run_together_and_a_writer_between_them() {
    let store = MemoryBackend::new();
    let (reading, prices) = (AtomicU32::new(0), AtomicU32::new(1));
    let read = async |start: u32| {
        sleep(SECOND * start).await;
        let read = async {
            reading.fetch_add(1, Ordering::Relaxed);
            sleep(SECOND * 3).await;
            let readers = reading.fetch_sub(1, Ordering::Relaxed);
            (readers, prices.load(Ordering::Relaxed))
        };
        let locks = Locks::new(store.client());
        readers::read(&locks, read).await.unwrap()
    };
    let write = async {
        sleep(SECOND * 2).await;
        let write = async {
            assert_eq!(reading.load(Ordering::Relaxed), 0);
            prices.fetch_add(1, Ordering::Relaxed)
        };
        let locks = Locks::new(store.client());
        readers::write(&locks, write).await.unwrap()
    };
    // The last one comes while the second one reads, but after the writer.
    let (first, second, _, last) = tokio::join!(read(0), read(1), write, read(3));
    assert_eq!([first, second, last], [(2, 1), (1, 1), (1, 2)]);
}

#[tokio::test(start_paused = true)]
async fn three_exports_run_at_the_same_time_and_no_more() {
    let (store, running) = (MemoryBackend::new(), AtomicU32::new(0));
    let machine = async || {
        let locks = Locks::new(store.client());
        let work = async {
            let others = running.fetch_add(1, Ordering::Relaxed);
            sleep(SECOND).await;
            running.fetch_sub(1, Ordering::Relaxed);
            others
        };
        exports::export(&locks, work).await.unwrap()
    };
    let others = tokio::join!(machine(), machine(), machine(), machine(), machine());
    assert_eq!(<[_; 5]>::from(others).into_iter().max(), Some(2));
}

#[tokio::test(start_paused = true)]
async fn jobs_of_several_processes_keep_their_order() {
    let (store, done) = (MemoryBackend::new(), Mutex::new(Vec::new()));
    let process = async |number: u32| {
        let worker = Locks::new(store.client());
        sleep(SECOND / 10 * number).await;
        let job = async {
            sleep(SECOND).await;
            done.lock().unwrap().push(number);
        };
        in_order::in_order(&worker, 7, job).await.unwrap();
    };
    tokio::join!(process(5), process(1), process(4), process(2), process(3));
    assert_eq!(*done.lock().unwrap(), [1, 2, 3, 4, 5]);
}
