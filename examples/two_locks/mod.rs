//! The first of two releases that replace a service's own lock: it takes both locks.
//!
//! Copy this file, and the module for your kind of lock. The second release replaces
//! [`with_both`] by `lock.with`, [`job_with_both`] by `job.with` or `job.spawn`, and
//! [`lead_with_both`] by `election.run`.

pub mod advisory;
pub mod lease_row;
pub mod redis_key;

use std::time::Duration;

use async_trait::async_trait;
use fencelock::tokio_postgres::Client;
use fencelock::{DistributedLock, Election, OncePer, Term};
use tokio::time::{sleep, timeout};

/// The result of all functions here.
pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

const WAIT: Duration = Duration::from_secs(30);
/// The work ends within the sum of these two times after the loss of the old lock.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The lock of the old processes. Create a new value for each hold.
#[async_trait]
pub trait OldLock: Send + Sync {
    /// Returns whether this process has got the lock.
    async fn acquire(&self) -> Result<bool>;
    /// Renews the lock, and returns whether this process still has it.
    async fn renew(&self) -> Result<bool>;
    /// Releases the lock if this process has it.
    async fn release(&self) -> Result<()>;
}

/// Runs `work` under both locks, and cancels it if either is lost. All processes take the new lock
/// first, so they never wait for each other in a circle.
pub async fn with_both<T>(
    new: &DistributedLock,
    old: impl OldLock,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let guard = new.acquire().await?;
    let result = guard.run(with_old(&old, work)).await;
    release(old).await;
    match guard.release().await {
        Err(lost) if lost.is_lost() => Err(lost.into()),
        // A release that fails is retried in the background.
        _ => result?,
    }
}

/// Runs `work` unless an old or a new process has done it in this period. Old processes record
/// that in the table `job_runs`. Returns whether `work` has run.
pub async fn job_with_both(
    job: &OncePer,
    old: impl OldLock,
    database: &Client,
    work: impl Future<Output = Result<()>>,
) -> Result<bool> {
    // The new record is written last, so a period that it shows as done has both.
    let Some(guard) = job.acquire().await? else {
        return Ok(false);
    };
    let (name, period) = (guard.key().name(), guard.period().name());
    let steps = async {
        let read = "SELECT 1 FROM job_runs WHERE job = $1 AND period = $2";
        let is_due = database.query(read, &[&name, &period]).await?.is_empty();
        if is_due {
            work.await?;
            let write = "INSERT INTO job_runs (job, period) VALUES ($1, $2)";
            database.execute(write, &[&name, &period]).await?;
        }
        Ok(is_due)
    };
    let result = guard.run(with_old(&old, steps)).await;
    // Also after the run of an old process, because the second release reads only this record.
    let recorded = match result {
        Ok(Ok(_)) => guard.done().await,
        _ => {
            guard.failed().await;
            Ok(())
        }
    };
    release(old).await;
    recorded?;
    result?
}

/// Runs `work` whenever this process leads under both locks, and cancels it if either is lost. It
/// waits for an old leader without a limit, and returns when `work` does, or after a shutdown.
///
/// `old` creates the old lock for each term. Only the winner of the election waits for that lock,
/// so `election.leader()` and the metrics name it as the leader while an old process still leads.
pub async fn lead_with_both<L: OldLock>(
    election: &Election,
    old: impl AsyncFn() -> Result<L>,
    mut work: impl AsyncFnMut(Term) -> Result<()>,
) -> Result<()> {
    let mut candidate = election.spawn();
    while let Some(term) = candidate.next_term().await {
        // The outer result is that of the locks, and the inner one that of the work.
        let lead = async {
            let old = timeout(WAIT, old()).await??;
            let work = async { Ok(work(term.clone()).await) };
            let result = term.run(with_old(&old, work)).await;
            release(old).await;
            result?
        };
        match lead.await {
            Ok(result) => {
                candidate.stop().await?;
                return result;
            }
            Err(error) => eprintln!("this process does not lead: {error}"),
        }
        // Another candidate may be able to get the old lock. This one competes again soon.
        candidate.resign().await;
    }
    Ok(candidate.stop().await?)
}

/// Takes the old lock, and runs `work` for as long as that lock is confirmed.
async fn with_old<T>(old: &impl OldLock, work: impl Future<Output = Result<T>>) -> Result<T> {
    let acquire = async {
        while !old.acquire().await? {
            sleep(CHECK_INTERVAL).await;
        }
        Result::<()>::Ok(())
    };
    timeout(WAIT, acquire)
        .await
        .map_err(|_| "the old lock is busy")??;
    // The grant may have taken a long time to arrive.
    confirm(old).await?;
    let watch = async {
        loop {
            sleep(CHECK_INTERVAL).await;
            confirm(old).await?;
        }
    };
    tokio::select! {
        biased;
        lost = watch => lost,
        result = work => result,
    }
}

async fn confirm(old: &impl OldLock) -> Result<()> {
    match timeout(CHECK_TIMEOUT, old.renew()).await {
        Ok(Ok(true)) => Ok(()),
        _ => Err("the old lock is lost".into()),
    }
}

/// If this fails, the lock ends with its session or its ttl.
async fn release(old: impl OldLock) {
    let _ = timeout(CHECK_TIMEOUT, old.release()).await;
}
