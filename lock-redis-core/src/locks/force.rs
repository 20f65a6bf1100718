//! Forced releases and revocations, for operators.

use std::time::Duration;

use lock_core::Holder;
use lock_core::backend::force::{ForceCondition, ForceOutcome, Forced, ForcedHolders};
use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind, LockKey, Ownership};
use lock_core::fencing::FencingToken;

use crate::errors::unexpected_reply;
use crate::locks::backend::Backend;
use crate::locks::script_reply::ScriptReply;
use crate::reply::Reply;
use crate::scripts::{self, Script};
use crate::topology::{Request, Resend};

const CHECK_THE_KEY: &str = "check the key and its prefix, or call `force_release_if` with \
    `deletes_data` to delete the value";

/// What happens to the entry of a holder that matches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    Delete,
    /// It gets another owner, and keeps its expiry.
    Revoke,
}

impl Backend {
    /// See [`ForceRelease::force_release`](lock_core::ForceRelease::force_release).
    pub(super) async fn force(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        let (reply, fence) = self.run_force(&scripts::FORCE, key, &[]).await?;
        Ok(parse_holder(&reply, &fence)?.map(|mut holder| {
            let fencing = holder.fencing.take();
            Forced::new(holder, fencing)
        }))
    }

    /// See [`ForceRelease::force_release_if`](lock_core::ForceRelease::force_release_if) and
    /// [`ForceRelease::revoke`](lock_core::ForceRelease::revoke).
    pub(super) async fn force_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
        removal: Removal,
    ) -> Result<ForceOutcome, BackendError> {
        let data = if condition.deletes_data && removal == Removal::Delete {
            ""
        } else {
            "unless data"
        };
        let label = condition.label.as_ref().map(|label| format!(":{label}"));
        let token = condition.token.map(|token| token.to_string());
        let (label, token) = (label.unwrap_or_default(), token.unwrap_or_default());
        let removal = match removal {
            Removal::Delete => "",
            Removal::Revoke => "revoke",
        };
        let conditions = [data, &label, &token, removal];
        let (reply, fence) = self.run_force(&scripts::FORCE_IF, key, &conditions).await?;
        let holder = |reply| parse_holder(reply, &fence);
        let Some([Reply::Number(others), Reply::Number(token), ended @ ..]) =
            reply.after_word("forced")
        else {
            return Ok(holder(&reply)?.map_or(ForceOutcome::Free, ForceOutcome::NoMatch));
        };
        let ended = ended
            .iter()
            .map(|reply| holder(reply)?.ok_or_else(unexpected_reply));
        let token = u64::try_from(*token).ok().filter(|token| *token > 0);
        Ok(ForceOutcome::Released(ForcedHolders::new(
            ended.collect::<Result<_, _>>()?,
            usize::try_from(*others).unwrap_or_default(),
            token.map(FencingToken::new),
        )))
    }

    /// Returns the reply of `script`, and the key of the fencing counter.
    async fn run_force(
        &self,
        script: &Script,
        key: &LockKey,
        conditions: &[&str],
    ) -> Result<(Reply, String), BackendError> {
        if self.is_native() {
            return Err(BackendError::new(
                BackendErrorKind::Unsupported,
                "forced releases with `with_native_commands`, because they need scripts",
            ));
        }
        let fence = self.fence(key)?;
        let channel = self.channel(key)?;
        let publish = self.publish().argument();
        let counter_ttl = self.counter_ttl(Duration::ZERO);
        let args = [&[channel.as_str(), publish, &counter_ttl], conditions].concat();
        let keys = [key.as_str(), &fence];
        let reply = self
            .run(&Request::script(script, &keys, &args, Resend::Never))
            .await?;
        Ok((reply, fence))
    }
}

/// Returns the holder in a reply, or `None` if the lock is free. `fence` is the key of the fencing
/// counter.
fn parse_holder(reply: &Reply, fence: &str) -> Result<Option<Holder>, BackendError> {
    match ScriptReply::parse(reply, fence) {
        Ok(ScriptReply::Busy(holder)) => Ok(Some(holder)),
        Ok(ScriptReply::Owner(Ownership::Absent)) => Ok(None),
        Ok(_) => Err(unexpected_reply()),
        Err(error) if error.known_cause() == Some(BackendErrorCause::Data) => {
            Err(error.with_advice(CHECK_THE_KEY))
        }
        Err(error) => Err(error),
    }
}
