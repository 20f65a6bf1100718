//! Runs a job once a night, on one of several machines: `cargo run --example nightly`.

use std::time::Duration;

use fencelock::{LockError, Locks, Per};

const HOUR: Duration = Duration::from_secs(3600);

/// For a service: runs `job` at 03:00 each night until `stop`, or at once if that time has passed
/// and today's run is missing.
pub async fn every_night<E: std::fmt::Display>(
    locks: &Locks,
    stop: impl Future,
    mut job: impl AsyncFnMut() -> Result<(), E>,
) -> Result<(), LockError> {
    let nightly = locks.lock("nightly").once_per(Per::Day);
    let nightly = nightly.with_offset(HOUR.saturating_mul(3));
    nightly.repeat(stop, async |_guard| job().await).await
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
