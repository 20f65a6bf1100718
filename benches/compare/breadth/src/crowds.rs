//! The rows in which `n` callers wait, or `n` locks end at once.

use std::time::Duration;

use fencelock::{LockError, LockGuard, LockOptions, Locks, blocking};
use futures_util::future::try_join_all;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::stage::{Reading, Result, Stage, TTL, expect, name};

/// How long waiters get to subscribe and to enter the store's queues.
const QUEUEING: Duration = Duration::from_secs(2);

impl Stage<'_> {
    /// Measures the time from the release of `n` locks until a task for each has had its turn.
    pub(crate) async fn waiters<F>(&self, turn: impl Fn(usize) -> F) -> Result<Reading>
    where
        F: Future<Output = std::result::Result<(), LockError>> + Send + 'static,
    {
        let guards = self.acquire_all(&self.other).await?;
        let waiters = JoinSet::from_iter((0..self.n).map(turn));
        sleep(QUEUEING).await;
        self.measure(async || {
            try_join_all(guards.into_iter().map(LockGuard::release)).await?;
            Ok(waiters
                .join_all()
                .await
                .into_iter()
                .try_for_each(|turn| turn)?)
        })
        .await
    }

    /// Measures the time from the release of one of `n` locks until a waiter for any is done.
    pub(crate) async fn wait_for_any(&self) -> Result<Reading> {
        let mut guards = self.acquire_all(&self.other).await?;
        let any = self.locks.any(self.names());
        let waiter = tokio::spawn(async move { any.acquire().await });
        sleep(QUEUEING).await;
        let released = guards.swap_remove(self.n / 2);
        let reading = self.measure(async || {
            released.release().await?;
            Ok(waiter.await??.release().await?)
        });
        let reading = reading.await?;
        try_join_all(guards.into_iter().map(LockGuard::release)).await?;
        Ok(reading)
    }

    /// Measures a shutdown that has to release `n` locks.
    pub(crate) async fn shutdown(&self) -> Result<Reading> {
        let locks = self.own_locks();
        let _guards = self.acquire_all(&locks).await?;
        self.measure(async || expect(locks.shutdown().await)).await
    }

    /// The same through the blocking API.
    pub(crate) async fn blocking_shutdown(&self) -> Result<Reading> {
        let locks = self.own_locks();
        let _guards = self.acquire_all(&locks).await?;
        let locks = blocking::Locks::new(locks)?;
        self.measure(async || expect(tokio::task::block_in_place(|| locks.shutdown())))
            .await
    }

    /// Locks whose shutdown does not affect other rows.
    fn own_locks(&self) -> Locks {
        let options = LockOptions::default().with_ttl(TTL);
        let locks = Locks::from_arc(self.client.store.backend());
        locks.with_options(options).with_prefix(&self.prefix)
    }

    async fn acquire_all(&self, locks: &Locks) -> Result<Vec<LockGuard>> {
        self.all(async |number| Ok(locks.lock(name(number)).acquire().await?))
            .await
    }
}
