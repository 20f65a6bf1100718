//! Tests of log events and metrics: every outcome is reported, with bounded fields, and never an
//! owner.
//!
//! Needs a process of its own, because `tracing` decides once per process whether an event is
//! enabled.
#![cfg(all(feature = "metrics", feature = "tracing"))]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::arithmetic_side_effects,
    reason = "a test"
)]

mod causes;
mod counts;
mod due_times;
mod elections;
mod exporters;
mod jobs;
mod labels;
mod logs;
mod no_result;
mod observers;
mod outages;
mod starts;
mod warnings;

use std::assert_matches;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fencelock::{BackendError, LockError, Locks, LossReason, RetryPolicy};
use lock_testkit::{Effect, Op, Scripted};
use metrics_exporter_prometheus::PrometheusRecorder;
use tokio::time::sleep;

const MS: Duration = Duration::from_millis(1);
const TTL: Duration = Duration::from_secs(30);

/// `tracing` caches for the whole process whether an event is enabled, so tests cannot run in
/// parallel.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// A writer that keeps the log.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }

    fn subscriber(&self, level: tracing::Level) -> impl tracing::Subscriber + Send + Sync + use<> {
        let log = self.clone();
        tracing_subscriber::fmt()
            .with_max_level(level)
            .with_ansi(false)
            .with_writer(move || log.clone())
            .finish()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Causes every kind of event: acquired, busy, timed out, renewed, failed, extended, lost,
/// released.
async fn life(backend: &Scripted) {
    life_of(Locks::new(backend.clone()), backend).await;
}

/// Like [`life`], with the options of `locks`.
async fn life_of(locks: Locks, backend: &Scripted) {
    let locks = locks.with_ttl(TTL).with_label("me");
    let guard = locks.lock("secret-name").acquire().await.unwrap();
    assert!(
        locks
            .lock("secret-name")
            .try_acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    let brief = RetryPolicy::every(MS).max_retries(1);
    let timed_out = locks.lock("secret-name").with_retry(brief).acquire().await;
    assert_matches!(timed_out, Err(LockError::TimedOut { .. }));
    sleep(TTL).await;
    guard.extend(TTL).await.unwrap();
    backend
        .on(Op::Renew)
        .next(Effect::FailBefore(BackendError::transient("refused")));
    sleep(TTL).await;
    guard.release().await.unwrap();

    let guard = locks.lock("secret-name").acquire().await.unwrap();
    backend.evict("secret-name");
    assert_eq!(guard.lost().await, LossReason::Absent);
    drop(guard);

    backend
        .on(Op::Acquire)
        .next(Effect::LoseReply(BackendError::unknown("cut")));
    let unknown = locks.lock("secret-name").try_acquire().await;
    assert_matches!(unknown, Err(LockError::Unknown { .. }));
    sleep(TTL).await;
}

/// Runs `test` on this thread, which has the recorder and the subscriber.
fn in_paused_time(test: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(test);
}

/// The value that Prometheus would scrape for `series`, which is a name with its labels.
fn scrape(recorder: &PrometheusRecorder, series: &str) -> Option<f64> {
    let page = recorder.handle().render();
    let mut samples = page.lines().filter_map(|line| line.rsplit_once(' '));
    let (_, value) = samples.find(|(name, _)| *name == series)?;
    Some(value.parse().unwrap())
}
