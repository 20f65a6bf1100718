//! At most three exports at the same time, on all machines together:
//! `cargo run --example exports`.

use std::time::Duration;

use fencelock::{LockError, Locks};

/// More would slow the database down.
const AT_MOST: u32 = 3;

/// Runs an export as soon as fewer than three others are running. Waits for up to a minute.
pub async fn export<T>(locks: &Locks, export: impl Future<Output = T>) -> Result<T, LockError> {
    let lock = locks.lock("export").permits(AT_MOST);
    let lock = lock.with_wait(Duration::from_secs(60));
    lock.with(async |_guard| Ok(export.await)).await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), LockError> {
    let store = fencelock::MemoryBackend::new();
    let machine = async |number: u32| {
        let locks = Locks::new(store.client());
        let work = async {
            println!("machine {number} exports");
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        export(&locks, work).await
    };
    tokio::try_join!(machine(1), machine(2), machine(3), machine(4), machine(5))?;
    Ok(())
}
