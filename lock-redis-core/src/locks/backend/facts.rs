//! Asks a server for its facts, for callers that want to know them. Attempts use those that their
//! connection has: see `topology/admission.rs`.

use lock_core::backend::kit::{Boxed, boxed};
use lock_core::backend::{BackendError, LockKey, Role};

use super::Backend;
use crate::errors::{reports_demotion, unexpected_reply};
use crate::reply::Reply;
use crate::scripts;
use crate::topology::connection::facts_command;
use crate::topology::facts::{Eviction, Facts};
use crate::topology::{Request, Resend};

impl Backend {
    /// See [`LockBackend::role`](lock_core::LockBackend::role).
    pub(super) async fn read_role(&self, key: &LockKey) -> Result<Role, BackendError> {
        // The channel's name is never used as a key, and the user's permissions cover it.
        let unused_key = self.channel(key)?;
        let keys = [unused_key.as_str()];
        let request = Request::script(&scripts::ROLE, &keys, &[], Resend::AfterIdle);
        let reply = match boxed(self.deployment.run(&request)).await {
            Ok(reply) => reply,
            Err(failure) if failure.is_missing_command() => Reply::Nil,
            Err(failure) => return Err(self.request_failed(&failure)),
        };
        let identity = Facts::from_reply(&reply).and_then(|facts| facts.identity);
        let run_id = identity.map(|identity| identity.run_id);
        let server_id = run_id.or_else(|| Some(self.deployment.peer()?.to_string()));
        Ok(Role::new(reports_demotion(&reply), server_id))
    }

    /// Whether the server has a `maxmemory` and a policy other than `noeviction`. Returns `None` if
    /// the server does not report these settings.
    ///
    /// # Errors
    ///
    /// The same as those of [`inspect`](lock_core::LockBackend::inspect).
    pub fn may_evict(&self) -> Boxed<'_, Result<Option<bool>, BackendError>> {
        // Boxed, so that the code for requests stays out of the caller's crate.
        boxed(async {
            Ok(match self.facts().await?.eviction {
                Eviction::Never => Some(false),
                Eviction::Policy(_) => Some(true),
                Eviction::Denied | Eviction::Hidden => None,
            })
        })
    }

    /// In a cluster, call this on each of its [`servers`](Self::servers).
    pub(super) async fn facts(&self) -> Result<Facts, BackendError> {
        let command = [facts_command(None, self.is_native())];
        let reply = self.send_reads(&command).await?.pop();
        match reply.ok_or_else(unexpected_reply)? {
            Ok(reply) => Facts::from_reply(&reply).ok_or_else(unexpected_reply),
            Err(failure) if failure.rejects_only_this_command() => {
                Ok(Facts::from_rejection(&failure))
            }
            Err(failure) => Err(self.request_failed(&failure)),
        }
    }
}
