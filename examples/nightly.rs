//! Runs a job once a night, although every machine starts it: `cargo run --example nightly`.

use fencelock::{LockError, Locks, Per};

/// Runs the job unless it has succeeded today, on any machine. Returns whether it ran.
pub async fn nightly<E: From<LockError>>(
    locks: &Locks,
    job: impl Future<Output = Result<(), E>>,
) -> Result<bool, E> {
    // While another machine runs the job, this one waits, in case it fails there.
    let lock = locks
        .lock("nightly")
        .with_wait(std::time::Duration::from_secs(3600));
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
