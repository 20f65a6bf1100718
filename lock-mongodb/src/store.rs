//! The collection as a `RecordStore`.
//!
//! A connection of the driver carries one command at a time. So all reads and writes are sent in
//! batches, even if a batch has only one request: the renewals of any number of locks then need one
//! connection, one round trip and one wait for the majority.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use lock_core::backend::force::Finding;
use lock_core::backend::kit::{Batches, explain_timeout};
use lock_core::backend::{BackendError, Capabilities, LockKey, Wakeups};
use lock_record::{
    BatchOutcome, Draft, FeedWakeups, RecordStore, Stamp, Stored, WriteOutcome, random_version,
};
use tokio::sync::OnceCell;

use crate::changes::Changes;
use crate::connection::Server;
use crate::diagnosis::diagnose;
use crate::error::no_answer;
use crate::{documents, layout};

const MAX_BATCH: usize = 1000;

/// The limit applies per runtime, so renewals on their own thread never wait behind attempts.
const BATCHES_IN_FLIGHT: usize = 2;

/// A longer record is written alone, so that a command stays below the server's limit of 16 MiB.
const MAX_BATCHED_BYTES: usize = 12_000;

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) server: Server,
    pub(crate) wakeups: Option<Arc<dyn Wakeups>>,
    /// Set once the collection has passed its check.
    checked: OnceCell<()>,
    reads: Batches<(), LockKey, Option<Stored<i64>>>,
    writes: Batches<(), documents::Write, BatchOutcome<()>>,
}

impl Store {
    pub(crate) fn new(server: Server) -> Self {
        let wakeups = FeedWakeups::new(Changes(server.clone()), server.runtime.clone());
        Self {
            server,
            wakeups: Some(Arc::new(wakeups)),
            checked: OnceCell::new(),
            reads: Batches::new(MAX_BATCH).with_max_in_flight(BATCHES_IN_FLIGHT),
            writes: Batches::new(MAX_BATCH).with_max_in_flight(BATCHES_IN_FLIGHT),
        }
    }

    pub(crate) async fn check_once(&self) -> Result<(), BackendError> {
        let check = || Box::pin(async { layout::check(&self.server).await.map(drop) });
        self.checked.get_or_try_init(check).await.copied()
    }

    /// Runs `request` once the client has connected and has checked the collection. A batch runs in
    /// its own task, so on a timeout it could not tell lock-core that it was still connecting.
    async fn when_ready<T>(
        &self,
        request: impl Future<Output = Result<T, BackendError>>,
    ) -> Result<T, BackendError> {
        let call = async {
            self.server.connect().await?;
            self.check_once().await?;
            request.await
        };
        explain_timeout(call, no_answer).await
    }
}

async fn read_batch(
    server: Server,
    (): (),
    keys: Vec<LockKey>,
) -> Vec<Result<Option<Stored<i64>>, BackendError>> {
    let found = documents::read(&server, &keys)
        .await
        .map(HashMap::<_, _>::from_iter);
    let answer = |key: &LockKey| {
        Ok(found
            .as_ref()
            .map_err(Clone::clone)?
            .get(key.as_str())
            .cloned())
    };
    keys.iter().map(answer).collect()
}

async fn write_batch(
    server: Server,
    (): (),
    writes: Vec<documents::Write>,
) -> Vec<Result<BatchOutcome<()>, BackendError>> {
    let count = writes.len();
    let results = documents::write(&server, writes).await;
    results.unwrap_or_else(|error| vec![Err(error); count])
}

fn no_runtime() -> BackendError {
    BackendError::permanent("called outside a tokio runtime")
}

#[async_trait]
impl RecordStore for Store {
    type Version = i64;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<i64>>, BackendError> {
        self.when_ready(async {
            let answer = self.reads.join((), key.clone(), &self.server, read_batch);
            answer.ok_or_else(no_runtime)?.await
        })
        .await
    }

    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&i64>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<i64>, BackendError> {
        Ok(self.__write_batched(key, expected, draft).await?.outcome)
    }

    async fn __write_batched(
        &self,
        key: &LockKey,
        expected: Option<&i64>,
        draft: Draft<'_>,
    ) -> Result<BatchOutcome<i64>, BackendError> {
        let version = random_version()?.cast_signed();
        let statement = documents::statement(key, expected.copied(), version, draft);
        let write = (statement, (key.clone(), draft.text.to_owned()));
        let outcome = self.when_ready(async {
            if draft.text.len() > MAX_BATCHED_BYTES {
                let mut results = documents::write(&self.server, vec![write]).await?;
                return results.remove(0);
            }
            let answer = self.writes.join((), write, &self.server, write_batch);
            answer.ok_or_else(no_runtime)?.await
        });
        Ok(outcome.await?.with_version(version))
    }

    fn proves_rejections(&self) -> bool {
        true
    }

    async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        let now = explain_timeout(documents::now(&self.server), no_answer);
        now.await.map(Some)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Stored<i64>>, BackendError> {
        let found = self
            .when_ready(documents::list(&self.server, prefix))
            .await?;
        Ok(found.into_iter().map(|(_, stored)| stored).collect())
    }

    async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
        diagnose(&self.server, key).await
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.wakeups.clone()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_survives_restart(true)
            .with_any_runtime(true)
            .with_merged_renewals(true)
    }

    fn address(&self) -> Option<String> {
        Some(self.server.url().to_string())
    }
}
