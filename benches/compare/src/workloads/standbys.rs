//! A free lock on PostgreSQL, beside the idle standbys of a fleet.

use std::time::{Duration, Instant};

use fencelock::{Locks, PostgresBackend};
use tokio::time::sleep;

use super::pairs::{SERVER_CPU, TIME};
use crate::measure::ChildrenCpu;
use crate::rotation::{Environment, Run, Sample};

pub(crate) const ALONE: &str = "without standbys";
pub(crate) const ONE_ELECTION: &str = "beside 50 standbys of one election";

/// Each standby has polled twice by then.
const SETTLING: Duration = Duration::from_millis(2500);

/// Each standby has a backend of its own, as a process has.
#[derive(Clone, Copy)]
struct Fleet {
    standbys: usize,
    elections: usize,
}

/// `server_process` is the first process of the server at `url`.
pub(crate) fn runs<'a>(
    environment: &'a Environment,
    url: &'a str,
    server_process: u32,
    pairs: usize,
) -> Vec<Run<'a>> {
    let run = |name: &str, standbys, elections| {
        let fleet = Fleet {
            standbys,
            elections,
        };
        let repetition = move || {
            let sample = measure(url, server_process, fleet, pairs);
            environment.runtime.block_on(sample)
        };
        Run::new(name.to_owned(), repetition)
    };
    vec![
        run(ALONE, 0, 1),
        run(ONE_ELECTION, 50, 1),
        run("beside 50 standbys of 10 elections", 50, 10),
    ]
}

async fn connect(url: &str) -> Locks {
    let backend = PostgresBackend::connect(url).await.expect("a connection");
    backend.create_table().await.expect("a table");
    Locks::new(backend)
}

async fn measure(url: &str, server_process: u32, fleet: Fleet, pairs: usize) -> Sample {
    let locks = connect(url).await;
    let name = |number: usize| format!("election:{}", number % fleet.elections);
    let mut leaders = Vec::new();
    for number in 0..fleet.elections {
        leaders.push(locks.lock(name(number)).acquire().await.expect("granted"));
    }
    let mut standbys = Vec::new();
    for number in 0..fleet.standbys {
        standbys.push(connect(url).await.election(name(number)).spawn());
    }
    sleep(SETTLING).await;

    let server_cpu = ChildrenCpu::read(server_process);
    let start = Instant::now();
    for _ in 0..pairs {
        let guard = locks.lock("free").try_acquire().await.expect("granted");
        guard.release().await.expect("released");
    }
    let per_pair = |time: Duration| time.as_secs_f64() * 1e6 / pairs as f64;
    let mut sample = Sample::new();
    sample.set(TIME, per_pair(start.elapsed()));
    sample.set(SERVER_CPU, per_pair(server_cpu.elapsed()));

    for standby in standbys {
        standby.stop().await.expect("stopped");
    }
    drop(leaders);
    assert!(locks.shutdown().await);
    sample
}
