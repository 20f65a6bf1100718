//! Querying a server's role and identity, for quorums.

use lock_core::backend::kit::boxed;
use lock_core::backend::{BackendError, LockKey, Role};

use crate::driver::Client;
use crate::errors::reports_demotion;
use crate::locks::backend::Backend;
use crate::locks::scripts;
use crate::reply::Reply;

impl<C: Client> Backend<C> {
    /// See [`LockBackend::role`](lock_core::LockBackend::role).
    pub async fn role(&self, key: &LockKey) -> Result<Role, BackendError> {
        // The channel's name is never used as a key, and the user's permissions cover it.
        let (unused_key, _) = self.wake(key)?;
        let reply = match boxed(self.try_run(&scripts::ROLE, &[&unused_key], &[])).await? {
            Ok(reply) => reply,
            Err(failure) if failure.is_missing_command() => Reply::Nil,
            Err(failure) => return Err(self.request_failed(&failure)),
        };
        let server_id = run_id(&reply).or_else(|| self.peer());
        Ok(Role::new(reports_demotion(&reply), server_id))
    }
}

/// The random ID that the server has chosen at its start. A placeholder of one repeated digit does
/// not count, because other servers of the same service would have it too.
fn run_id(reply: &Reply) -> Option<String> {
    let Reply::List(parts) = reply else {
        return None;
    };
    match parts.as_slice() {
        [_, Reply::Text(id)] if id.iter().any(|digit| Some(digit) != id.first()) => {
            String::from_utf8(id.clone()).ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_is_no_run_id() {
        let of = |id: &str| {
            let parts = ["primary", id].map(|part| Reply::Text(part.into()));
            run_id(&Reply::List(parts.into()))
        };
        assert_eq!(of("0f3a").as_deref(), Some("0f3a"));
        assert_eq!((of(""), of("0000")), (None, None));
    }
}
