//! The values in the directory of a lock. They are a stored format.
//!
//! ```text
//! fencelock limit=1 owner=0c5f4e8a6b1d4f7e9a3c2b1d0e9f8a7b:web-1
//! ttl=30 term=2 tokens=1 first=0 fixed=false
//! ```
//!
//! A transaction cannot parse a value, but it can check how a value begins. So a holder's value
//! begins with `limit` and `owner`. `limit` is the maximum number of holders, including this
//! holder. [`Value`] explains the other fields: `first=0` means that the first fencing token is 64
//! times the revision of this write, and `queued=true` and `until=SECONDS` may follow. A waiter has
//! this value:
//!
//! ```text
//! fencelock waiter=9151314442816847872 limit=1 barrier=false
//! ```

use std::str::FromStr;

use lock_core::Holder;
use lock_core::backend::{BackendError, BackendErrorKind, Owner, Ownership};
use lock_core::fencing::{FencingRange, FencingToken, MAX_TOKENS};

use crate::client::messages::KeyValue;
use crate::layout::{Directory, OURS};

/// The value of one of our keys. It has no `Debug`, because of the owner.
#[derive(Clone)]
pub(crate) struct Value {
    pub(crate) limit: u32,
    pub(crate) owner: String,
    /// The ttl of the grant, in seconds.
    pub(crate) ttl: i64,
    /// The lease was granted in this Raft term, or in a later one.
    pub(crate) term: u64,
    /// The number of fencing tokens.
    pub(crate) tokens: u16,
    /// The first token, or 0 if it is derived from the revision of this write.
    pub(crate) first: u64,
    /// No renewal may keep this lease alive: see `locks::renewals`.
    pub(crate) is_fixed: bool,
    /// Whether the grant found waiters in the queue, and respected their order.
    pub(crate) is_queued: bool,
    /// When an entry without a holder should expire, in Unix time: see `locks::kept`.
    pub(crate) until: Option<u64>,
}

impl Value {
    pub(crate) fn beginning_with_limit(limit: u32) -> String {
        format!("fencelock limit={limit} ")
    }

    pub(crate) fn beginning_with_owner(limit: u32, owner: &str) -> String {
        format!("{}owner={owner}\n", Self::beginning_with_limit(limit))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let beginning = Self::beginning_with_owner(self.limit, &self.owner);
        let (ttl, term, fixed) = (self.ttl, self.term, self.is_fixed);
        let (tokens, first) = (self.tokens, self.first);
        let queued = if self.is_queued { " queued=true" } else { "" };
        let until = self.until.map(|until| format!(" until={until}"));
        let end = format!("{queued}{}", until.unwrap_or_default());
        format!("{beginning}ttl={ttl} term={term} tokens={tokens} first={first} fixed={fixed}{end}")
            .into()
    }

    /// Ignores further fields, which a later version may add.
    fn decode(value: &[u8]) -> Option<Self> {
        let (first_line, line) = str::from_utf8(value).ok()?.rsplit_once('\n')?;
        let first_line = first_line.strip_prefix("fencelock limit=")?;
        let (limit, owner) = first_line.split_once(" owner=")?;
        Some(Self {
            limit: limit.parse().ok()?,
            owner: owner.to_owned(),
            ttl: field(line, "ttl=")?,
            term: field(line, "term=")?,
            tokens: field(line, "tokens=")?,
            first: field(line, "first=")?,
            is_fixed: field(line, "fixed=")?,
            is_queued: field(line, "queued=").unwrap_or(false),
            until: field(line, "until="),
        })
    }

    /// The value as it is read after it was written in `revision`.
    pub(crate) fn written_in(mut self, revision: i64) -> Self {
        if self.first == 0 {
            self.first = first_token(revision).get();
        }
        self
    }

    pub(crate) fn fencing(&self) -> FencingRange {
        let more = self.tokens.saturating_sub(1);
        let last = self.first.saturating_add(more.into());
        FencingRange::new(FencingToken::new(self.first), FencingToken::new(last))
    }
}

fn field<T: FromStr>(line: &str, name: &str) -> Option<T> {
    let value = line.split(' ').find_map(|it| it.strip_prefix(name));
    value?.parse().ok()
}

/// The value of a waiter's key. That key is named after its lease, like the keys of etcd's Go
/// client, so versions without the queue do not mistake a barrier for one of our holders.
#[derive(Clone, Copy)]
pub(crate) struct Waiter {
    pub(crate) id: u64,
    pub(crate) limit: u32,
    /// Later waiters stay behind this one, even if the lock has room for all.
    pub(crate) is_barrier: bool,
}

impl Waiter {
    pub(crate) const fn barrier(self) -> Self {
        Self {
            is_barrier: true,
            ..self
        }
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        let Self {
            id,
            limit,
            is_barrier,
        } = self;
        format!("fencelock waiter={id} limit={limit} barrier={is_barrier}").into()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let line = str::from_utf8(value).ok()?.strip_prefix("fencelock ")?;
        Some(Self {
            id: field(line, "waiter=")?,
            limit: field(line, "limit=")?,
            is_barrier: field(line, "barrier=")?,
        })
    }
}

/// Each revision of the cluster has a block of tokens.
pub(crate) const fn first_token(revision: i64) -> FencingToken {
    FencingToken::new(revision.unsigned_abs().saturating_mul(MAX_TOKENS as u64))
}

