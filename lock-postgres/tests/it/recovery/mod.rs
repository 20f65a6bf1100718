//! The recovery pause.

mod failover;
mod marker;

use std::time::Duration;

use lock_core::ForceRelease as _;
use lock_core::backend::force::Finding;
use lock_postgres::PostgresBackend;

use crate::support::*;

fn client(url: &str, pause: Duration) -> PostgresBackend {
    let builder = PostgresBackend::builder(url).with_recovery_pause(pause);
    builder.connect_lazy().unwrap()
}

async fn finding(backend: &PostgresBackend) -> Finding {
    let mut findings = backend.diagnose(&key("k")).await.into_iter();
    findings.find(|found| found.topic == "recovery").unwrap()
}
