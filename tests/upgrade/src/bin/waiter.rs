//! A waiter that never polls, so only a wake-up gets it a lock that was busy.
//!
//! `waiter MODE` acquires the lock `k` in the store `LOCK_URL`. It prints `waiting` when it first
//! sleeps, and then the fencing token of its grant. It releases the lock when standard input ends.
//!
//! The library's own waiters also poll, which would hide a lost wake-up. They park an attempt for
//! only 50 ms, which a slow machine can miss. So this program calls the backend directly.
//!
//! `scripts/upgrade-programs` also compiles this file against the last release, so it uses only the
//! API that both versions have.

use std::error::Error;
use std::io;
use std::time::Duration;

use fencelock::backend::{AcquireRequest, Attempt, Grant, LockBackend, LockKey, Owner, Ownership};
use fencelock::{BackendErrorKind, Connector};
use tokio::time::{sleep, timeout};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Longer than any test.
const TTL: Duration = Duration::from_secs(600);

/// The time without a wake-up after which the waiter prints `waiting`.
const QUIET_TIME: Duration = Duration::from_millis(100);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let key = LockKey::new("k")?;
    let owner = Owner::fresh(None)?;
    let request = AcquireRequest::new(&key, &owner, TTL);
    let mut request = match std::env::args().nth(1).as_deref() {
        Some("exclusive") => request,
        Some("semaphore") => request.with_at_most(2),
        Some("unqueued") => request.without_waiting(),
        _ => return Err("usage: waiter exclusive | semaphore | unqueued".into()),
    };
    request.max_silence = TTL;

    let store = Connector::new(std::env::var("LOCK_URL")?).connect().await?;
    let backend = store.backend();
    let grant = acquire(&*backend, request).await?;
    println!("{}", grant.fencing.ok_or("no fencing token")?.first());

    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    match backend.release(&key, &owner).await? {
        Ownership::Held => Ok(()),
        other => Err(format!("the lock was lost: {other:?}").into()),
    }
}

async fn acquire(backend: &dyn LockBackend, request: AcquireRequest<'_>) -> Result<Grant> {
    let place = loop {
        match backend.try_acquire(request).await {
            Ok(Attempt::Granted(grant)) => return Ok(grant),
            Ok(Attempt::Busy(busy)) => break busy.place,
            // A new server waits for reports, and a backend leaves that wait to its caller.
            Err(error) if error.kind() == BackendErrorKind::Transient => sleep(QUIET_TIME).await,
            Err(error) => return Err(error.into()),
        }
    };
    let mut request = request.with_place(place.as_ref());
    let wakeups = backend.wakeups().ok_or("the store has no wake-ups")?;
    let mut wakeup = wakeups.subscribe(request.key, request.place).await?;
    let mut has_slept = false;
    loop {
        if let Attempt::Granted(grant) = backend.try_acquire(request).await? {
            return Ok(grant);
        }
        if !has_slept {
            // A new subscription can wake its waiter. That must not pass for a release's wake-up.
            if timeout(QUIET_TIME, wakeup.notified()).await.is_ok() {
                continue;
            }
            println!("waiting");
            has_slept = true;
        }
        wakeup.notified().await;
        request.park_for = Some(TTL);
    }
}
