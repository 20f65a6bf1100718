//! Batches concurrent reads into one script call.
//!
//! A read joins only a batch that is not sent yet, so it sees every change that the server made
//! before it began.
//!
//! Reads share a call under the same conditions as attempts: see `grouping.rs`. A server behind a
//! sharding proxy would report the locks of the other servers as free, and a job would run twice.

use lock_core::backend::kit::{Batches, boxed};
use lock_core::backend::{BackendError, LockKey};

use super::Backend;
use super::grouping::Group;
use crate::errors::unexpected_reply;
use crate::locks::keys::{self, Names};
use crate::reply::Reply;
use crate::scripts::{self, Script};
use crate::topology::{Request, Resend};

/// The open batches of reads.
pub(super) type Reads = Batches<(Read, Group), LockKey, BatchedRead>;

/// What a batch returns for one read.
#[derive(Clone)]
pub(super) enum BatchedRead {
    Reply(Reply),
    SendAlone,
}

/// The script of a read, and its options.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Read {
    Holder,
    Details { has_clock: bool, has_queue: bool },
}

impl Backend {
    /// Returns the script's reply for `key`, from a batch if possible. `fence` is the key of its
    /// counter.
    pub(super) async fn read(
        &self,
        read: Read,
        key: &LockKey,
        fence: &str,
    ) -> Result<Reply, BackendError> {
        let pending = self.reads.begin();
        let join = |group| {
            self.reads
                .join((read, group), key.clone(), self, Self::read_together)
        };
        if pending.expects_other_reads(key)
            && let Some(response) = self.batch_group(key).and_then(join)
            && let BatchedRead::Reply(reply) = response.await?
        {
            return Ok(reply);
        }
        let queue = read.has_queue().then(|| keys::queue(key)).transpose()?;
        let keys = Vec::from_iter([key.as_str(), fence].into_iter().chain(queue.as_deref()));
        let (script, args) = read.script();
        let request = Request::script(script, &keys, args, Resend::AfterIdle);
        boxed(self.run_in_order(&request, 2)).await
    }

    /// Sends one script call for a batch.
    async fn read_together(
        self,
        (read, _): (Read, Group),
        locks: Vec<LockKey>,
    ) -> Vec<Result<BatchedRead, BackendError>> {
        if locks.len() == 1 {
            return vec![Ok(BatchedRead::SendAlone)];
        }
        let queue = read.has_queue().then_some("queue");
        let names = Names::new(locks.iter(), ["fence"].into_iter().chain(queue));
        let keys = Vec::from_iter(locks.iter().map(LockKey::as_str).chain(names.iter()));
        let (script, args) = read.script();
        let count = locks.len().to_string();
        let mut args = args.to_vec();
        if matches!(read, Read::Details { .. }) {
            args.push(&count);
        }
        let request = Request::script(script, &keys, &args, Resend::AfterIdle);
        let result = match boxed(self.deployment.run(&request)).await {
            Ok(reply) => match reply.after_word("each") {
                Some(replies) if replies.len() == locks.len() => {
                    let replies = replies.iter().cloned();
                    return replies.map(BatchedRead::Reply).map(Ok).collect();
                }
                _ => Err(unexpected_reply()),
            },
            // The server may accept separate reads, for example if the user lacks the permission
            // for only one of the keys, or while a cluster migrates their slot.
            Err(failure) if failure.is_server_error() => {
                self.grouping.note_cross_slot(&failure);
                Ok(BatchedRead::SendAlone)
            }
            Err(failure) => Err(self.request_failed(&failure)),
        };
        vec![result; locks.len()]
    }
}

impl Read {
    /// The script, and its arguments for one lock.
    fn script(self) -> (&'static Script, &'static [&'static str]) {
        match self {
            Self::Holder => (&scripts::INSPECT, &[]),
            Self::Details { has_clock, .. } => (
                &scripts::DETAILS,
                if has_clock { &["clock"] } else { &[""] },
            ),
        }
    }

    const fn has_queue(self) -> bool {
        matches!(
            self,
            Self::Details {
                has_queue: true,
                ..
            }
        )
    }
}
