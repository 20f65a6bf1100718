//! Attempts and hand-overs. A busy lock costs only reads.

use lock_core::{AcquireRequest, Attempt, BackendError, Grant, Owner};

use super::leases::seconds;
use super::{Outcome, Store, all, has_no_new_key};
use crate::client::messages::Compare;
use crate::client::{Effect, Keys};
use crate::entry::{Entries, Entry, Value};
use crate::layout::Directory;

/// The write that grants a lock.
struct Plan {
    conditions: Vec<Compare>,
    key: Keys,
    value: Value,
}

impl Store {
    pub(crate) async fn attempt(
        &self,
        request: AcquireRequest<'_>,
    ) -> Result<Attempt, BackendError> {
        let granted = |value: &Value| Ok(Attempt::Granted(Grant::new(Some(value.fencing()))));
        let (directory, ttl) = (self.folder.directory(request.key), seconds(request.ttl));
        let (mut entries, term) = self.read(&directory).await?;
        let mut unused = None;
        // The loop repeats only after the write of another client.
        loop {
            if let Some((_, value)) = entries.of(request.owner) {
                return granted(value);
            }
            entries.check()?;
            let plan = match request.from {
                Some(from) => hand_over(&directory, &entries, &request, from),
                None => join(&directory, &entries, &request),
            };
            let Some(plan) = plan else {
                if let Some((lease, _)) = unused {
                    self.leases.put_back(lease, ttl, term);
                }
                return Ok(Attempt::Busy(self.busy(&entries).await?));
            };
            let (lease, is_spare) = match unused {
                Some(lease) => lease,
                None => *unused.insert(self.leases.reuse_or_grant(ttl, term).await?),
            };
            let value = Value { term, ..plan.value };
            let put = plan.key.put(value.encode(), Some(lease));
            let change = self.change(&directory, plan.conditions, [put], Effect::Changes);
            match change.await? {
                Outcome::Applied(put) if is_spare && put.term() != term => {
                    return Err(BackendError::unknown("etcd has changed its leader"));
                }
                Outcome::Applied(put) => return granted(&value.written_in(put.revision())),
                Outcome::Refused(now) => entries = now,
            }
        }
    }
}

fn new_value(request: &AcquireRequest<'_>, limit: u32, other: Option<&Value>) -> Value {
    Value {
        limit,
        owner: request.owner.expose().to_owned(),
        ttl: seconds(request.ttl),
        term: 0,
        tokens: other.map_or(request.tokens, |other| other.tokens),
        first: other.map_or(0, |other| other.first),
        is_fixed: false,
    }
}

/// `None` if the lock has no room.
fn join(directory: &Directory, entries: &Entries, request: &AcquireRequest<'_>) -> Option<Plan> {
    let limit = request.at_most.max(1);
    let limits = || entries.all.iter().map(Entry::limit);
    if u32::try_from(entries.all.len()).ok()? >= limits().fold(limit, u32::min) {
        return None;
    }
    let start = fastrand::u32(..limit);
    let mut slots = (start..limit).chain(0..start).map(|it| directory.slot(it));
    let key = Keys::one(&slots.find(|key| entries.all.iter().all(|it| it.stored.key != *key))?);
    let other = entries.ours().last();
    let mut conditions = Vec::new();
    if let Some((stored, _)) = other {
        // While this holder stays, the lock was never free, and its tokens are the newest.
        conditions.extend([stored.is_unchanged(), key.are_absent()]);
        if limits().all(|it| it == limit) {
            // Holders with one limit have as many slots, so they need not join one at a time.
            let beginning = Value::beginning_with_limit(limit);
            conditions.extend(all(directory).have_values_beginning_with(&beginning));
        } else {
            conditions.push(has_no_new_key(directory, entries));
        }
    } else {
        conditions.push(all(directory).are_absent());
    }
    Some(Plan {
        conditions,
        key,
        value: new_value(request, limit, other.map(|(_, value)| value)),
    })
}

/// The key stays, because a waiting `etcdctl lock` takes the lock when it is deleted.
fn hand_over(
    directory: &Directory,
    entries: &Entries,
    request: &AcquireRequest<'_>,
    from: &Owner,
) -> Option<Plan> {
    let (stored, old) = entries.of(from)?;
    let shares_tokens = entries.ours().count() > 1;
    let mut conditions = vec![stored.is_unchanged()];
    if !shares_tokens && old.limit > 1 {
        conditions.push(has_no_new_key(directory, entries));
    }
    Some(Plan {
        conditions,
        key: Keys::one(&stored.key),
        value: new_value(request, old.limit, shares_tokens.then_some(old)),
    })
}
