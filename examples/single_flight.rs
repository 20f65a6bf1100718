//! Loads a missing cache entry once, however many callers on all machines miss it:
//! `cargo run --example single_flight`.

use std::{cell::Cell, time::Duration};

use fencelock::{LockError, Locks};

/// Returns the value that `read` finds in the cache, or else that of `load`. `load` must write the
/// value to the cache before it returns, and all processes must share that cache.
pub async fn get_or_load<T, E: From<LockError>>(
    locks: &Locks,
    name: &str,
    read: impl AsyncFn() -> Option<T>,
    load: impl AsyncFn() -> Result<T, E>,
) -> Result<T, E> {
    if let Some(value) = read().await {
        return Ok(value);
    }
    // Under the lock, read again: another caller may have finished its load in the meantime.
    let read_or_load = async || match read().await {
        Some(value) => Ok(value),
        None => load().await,
    };
    let lock = locks.lock(("load", name));
    match lock.try_run(async |_guard| read_or_load().await).await {
        Err(LockError::Busy { .. }) => {}
        result => return result?,
    }

    // Another caller is loading. All readers get the lock together when it has finished.
    lock.clone().shared().run(async |_guard| ()).await?;
    if let Some(value) = read().await {
        return Ok(value);
    }
    // That load has failed. Wait as a writer: among readers, `try_run` could stay busy forever.
    lock.with(async |_guard| read_or_load().await).await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), LockError> {
    let (store, cache) = (fencelock::MemoryBackend::new(), Cell::new(None));
    let process = async |number: u32| {
        let locks = Locks::new(store.client());
        let load = async || {
            println!("process {number} loads the price");
            tokio::time::sleep(Duration::from_secs(1)).await;
            cache.set(Some(42));
            Ok::<_, LockError>(42)
        };
        let price = get_or_load(&locks, "price", async || cache.get(), load).await;
        price.map(|price| println!("process {number} has the price {price}"))
    };
    tokio::try_join!(process(1), process(2), process(3))?;
    Ok(())
}
