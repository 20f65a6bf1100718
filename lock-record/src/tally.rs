//! Finds the rejected writes of a batch, on a server that only counts the writes that it applies.
//!
//! After a partly applied batch, each writer reads its record and looks for the ID of its write. A
//! missing ID proves nothing, because later writes may have pushed it out. But once as many writers
//! have found their ID as the server has counted, all other writes were rejected.
//!
//! The writers send these reads anyway, so the tally usually costs no request. But a writer's
//! future may be dropped, or no longer polled. The writer that needs the result then reads for it.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select};
use lock_core::backend::LockKey;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::format::Record;
use crate::store::{RecordStore, WriteOutcome};

/// The outcome of a write that may have shared its request with other writes.
#[derive(Debug, Clone)]
pub struct BatchOutcome<V> {
    /// What the server's response alone says about the write.
    pub outcome: WriteOutcome<V>,
    pub(crate) tally: Option<Arc<Tally>>,
}

impl<V> BatchOutcome<V> {
    /// The outcome of the `sent` keys and texts, of which the server has applied `applied`. Give a
    /// clone to each writer.
    ///
    /// The store must never resend a write that may have been applied. The count would miss the
    /// first copy, and a release that worked could be reported as a loss.
    pub fn counted<'a>(
        applied: usize,
        sent: impl Iterator<Item = (&'a LockKey, &'a str)> + Clone,
        version: V,
    ) -> Self {
        match applied {
            0 => WriteOutcome::Rejected.into(),
            _ if applied == sent.clone().count() => WriteOutcome::Applied(version).into(),
            _ => Self {
                outcome: WriteOutcome::InDoubt,
                tally: Some(Arc::new(Tally {
                    applied,
                    sent: sent
                        .map(|(key, text)| (key.clone(), text.to_owned()))
                        .collect(),
                    reads: watch::Sender::new(HashMap::new()),
                })),
            },
        }
    }

    /// Replaces the version of an applied write.
    pub fn with_version<W>(self, version: W) -> BatchOutcome<W> {
        let outcome = match self.outcome {
            WriteOutcome::Applied(_) => WriteOutcome::Applied(version),
            WriteOutcome::Rejected => WriteOutcome::Rejected,
            WriteOutcome::InDoubt => WriteOutcome::InDoubt,
        };
        BatchOutcome {
            outcome,
            tally: self.tally,
        }
    }
}

impl<V> From<WriteOutcome<V>> for BatchOutcome<V> {
    fn from(outcome: WriteOutcome<V>) -> Self {
        Self {
            outcome,
            tally: None,
        }
    }
}

/// What the writers of a partly applied batch know about it.
#[derive(Debug)]
pub(crate) struct Tally {
    applied: usize,
    /// The key and the text of each write.
    sent: Vec<(LockKey, String)>,
    /// For the ID of each write whose record has been read: whether a read has found that ID.
    reads: watch::Sender<HashMap<String, bool>>,
}

impl Tally {
    /// Records whether the write `id` is in `record`, which was read after the batch.
    pub(crate) fn record_read(&self, id: &str, record: &Record) {
        let is_found = record.writes.iter().any(|write| write == id);
        self.reads
            .send_modify(|reads| *reads.entry(id.to_owned()).or_default() |= is_found);
    }

    /// Whether all applied writes are found. The other writers have `grace` for their own reads.
    pub(crate) async fn proves_rejection(&self, store: &impl RecordStore, grace: Duration) -> bool {
        let has_found_all = |reads: &HashMap<String, bool>| {
            reads.values().filter(|is_found| **is_found).count() == self.applied
        };
        let decided = pin!(async {
            let mut reads = self.reads.subscribe();
            let decided =
                reads.wait_for(|reads| reads.len() == self.sent.len() || has_found_all(reads));
            drop(decided.await);
        });
        let own_reads = pin!(async {
            sleep(grace).await;
            let mut reads = Vec::new();
            for (key, text) in &self.sent {
                reads.push(self.read_unless_known(store, key, text));
            }
            join_all(reads).await;
        });
        select(decided, own_reads).await;
        has_found_all(&self.reads.borrow())
    }

    /// Looks for the write of `text`. After a failure, that write counts as not found.
    async fn read_unless_known(
        &self,
        store: &impl RecordStore,
        key: &LockKey,
        text: &str,
    ) -> Option<()> {
        let id = Record::parse(text).ok()?.writes.into_iter().next()?;
        let is_known = self.reads.borrow().contains_key(&id);
        if !is_known {
            let stored = store.read(key).await.ok()??.text?;
            self.record_read(&id, &Record::parse(&stored).ok()?);
        }
        Some(())
    }
}
