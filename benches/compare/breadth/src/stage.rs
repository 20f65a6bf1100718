//! The clients and the steps that a row uses for one measurement.

use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use fencelock::{Connector, DistributedLock, LockKey, LockOptions, Locks, Per, Store, blocking};
use futures_util::future::try_join_all;

use crate::meter::{Counts, Meter};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// So long that no lock is renewed or expires during a measurement.
pub(crate) const TTL: Duration = Duration::from_secs(600);

/// How long the background requests of the preparation get to finish.
const SETTLING: Duration = Duration::from_millis(20);

/// A client of a store.
pub(crate) struct Client {
    url: String,
    pub(crate) store: Store,
}

impl Client {
    pub(crate) async fn connect(url: &str) -> Result<Self> {
        let url = format!("{url}?recovery_pause=0");
        let store = Connector::new(&url).connect().await?;
        Ok(Self { url, store })
    }

    pub(crate) fn locks(&self, prefix: &str) -> Locks {
        let options = LockOptions::default().with_ttl(TTL).with_wait(TTL);
        self.store.locks().with_options(options).with_prefix(prefix)
    }
}

pub(crate) struct Reading {
    /// Zero unless the client is behind the meter.
    pub(crate) counts: Counts,
    pub(crate) time: Duration,
}

pub(crate) struct Stage<'a> {
    /// The size of the input.
    pub(crate) n: usize,
    /// No other measurement has this prefix.
    pub(crate) prefix: String,
    /// The client that is measured, and its locks under the prefix.
    pub(crate) client: &'a Client,
    pub(crate) locks: Locks,
    /// The locks of another client, which prepares the store.
    pub(crate) other: Locks,
    pub(crate) meter: &'a Meter,
    /// The path of the command `fencelock`.
    pub(crate) command: &'a Path,
}

impl Stage<'_> {
    pub(crate) async fn measure<T>(
        &self,
        work: impl AsyncFnOnce() -> Result<T>,
    ) -> Result<Reading> {
        tokio::time::sleep(SETTLING).await;
        self.meter.take();
        let start = Instant::now();
        let _output = work().await?;
        Ok(Reading {
            time: start.elapsed(),
            counts: self.meter.take(),
        })
    }

    /// Measures `n` concurrent calls. Each gets its number.
    pub(crate) async fn each<T>(&self, call: impl AsyncFn(usize) -> Result<T>) -> Result<Reading> {
        self.measure(async || self.all(call).await).await
    }

    /// Makes `n` concurrent calls. Each gets its number.
    pub(crate) async fn all<T>(&self, call: impl AsyncFn(usize) -> Result<T>) -> Result<Vec<T>> {
        // Each future gets a box, because the ones of locks are large.
        try_join_all((0..self.n).map(|number| Box::pin(call(number)))).await
    }

    /// Measures `n` blocking calls, one after the other.
    pub(crate) async fn blocking(
        &self,
        call: fn(blocking::DistributedLock) -> Result<()>,
    ) -> Result<Reading> {
        let locks = blocking::Locks::new(self.locks.clone())?;
        let calls = || (0..self.n).try_for_each(|number| call(locks.lock(name(number))));
        self.measure(async || tokio::task::block_in_place(calls))
            .await
    }

    /// Measures the command. `words` begins with its subcommand.
    pub(crate) async fn command(&self, words: &str) -> Result<Reading> {
        let mut words = words.split_whitespace();
        let mut command = Command::new(self.command);
        command.args(words.next());
        command.args(["--url", &self.client.url, "--prefix", &self.prefix]);
        command.args(words);
        self.measure(async || match command.output()? {
            output if output.status.success() => Ok(()),
            output => Err(String::from_utf8_lossy(&output.stderr).into()),
        })
        .await
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        (0..self.n).map(name)
    }

    pub(crate) fn lock(&self, number: usize) -> DistributedLock {
        self.locks.lock(name(number))
    }

    pub(crate) fn key(&self, number: usize) -> LockKey {
        self.lock(number).key().clone()
    }

    /// Lets the other client hold the first `count` locks.
    pub(crate) async fn hold(&self, count: usize) -> Result<()> {
        hold((0..count).map(|number| self.other.lock(name(number)))).await
    }

    /// Lets the other client hold the first lock with `n` readers.
    pub(crate) async fn hold_shared(&self) -> Result<()> {
        hold((0..self.n).map(|_| self.other.lock(name(0)).shared())).await
    }

    /// Lets the other client run `n` jobs.
    pub(crate) async fn run_jobs(&self) -> Result<()> {
        let job = async |number| expect(run_job(self.other.lock(name(number))).await?);
        self.all(job).await.map(drop)
    }
}

async fn hold(locks: impl Iterator<Item = DistributedLock>) -> Result<()> {
    let guards = locks.map(|lock| Box::pin(async move { lock.acquire().await }));
    for guard in try_join_all(guards).await? {
        guard.leave_to_expire();
    }
    Ok(())
}

/// Returns whether the job has run.
pub(crate) async fn run_job(lock: DistributedLock) -> Result<bool> {
    let job = lock.once_per(Per::Month);
    let result = job.with(async |_| Ok::<_, fencelock::LockError>(())).await;
    Ok(result?.is_some())
}

/// The name of a lock. Names sort like their numbers.
pub(crate) fn name(number: usize) -> String {
    format!("k{number:07}")
}

/// Fails a row that has not done what it claims to measure.
pub(crate) fn expect(is_right: bool) -> Result<()> {
    is_right.then_some(()).ok_or("unexpected result".into())
}
