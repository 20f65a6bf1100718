//! The life of a lock in five steps. `cargo run --example quickstart` needs no server.

use std::error::Error;
use std::time::Duration;

use fencelock::{LockError, LockGuard, Locks, LossReason, MemoryBackend};
use tokio::time::sleep;

const MS: Duration = Duration::from_millis(1);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    // On Redis: `let locks = fencelock::connect("redis://127.0.0.1:6379").await?;`
    let store = MemoryBackend::new();
    let locks = Locks::new(store.clone()).with_prefix("shop:");
    let web1 = locks.lock("order:7").with_label("web-1");
    let web2 = locks.lock("order:7").with_label("web-2");

    println!("1. web-1 takes the lock.");
    let guard = web1.acquire().await?;
    let first_token = guard.fencing_token();
    print(&guard);

    println!("2. web-2 tries once. The error names the holder.");
    match web2.try_acquire().await {
        Err(LockError::Busy { key, holder, .. }) => println!("   {key} is {holder}."),
        other => return Err(format!("expected a busy lock, got {other:?}").into()),
    }

    println!(
        "3. web-2 waits. It gets the lock when web-1 releases it, with a greater fencing token."
    );
    let release = async {
        sleep(MS.saturating_mul(200)).await;
        guard.release().await
    };
    let (released, guard) = tokio::join!(release, web2.acquire());
    released?;
    let guard = guard?;
    assert!(guard.fencing_token() > first_token);
    print(&guard);
    guard.release().await?;

    println!(
        "4. web-1 works for 3.5 s under a lock that lasts 3 s. It is renewed in the background."
    );
    let lock = web1.clone().with_ttl(MS.saturating_mul(3000));
    let guard = lock.acquire().await?;
    sleep(MS.saturating_mul(3500)).await;
    assert!(guard.is_held());
    print(&guard);

    println!("5. An operator gives the lock to another process. The work of web-1 is cancelled.");
    let steal = async {
        sleep(MS.saturating_mul(100)).await;
        store.steal("shop:order:7", "web-3", MS.saturating_mul(30_000))
    };
    let work = guard.run(sleep(MS.saturating_mul(60_000)));
    let (stolen, result) = tokio::join!(steal, work);
    stolen?;
    match result {
        Err(LockError::Lost { reason, .. }) => {
            assert_eq!(reason, LossReason::Taken);
            println!("   The lock is lost: {reason}.");
        }
        other => return Err(format!("expected a lost lock, got {other:?}").into()),
    }
    // Releases every lock that is still held. Otherwise it would stay busy until its ttl is over.
    locks.shutdown().await;
    Ok(())
}

fn print(guard: &LockGuard) {
    let token = guard.fencing_token().map_or(0, u64::from);
    println!("   {} is held, with fencing token {token}.", guard.key());
}
