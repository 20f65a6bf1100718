//! Releases a lock by force, or revokes it. The keys of waiters are not deleted, because an old
//! version of `etcdctl lock` would not notice that its key is gone.

use lock_core::backend::force::{ForceCondition, ForceOutcome, ForcedHolders};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, Owner};

use super::holders::longest;
use super::{Outcome, Store, has_no_new_key};
use crate::client::messages::RequestOp;
use crate::client::{Effect, Keys};
use crate::entry::{Entry, first_token};

/// etcd's default limit of operations in a transaction.
const MAX_OPERATIONS: usize = 128;

impl Store {
    pub(crate) async fn force(
        &self,
        lock: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let directory = self.folder.directory(lock);
        let (mut entries, _) = self.read(&directory).await?;
        loop {
            entries.check()?;
            let matches = |entry: &&Entry| condition.matches(&entry.holder());
            let (ended, others): (Vec<_>, Vec<_>) =
                entries.holders().into_iter().partition(matches);
            let Some(newest) = ended.last() else {
                let holder = longest(self.describe_all(&others).await?);
                return Ok(holder.map_or(ForceOutcome::Free, ForceOutcome::NoMatch));
            };
            if newest.is_nested {
                let key = String::from_utf8_lossy(&newest.stored.key);
                let why = format!(
                    "the lock is busy because of {key:?}, another lock whose etcd key is \
                     nested below this lock's path"
                );
                return Err(BackendError::permanent(why).with_advice("release that lock"));
            }
            let deletions = if others.is_empty() && newest.value.is_some() {
                vec![Keys::beginning_with(&directory.ours()).delete()]
            } else if ended.len() <= MAX_OPERATIONS {
                ended
                    .iter()
                    .map(|it| Keys::one(&it.stored.key).delete())
                    .collect()
            } else {
                let what = format!(
                    "removing more than {MAX_OPERATIONS} holders in one forced release, unless \
                     it removes all holders of the lock"
                );
                return Err(BackendError::new(BackendErrorKind::Unsupported, what));
            };
            // While a holder stays, the lock keeps its token.
            let witnesses = others.last().into_iter().chain([newest]);
            let mut conditions: Vec<_> = witnesses.map(|it| it.stored.is_unchanged()).collect();
            if condition.label.is_some() {
                conditions.push(has_no_new_key(&directory, &entries));
            }
            let holders = self.describe_all(&ended).await?;
            match self
                .change(&directory, conditions, deletions, Effect::Changes)
                .await?
            {
                Outcome::Applied(deleted) => {
                    let token = others.is_empty().then(|| first_token(deleted.revision()));
                    let forced = ForcedHolders::new(holders, others.len(), token);
                    return Ok(ForceOutcome::Released(forced));
                }
                Outcome::Refused(now) => entries = now,
            }
        }
    }

    /// An entry stays on its lease. So it also outlasts a renewal that has read the entry already,
    /// and still keeps that lease alive.
    pub(crate) async fn revoke(
        &self,
        lock: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let directory = self.folder.directory(lock);
        let (mut entries, _) = self.read(&directory).await?;
        loop {
            entries.check()?;
            let matches = |entry: &&Entry| condition.matches(&entry.holder());
            let (revoked, others): (Vec<_>, Vec<_>) =
                entries.holders().into_iter().partition(matches);
            if revoked.is_empty() {
                let holder = longest(self.describe_all(&others).await?);
                return Ok(holder.map_or(ForceOutcome::Free, ForceOutcome::NoMatch));
            }
            if revoked.len() > MAX_OPERATIONS {
                let what = format!("revoking more than {MAX_OPERATIONS} holders in one call");
                return Err(BackendError::new(BackendErrorKind::Unsupported, what));
            }
            let puts = revoked.iter().copied().map(revocation);
            let puts = puts.collect::<Result<Vec<_>, _>>()?;
            let conditions = Vec::from_iter(revoked.iter().map(|it| it.stored.is_unchanged()));
            let holders = self.describe_all(&revoked).await?;
            let change = self.change(&directory, conditions, puts, Effect::Changes);
            match change.await? {
                Outcome::Applied(_) => {
                    let revoked = ForcedHolders::new(holders, others.len(), None);
                    return Ok(ForceOutcome::Released(revoked));
                }
                Outcome::Refused(now) => entries = now,
            }
        }
    }
}

/// The write that gives `entry` its revoked owner.
fn revocation(entry: &Entry) -> Result<RequestOp, BackendError> {
    let Some(mut value) = entry.value.clone() else {
        let what = "revoking the lock of another library";
        return Err(BackendError::new(BackendErrorKind::Unsupported, what));
    };
    let owner = Owner::from_exposed(value.owner).revoked();
    value.owner = owner.expose().to_owned();
    Ok(Keys::one(&entry.stored.key).put(value.encode(), None))
}
