//! Taking a lock from its holder, for operators.

use std::time::Duration;

use lock_core::{BackendError, BackendErrorKind, Forced, LockKey, Ownership};

use crate::driver::Client;
use crate::errors::unexpected_reply;
use crate::locks::backend::Backend;
use crate::locks::script_reply::ScriptReply;
use crate::locks::scripts;

impl<C: Client> Backend<C> {
    /// See [`ForceRelease::force_release`](lock_core::ForceRelease::force_release).
    pub async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        self.force(key, "").await
    }

    /// See [`force_release_unless_data`](lock_core::ForceRelease::force_release_unless_data).
    pub async fn force_release_unless_data(
        &self,
        key: &LockKey,
    ) -> Result<Option<Forced>, BackendError> {
        self.force(key, "unless data").await
    }

    /// `condition` is the last argument of the script.
    async fn force(&self, key: &LockKey, condition: &str) -> Result<Option<Forced>, BackendError> {
        if self.is_native() {
            return Err(BackendError::new(
                BackendErrorKind::Unsupported,
                "taking a lock from its holder without scripts",
            ));
        }
        let (fence, (channel, publish)) = (self.fence(key)?, self.wake(key)?);
        let keep = self.counter_ttl(Duration::ZERO);
        let args = [channel.as_str(), publish, &keep, condition];
        let reply = self
            .run(&scripts::FORCE, &[key.as_str(), &fence], &args)
            .await?;
        match ScriptReply::parse(&reply, &fence)? {
            ScriptReply::Busy(mut holder) => {
                let fencing = holder.fencing.take();
                Ok(Some(Forced::new(holder, fencing)))
            }
            ScriptReply::Owner(Ownership::Absent) => Ok(None),
            _ => Err(unexpected_reply()),
        }
    }
}
