//! The table as a `RecordStore`.

use async_trait::async_trait;
use lock_core::backend::SharedRuntime;
use lock_core::backend::force::Finding;
use lock_core::backend::kit::Batches;
use lock_core::{BackendError, Capabilities, LockKey};
use lock_record::{Draft, RecordStore, Stamp, Stored};

use crate::diagnosis::diagnose;
use crate::table::{Table, Update, Write};

/// One in so many new rows starts a cleaning.
const CLEANING: u64 = 64;

#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) table: Table,
    runtime: SharedRuntime,
    updates: Batches<(), Update, Option<u64>>,
}

impl Rows {
    pub(crate) fn new(table: Table, runtime: SharedRuntime) -> Self {
        Self {
            table,
            runtime,
            updates: Batches::new(32),
        }
    }

    async fn update(&self, update: Update) -> Result<Option<u64>, BackendError> {
        let pending = self.updates.begin();
        if !pending.is_alone()
            && let Some(answer) = self.updates.join((), update.clone(), &self.table, together)
        {
            match answer.await {
                // Another row of the batch may be locked.
                Err(error) if !error.may_have_been_applied() => {}
                answer => return answer,
            }
        }
        self.table.update(&[update]).await
    }
}

async fn together(
    table: Table,
    (): (),
    updates: Vec<Update>,
) -> Vec<Result<Option<u64>, BackendError>> {
    vec![table.update(&updates).await; updates.len()]
}

#[async_trait]
impl RecordStore for Rows {
    type Version = u64;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<u64>>, BackendError> {
        self.table.read(key).await
    }

    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&u64>,
        draft: Draft<'_>,
    ) -> Result<Option<u64>, BackendError> {
        let write = Write {
            key: key.clone(),
            record: draft.text.to_owned(),
            lasts: draft.lasts(),
        };
        if let Some(expected) = expected {
            return self.update((write, *expected)).await;
        }
        let version = self.table.insert(&write).await?;
        if version.is_some_and(|random| random.is_multiple_of(CLEANING)) {
            let table = self.table.clone();
            self.runtime
                .handle()
                .spawn(async move { table.clean().await });
        }
        Ok(version)
    }

    async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        self.table.now().await.map(Some)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Stored<u64>>, BackendError> {
        self.table.list(prefix).await
    }

    async fn diagnose(&self, _key: &LockKey) -> Vec<Finding> {
        diagnose(&self.table).await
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
