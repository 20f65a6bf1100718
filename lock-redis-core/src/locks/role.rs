//! Asking whether the server is a replica, for quorums.

use lock_core::{BackendError, LockKey};

use crate::driver::Client;
use crate::errors::reports_demotion;
use crate::locks::backend::Backend;
use crate::locks::scripts;

impl<C: Client> Backend<C> {
    /// See [`LockBackend::is_replica`](lock_core::LockBackend::is_replica).
    pub async fn is_replica(&self, key: &LockKey) -> Result<bool, BackendError> {
        // No key has the name of a channel, and the user has the rights for it.
        let (unused_key, _) = self.wake(key)?;
        match self.try_run(&scripts::ROLE, &[&unused_key], &[]).await? {
            Ok(reply) => Ok(reports_demotion(&reply)),
            Err(failure) if failure.is_missing_command() => Ok(false),
            Err(failure) => Err(self.request_failed(&failure)),
        }
    }
}
