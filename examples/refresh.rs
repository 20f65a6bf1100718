//! Refreshes a cache once a minute, whichever process notices first that it is old:
//! `cargo run --example refresh`.

use std::time::Duration;

use fencelock::{LockError, Locks};

const MINUTE: Duration = Duration::from_secs(60);

/// Runs `refresh` unless a process is doing so, or has done it within the last minute. Returns
/// whether it ran. If it fails, the next call runs it again.
pub async fn refresh_if_old(
    locks: &Locks,
    refresh: impl Future<Output = Result<(), LockError>>,
) -> Result<bool, LockError> {
    let lock = locks.lock("prices").keep_for(MINUTE);
    match lock.try_with(async |_guard| refresh.await).await {
        Err(error) if error.is_busy() => Ok(false),
        result => result.map(|()| true),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), LockError> {
    let store = fencelock::MemoryBackend::new();
    for process in 1..=3 {
        let locks = Locks::new(store.client());
        let refresh = async {
            println!("process {process} loads the prices");
            Ok(())
        };
        if !refresh_if_old(&locks, refresh).await? {
            println!("process {process} uses the cached prices");
        }
    }
    Ok(())
}
