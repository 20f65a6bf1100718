//! A read that predicts whether an attempt would be busy.

use super::Acquirer;
use crate::runtime::clock::Moment;

impl Acquirer<'_> {
    /// Whether a read shows that a single attempt would be busy. Returns `false` if in doubt, for
    /// example if the read fails, so that the caller's attempt decides or reports the error.
    pub(crate) async fn looks_busy(&self) -> bool {
        // If this process holds the lock, an attempt is busy without a request. If it is releasing
        // the lock, the entry still exists, but an attempt would wait for that release.
        let local = self.context.queues.check_shared(self.key, Moment::now());
        let is_local = local.is_err() || self.context.store.pending_releases.is_pending(self.key);
        // One holder excludes only an exclusive caller.
        !is_local && !self.is_shared() && self.read_holder(self.key).await.is_some()
    }
}
