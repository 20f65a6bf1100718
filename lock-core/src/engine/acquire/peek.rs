//! A read that predicts whether an attempt would be busy.

use super::Acquirer;
use crate::engine::queue::EnterError;
use crate::runtime::clock::Moment;

impl Acquirer<'_> {
    /// Whether a read shows that a single attempt would be busy. Returns `false` if in doubt, for
    /// example if the read fails, so that the caller's attempt decides or reports the error.
    pub(crate) async fn looks_busy(&self) -> bool {
        // A lock that this process is releasing still has its entry, but an attempt would wait for
        // that release.
        let local = self.context.queues.check_shared(self.key, Moment::now());
        let is_releasing = matches!(local, Err(EnterError::Releasing))
            || self.context.store.pending_releases.is_pending(self.key);
        // One holder excludes only an exclusive caller.
        !is_releasing && !self.is_shared() && self.read_holder(self.key).await.is_some()
    }
}
