//! Batches concurrent reads into one script call.
//!
//! A read joins only a batch that is not sent yet, so it sees every change that the server made
//! before it began.
//!
//! Reads share a call under the same conditions as attempts: see `batches.rs`. A server behind a
//! sharding proxy would report the locks of the other servers as free, and a job would run twice.

use lock_core::backend::kit::Batches;
use lock_core::backend::{BackendError, LockKey};

use super::Backend;
use crate::errors::unexpected_reply;
use crate::locks::keys::Names;
use crate::reply::Reply;
use crate::scripts;

/// The open batches of reads, by kind and slot. A reply of `None` means that the read must be sent
/// alone.
pub(super) type Reads = Batches<(Read, u16), LockKey, Option<Reply>>;

/// The script of a read, and its options.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Read {
    Holder,
    Details {
        clock: &'static str,
        has_queue: bool,
    },
}

impl Backend {
    /// Returns the script's reply for `key`: from a batch if possible, and otherwise from `alone`.
    /// The caller must have checked that the key can have a [counter](Self::fence).
    pub(super) async fn read<F: Future<Output = Result<Reply, BackendError>>>(
        &self,
        read: Read,
        key: &LockKey,
        alone: impl FnOnce() -> F,
    ) -> Result<Reply, BackendError> {
        let pending = self.reads.begin();
        let join = |slot| {
            self.reads
                .join((read, slot), key.clone(), self, Self::read_together)
        };
        if pending.expects_other_reads(key)
            && let Some(reply) = self.slot_for_batch(key).and_then(join)
            && let Some(reply) = reply.await?
        {
            return Ok(reply);
        }
        alone().await
    }

    /// Sends one script call for a batch.
    async fn read_together(
        self,
        (read, _): (Read, u16),
        locks: Vec<LockKey>,
    ) -> Vec<Result<Option<Reply>, BackendError>> {
        if locks.len() == 1 {
            return vec![Ok(None)];
        }
        let count = locks.len().to_string();
        let (script, args, queue) = match read {
            Read::Holder => (&scripts::INSPECT, Vec::new(), None),
            Read::Details { clock, has_queue } => {
                let queue = has_queue.then_some("queue");
                (&scripts::DETAILS, vec![clock, &count], queue)
            }
        };
        let names = Names::new(locks.iter(), ["fence"].into_iter().chain(queue));
        let keys = locks.iter().map(LockKey::as_str);
        let keys: Vec<_> = keys.chain(names.iter()).collect();
        let result = match self.try_run(script, &keys, &args).await {
            Ok(Ok(reply)) => match reply.after_word("each") {
                Some(replies) if replies.len() == locks.len() => {
                    return replies.iter().cloned().map(Some).map(Ok).collect();
                }
                _ => Err(unexpected_reply()),
            },
            // The server may accept separate reads, for example if the user lacks the permission
            // for only one of the keys, or while a cluster migrates their slot.
            Ok(Err(failure)) if failure.is_server_error() => {
                self.note_cross_slot(&failure);
                Ok(None)
            }
            Ok(Err(failure)) => Err(self.request_failed(&failure)),
            Err(error) => Err(error),
        };
        vec![result; locks.len()]
    }
}