/// The revision whose block has `token`.
pub(crate) const fn revision_of(token: FencingToken) -> i64 {
    token.get().div_euclid(MAX_TOKENS as u64).cast_signed()
}

/// The key of a holder, or of a waiter of another program.
pub(crate) struct Entry {
    pub(crate) stored: KeyValue,
    /// `None` if etcd's Go client has written it, or if it is nested.
    pub(crate) value: Option<Value>,
    /// Whether the key belongs to a lock in a subfolder. It makes this lock busy, as it does for
    /// `etcdctl lock`.
    pub(crate) is_nested: bool,
}

impl Entry {
    /// `None` if this key is not part of a lock.
    fn decode(directory: &Directory, stored: KeyValue) -> Option<Self> {
        let path = stored.key.strip_prefix(directory.as_bytes())?;
        let name = path.rsplit(|byte| *byte == b'/').next()?;
        let is_nested = name != path;
        let value = if stored.lease == 0 {
            return None;
        } else if name == format!("{:x}", stored.lease).as_bytes() {
            None
        } else if name.starts_with(OURS.as_bytes()) {
            Some(Value::decode(&stored.value)?.written_in(stored.mod_revision))
        } else {
            return None;
        };
        Some(Self {
            stored,
            value: value.filter(|_| !is_nested),
            is_nested,
        })
    }

    /// A key of another program is an exclusive holder, or waits to become one.
    pub(crate) fn limit(&self) -> u32 {
        self.value.as_ref().map_or(1, |value| value.limit)
    }

    /// Describes the holder, without the remaining time, which must be read from its lease.
    pub(crate) fn holder(&self) -> Holder {
        let Some(value) = &self.value else {
            let key = String::from_utf8_lossy(&self.stored.key);
            let label = self.is_nested.then(|| format!("the lock {key} below it"));
            return Holder::new()
                .with_id(Some(Owner::id_of(&key)))
                .with_label(label);
        };
        Holder::new()
            .with_label(Owner::label_in(&value.owner).map(str::to_owned))
            .with_fencing(Some(value.fencing().last()))
            .with_id(Some(Owner::id_of(&value.owner)))
    }
}

/// The content of a lock's directory.
pub(crate) struct Entries {
    /// The entries, oldest first.
    pub(crate) all: Vec<Entry>,
    /// Our waiters and their barriers, oldest first. They are not among `all`.
    pub(crate) waiters: Vec<(KeyValue, Waiter)>,
    has_data: bool,
}

impl Entries {
    pub(crate) fn decode(directory: &Directory, mut stored: Vec<KeyValue>) -> Self {
        stored.sort_by_key(|it| it.create_revision);
        let (mut all, mut waiters, mut has_data) = (Vec::new(), Vec::new(), false);
        for stored in stored {
            let waiter = Waiter::decode(&stored.value);
            let fits = |it: &Waiter| stored.key == directory.waiter(stored.lease, it.is_barrier);
            if let Some(waiter) = waiter.filter(fits) {
                waiters.push((stored, waiter));
            } else if let Some(entry) = Entry::decode(directory, stored) {
                all.push(entry);
            } else {
                has_data = true;
            }
        }
        Self {
            all,
            waiters,
            has_data,
        }
    }

    /// Fails if the directory has keys that are not part of a lock.
    pub(crate) fn check(&self) -> Result<(), BackendError> {
        if self.has_data {
            let what = "a folder with keys of another program";
            return Err(BackendError::new(BackendErrorKind::Conflict, what));
        }
        Ok(())
    }

    pub(crate) fn ours(&self) -> impl Iterator<Item = (&KeyValue, &Value)> {
        let all = self.all.iter();
        all.filter_map(|entry| Some((&entry.stored, entry.value.as_ref()?)))
    }

    /// The newest key of etcd's Go client.
    pub(crate) fn newest_foreign(&self) -> Option<&KeyValue> {
        let newest = self
            .all
            .iter()
            .rfind(|it| it.value.is_none() && !it.is_nested);
        newest.map(|it| &it.stored)
    }

    pub(crate) fn of(&self, owner: &Owner) -> Option<(&KeyValue, &Value)> {
        self.ours().find(|(_, value)| value.owner == owner.expose())
    }

    /// Our entries or, if there are none, the oldest key of another program. Its newer keys are
    /// waiters.
    pub(crate) fn holders(&self) -> Vec<&Entry> {
        let ours: Vec<_> = self.all.iter().filter(|it| it.value.is_some()).collect();
        if ours.is_empty() {
            return self.all.iter().take(1).collect();
        }
        ours
    }

    /// The response for an owner that has no entry.
    pub(crate) fn for_stranger(&self) -> Result<Ownership, BackendError> {
        self.check()?;
        Ok(if self.all.is_empty() {
            Ownership::Absent
        } else {
            Ownership::Taken
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_value_is_refused_or_is_written_as_it_was_read() {
        let valid = "fencelock limit=1 owner=a:b\nttl=30 term=2 tokens=3 first=0 fixed=false";
        for value in
            lock_testkit::seeded_mutations(valid).filter_map(|it| Value::decode(it.as_bytes()))
        {
            let again = Value::decode(&value.encode()).unwrap();
            assert_eq!(
                (again.encode(), again.fencing()),
                (value.encode(), value.fencing())
            );
        }
    }
}
