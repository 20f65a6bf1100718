//! All holders and waiters of a lock, for operators.
//!
//! The stored format does not record when a lock was granted. The fencing counter serves as that
//! timestamp: a grant sets it to the server's clock, and renewals do not change its value.

use std::time::Duration;

use lock_core::backend::force::{Age, HolderDetails, LockDetails, WaiterDetails};
use lock_core::backend::{BackendError, LockKey};

use super::Backend;
use super::reads::Read;
use crate::errors::unexpected_reply;
use crate::locks::script_reply::{ScriptReply, is_ours};
use crate::reply::Reply;
use crate::scripts::arguments::from_limit;

impl Backend {
    /// See [`ForceRelease::details`](lock_core::ForceRelease::details).
    pub(super) async fn read_details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        if self.is_native() {
            return Ok(LockDetails::from_holder(self.read_holder(key).await?));
        }
        let fence = self.fence(key)?;
        let read = Read::Details {
            has_clock: self.has_clock(),
            has_queue: self.has_queues(),
        };
        parse(&self.read(read, key, &fence).await?, &fence)
    }
}

/// Parses the reply of `lua/details.lua`.
fn parse(reply: &Reply, fence: &str) -> Result<LockDetails, BackendError> {
    let Some(
        [
            Reply::Number(now),
            Reply::Number(more_holders),
            Reply::Number(more_waiters),
            items @ ..,
        ],
    ) = reply.after_word("details")
    else {
        return ScriptReply::parse(reply, fence).and(Err(unexpected_reply()));
    };
    let now = u64::try_from(*now).unwrap_or_default();
    let (mut holders, mut waiters) = (Vec::new(), Vec::new());
    for item in items {
        if let Some([Reply::Number(limit), Reply::Number(arrival)]) = item.after_word("waiter") {
            let waited = u64::try_from(*arrival)
                .ok()
                .and_then(|it| now.checked_sub(it));
            let waited = waited.map(Duration::from_micros);
            waiters.push(WaiterDetails::new(waited, from_limit(*limit)));
        } else {
            holders.push(parse_holder(item, now, fence)?);
        }
    }
    // A holder without a counter may use another prefix, in which case its queue has another key
    // too.
    let has_counter = holders.iter().all(|one| one.holder.fencing.is_some());
    let are_known = *more_waiters >= 0 && (has_counter || !waiters.is_empty());
    let mut details = LockDetails::new(holders, are_known.then_some(waiters));
    details.more_holders = u32::try_from(*more_holders).unwrap_or_default();
    details.more_waiters = u32::try_from(*more_waiters).unwrap_or_default();
    Ok(details)
}

fn parse_holder(item: &Reply, now: u64, fence: &str) -> Result<HolderDetails, BackendError> {
    let (ScriptReply::Busy(holder), Some([Reply::Text(owner), .., Reply::Number(limit)])) =
        (ScriptReply::parse(item, fence)?, item.after_word("busy"))
    else {
        return Err(unexpected_reply());
    };
    // Another library does not set the counter, so its value is that of an earlier grant.
    let token = holder.fencing.filter(|_| is_ours(owner));
    let age = token.and_then(|token| Age::of_token(token, now));
    // A shared lock has the token of its first holder, which may have released it since.
    let age = age.map(|age| {
        if *limit == 1 {
            age
        } else {
            Age::at_most(age.time)
        }
    });
    Ok(HolderDetails::new(holder, age, from_limit(*limit)))
}
