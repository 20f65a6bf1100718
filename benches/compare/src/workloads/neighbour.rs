//! A free lock on PostgreSQL, while many tasks of the same process share another one.

use std::time::{Duration, Instant};

use fencelock::{Locks, PostgresBackend};
use tokio::time::sleep;

use super::flow::Users;
use super::pairs::TIME;
use crate::arguments::Arguments;
use crate::rotation::{Environment, Outcome, Run, Sample, rotate};
use crate::server::PostgresServer;

const HOLD: Duration = Duration::from_millis(100);

pub(crate) fn run(environment: &Environment, arguments: &Arguments) -> Outcome {
    let server =
        PostgresServer::start_with(&["fsync=on", "commit_delay=10000", "commit_siblings=0"]);
    let url = &server.url();
    let runs = [0, 300].map(|readers| {
        let repetition = move || {
            environment
                .runtime
                .block_on(measure(url, readers, arguments.size(100)))
        };
        Run::new(format!("beside {readers} readers"), repetition)
    });
    rotate(
        "PostgreSQL with commits of 10 ms: a free lock",
        runs.into(),
        arguments.repetitions(3),
    )
}

async fn measure(url: &str, readers: usize, pairs: usize) -> Sample {
    let backend = PostgresBackend::connect(url).await.expect("a connection");
    backend.create_table().await.expect("a table");
    let locks = Locks::new(backend);
    let users = Users::start(vec![locks.lock("prices").shared(); readers], HOLD);
    sleep(HOLD).await;
    let start = Instant::now();
    for _ in 0..pairs {
        let guard = locks.lock("free").try_acquire().await.expect("granted");
        guard.release().await.expect("released");
    }
    let mut sample = Sample::new();
    sample.set(TIME, start.elapsed().as_secs_f64() * 1e6 / pairs as f64);
    users.stop().await;
    assert!(locks.shutdown().await);
    sample
}
