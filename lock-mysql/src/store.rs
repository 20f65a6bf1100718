//! The table as a `RecordStore`.

use std::sync::Arc;

use async_trait::async_trait;
use lock_core::backend::force::Finding;
use lock_core::backend::kit::{Batches, boxed};
use lock_core::backend::{BackendError, Capabilities, LockKey, SharedRuntime};
use lock_record::{BatchOutcome, Draft, RecordStore, Stamp, Stored, WriteOutcome};

use crate::diagnosis::diagnose;
use crate::recovery::Recovery;
use crate::table::{Table, Version, Write};

/// On average, one in this many new rows starts a cleanup.
const CLEANING: u64 = 64;

/// A connection runs one statement at a time. At high latency the batches must grow, and not their
/// number: otherwise statements time out in the pool's queue.
pub(crate) const MAX_BATCH: usize = 128;
const BATCHES_IN_FLIGHT: usize = 2;

/// A longer write is sent on its own, so that a batch stays below 1 MiB, a usual
/// `max_allowed_packet`. A statement has each record once and each key three times, in hex.
const MAX_BATCHED_BYTES: usize = 3000;

#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) table: Table,
    pub(crate) recovery: Arc<Recovery>,
    runtime: SharedRuntime,
    reads: Batches<(), LockKey, Option<Stored<Version>>>,
    /// Grouped by whether they create a row.
    writes: Batches<bool, Write, BatchOutcome<Version>>,
}

impl Rows {
    pub(crate) fn new(table: Table, runtime: SharedRuntime) -> Self {
        Self {
            recovery: Recovery::new(table.clone(), runtime.clone()),
            table,
            runtime,
            reads: Batches::new(MAX_BATCH).with_max_in_flight(BATCHES_IN_FLIGHT),
            writes: Batches::new(MAX_BATCH).with_max_in_flight(BATCHES_IN_FLIGHT),
        }
    }

    async fn send(&self, write: Write) -> Result<BatchOutcome<Version>, BackendError> {
        let (pending, creates) = (self.writes.begin(), write.expected.is_none());
        let bytes = write
            .key
            .as_str()
            .len()
            .saturating_mul(3)
            .saturating_add(write.record.len());
        if !pending.is_alone()
            && bytes <= MAX_BATCHED_BYTES
            && let Some(answer) = self
                .writes
                .join(creates, write.clone(), &self.table, write_batch)
        {
            match answer.await {
                // Another row of the batch may be locked.
                Err(error) if !error.may_have_been_applied() => {}
                answer => return answer,
            }
        }
        self.table.write(&[write]).await
    }
}

async fn write_batch(
    table: Table,
    _creates: bool,
    writes: Vec<Write>,
) -> Vec<Result<BatchOutcome<Version>, BackendError>> {
    vec![table.write(&writes).await; writes.len()]
}

async fn read_batch(
    table: Table,
    (): (),
    keys: Vec<LockKey>,
) -> Vec<Result<Option<Stored<Version>>, BackendError>> {
    match table.read(&keys).await {
        Ok(rows) => keys
            .iter()
            .map(|key| Ok(rows.get(key.as_str()).cloned()))
            .collect(),
        Err(error) => vec![Err(error); keys.len()],
    }
}

#[async_trait]
impl RecordStore for Rows {
    type Version = Version;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<Version>>, BackendError> {
        let pending = self.reads.begin();
        if !pending.is_alone()
            && let Some(answer) = self.reads.join((), key.clone(), &self.table, read_batch)
        {
            return answer.await;
        }
        let rows = self.table.read(std::slice::from_ref(key)).await?;
        Ok(rows.into_values().next())
    }

    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&Version>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<Version>, BackendError> {
        Ok(self.__write_batched(key, expected, draft).await?.outcome)
    }

    async fn __write_batched(
        &self,
        key: &LockKey,
        expected: Option<&Version>,
        draft: Draft<'_>,
    ) -> Result<BatchOutcome<Version>, BackendError> {
        let write = Write {
            key: key.clone(),
            record: draft.text.to_owned(),
            lasts: draft.lasts(),
            expected: expected.map(|it| it.number),
        };
        let is_held = !write.lasts.is_zero();
        let mut batch = self.send(write).await?;
        if let WriteOutcome::Applied(version) = &mut batch.outcome {
            // A waiter can enter the queue at any time while the lock is held.
            version.is_reserved |= is_held;
        }
        if expected.is_none() && getrandom::u64().is_ok_and(|it| it.is_multiple_of(CLEANING)) {
            let table = self.table.clone();
            self.runtime
                .handle()
                .spawn(boxed(async move { table.clean().await }));
        }
        Ok(batch)
    }

    fn proves_rejections(&self) -> bool {
        true
    }

    async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        self.table.now().await.map(Some)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Stored<Version>>, BackendError> {
        Ok(self.table.list(prefix).await?.into_values().collect())
    }

    async fn diagnose(&self, _key: &LockKey) -> Vec<Finding> {
        diagnose(&self.table, &self.recovery).await
    }

    fn is_reserved(&self, version: &Version) -> bool {
        version.is_reserved
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_survives_restart(true)
            .with_any_runtime(true)
    }

    fn address(&self) -> Option<String> {
        Some(self.table.url().to_string())
    }
}
