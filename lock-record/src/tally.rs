//! Finds the rejected writes of a batch, on a server that only counts the writes that it applies.
//!
//! After a partly applied batch, each writer reads its record and looks for the ID of its write. A
//! missing ID proves nothing, because later writes may have pushed it out. But once as many writers
//! have found their ID as the server has counted, all other writes were rejected.
//!
//! The writers send these reads anyway, so the tally costs no request.

use tokio::sync::watch;

use crate::store::WriteOutcome;

/// The outcome of a write that may have shared its request with other writes.
#[derive(Debug, Clone)]
pub struct BatchOutcome<V> {
    /// What the server's response alone says about the write.
    pub outcome: WriteOutcome<V>,
    pub(crate) tally: Option<Tally>,
}

impl<V> BatchOutcome<V> {
    /// The outcome of `sent` writes, of which the server has applied `applied`. Give a clone to
    /// each writer, and keep none.
    ///
    /// **Warning:** the store must never resend a write that may have been applied. The count would
    /// miss the first copy, and a release that worked could be reported as a loss.
    pub fn counted(applied: usize, sent: usize, version: V) -> Self {
        match applied {
            0 => WriteOutcome::Rejected.into(),
            _ if applied == sent => WriteOutcome::Applied(version).into(),
            _ => Self {
                outcome: WriteOutcome::InDoubt,
                tally: Some(Tally(watch::Sender::new(applied))),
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

/// One writer's handle to the number of applied writes that no writer has found yet. Other writers
/// may wait for it, so it must be used or dropped right after the writer's read.
#[derive(Debug, Clone)]
pub(crate) struct Tally(watch::Sender<usize>);

impl Tally {
    /// Records that this writer has found its ID.
    pub(crate) fn confirm(self) {
        self.0
            .send_modify(|missing| *missing = missing.saturating_sub(1));
    }

    /// Waits for the reads of the other writers, and returns whether they have found all applied
    /// writes.
    pub(crate) async fn proves_rejection(self) -> bool {
        let mut missing = self.0.subscribe();
        // The channel closes with its last handle, so two writers never wait for each other.
        drop(self);
        missing.wait_for(|missing| *missing == 0).await.is_ok()
    }
}
