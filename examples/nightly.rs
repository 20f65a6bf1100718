//! Runs a job once a night, on one of several machines: `cargo run --example nightly`.

use std::{sync::Arc, time::Duration};

use fencelock::{JobHandle, LockError, Locks, Per};
use tokio::sync::Mutex;

const HOUR: Duration = Duration::from_hours(1);

/// The state of a service.
#[derive(Debug, Default)]
pub struct App {
    /// The days of the backups.
    pub backups: Mutex<Vec<String>>,
}

impl App {
    async fn backup(&self, day: &str) -> std::io::Result<()> {
        self.backups.lock().await.push(day.to_owned());
        Ok(())
    }
}

/// For a service: starts the backup at 03:00 each night, and not after 05:00.
pub fn every_night(locks: &Locks, app: Arc<App>) -> JobHandle {
    locks
        .lock("nightly")
        .once_per(Per::Day)
        .with_name("backup")
        .with_offset(HOUR.saturating_mul(3))
        .with_latest_start(HOUR.saturating_mul(5))
        .spawn(async move |guard| app.backup(guard.period().name()).await)
}

/// For a program that cron starts on every machine: runs `job` unless it has succeeded today.
/// Returns whether it ran.
pub async fn nightly<E: From<LockError>>(
    locks: &Locks,
    job: impl Future<Output = Result<(), E>>,
) -> Result<bool, E> {
    // While another machine runs the job, this one waits, in case it fails there.
    let lock = locks.lock("nightly").with_wait(HOUR);
    let ran = lock
        .once_per(Per::Day)
        .with(async |_guard| job.await)
        .await?;
    Ok(ran.is_some())
}

/// Three machines start at the same time, and the job fails on the first one.
#[tokio::main(flavor = "current_thread")]
async fn main() {
    let store = fencelock::MemoryBackend::new();
    let machine = async |number: u32| {
        let locks = Locks::new(store.client());
        let job = async {
            println!("machine {number} runs the backup");
            if number == 1 {
                return Err(std::io::Error::other("disk full"));
            }
            Ok(())
        };
        match nightly(&locks, job).await {
            Ok(true) => println!("machine {number} is done"),
            Ok(false) => println!("machine {number} has nothing to do"),
            Err(error) => println!("machine {number} has failed: {error}"),
        }
    };
    tokio::join!(machine(1), machine(2), machine(3));
}
