//! The requests to a store, and its responses.

use std::fmt::{self, Debug};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use crate::types::fencing::{FencingRange, MAX_TOKENS};
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// One attempt to acquire a lock.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct AcquireRequest<'a> {
    /// The lock.
    pub key: &'a LockKey,
    /// The owner, which is new for each attempt.
    pub owner: &'a Owner,
    /// How long the entry lasts, counted from no earlier than the call.
    pub ttl: Duration,
    /// The number of fencing tokens to reserve: a hint up to [`MAX_TOKENS`]. With 0, the caller
    /// does not need them, and the grant may have none.
    pub tokens: u16,
    /// The waiter's place in the store's queue, as the store returned it in [`Busy`].
    pub place: Option<&'a Place>,
    /// For moving a lock to another process: the owner that loses the entry to the new one.
    pub from: Option<&'a Owner>,
    /// How many owners may hold the lock at the same time, this one included: 1 for an exclusive
    /// lock, [`UNLIMITED`] for a reader. The smallest limit among the current holders and this
    /// request applies. More than 1 is sent only to a store with
    /// [`Capabilities::shared`](super::Capabilities::shared) or
    /// [`Capabilities::counted`](super::Capabilities::counted). With `from`, the previous owner's
    /// limit is kept.
    pub at_most: u32,
    /// Whether the caller waits if the lock is busy. Only then may it get a place in the store's
    /// queue.
    pub waits: bool,
    /// How long the caller may wait, for a store in which each queued waiter occupies a connection.
    pub wait_kind: WaitKind,
    /// How long the store keeps the waiter's place in the queue, even at its front, without a
    /// further attempt. It is 3 s, or up to 30 s for a high-latency waiter. These times assume that
    /// [`Busy::recheck`] is at most a second.
    pub max_silence: Duration,
    /// `Some` if the attempt follows a wake-up, or a response with [`Busy::may_park`]. If the
    /// waiter is next in line, the store may delay its response for up to this long, and apply the
    /// attempt when the lock becomes free. It may ignore this. The time is at most 50 ms, and zero
    /// on a slow store.
    pub park_for: Option<Duration>,
    /// The caller's timeout, if it is known. The caller drops the call when it expires.
    pub patience: Option<Duration>,
    /// Whether a majority of a quorum has granted the lock to this owner, and the attempt only adds
    /// the entry at one more member. A recovery pause does not delay it.
    pub is_repair: bool,
}

/// How long a caller may wait for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitKind {
    /// At most a minute.
    Short,
    /// More than a minute, or without a time limit.
    Long,
    /// For as long as another process leads. A candidate needs no FIFO order.
    Candidate,
}

/// The default of [`AcquireRequest::max_silence`].
pub(crate) const USUAL_SILENCE: Duration = Duration::from_secs(3);

/// The maximum [`AcquireRequest::max_silence`]. A frozen waiter delays the others for this long.
pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(30);

/// The limit of readers: any number of owners may hold the lock at the same time.
pub const UNLIMITED: u32 = u32::MAX;

impl<'a> AcquireRequest<'a> {
    /// Creates a waiter's request for an exclusive lock with this `ttl`, with one fencing token,
    /// without `place` and `from`.
    #[must_use]
    pub const fn new(key: &'a LockKey, owner: &'a Owner, ttl: Duration) -> Self {
        Self {
            key,
            owner,
            ttl,
            tokens: 1,
            place: None,
            from: None,
            at_most: 1,
            waits: true,
            wait_kind: WaitKind::Short,
            max_silence: USUAL_SILENCE,
            park_for: None,
            patience: None,
            is_repair: false,
        }
    }

    /// Whether the request would give a lock a new holder, so that a recovery pause delays it.
    /// Hand-overs and repairs continue a lock that is held. Helper keys never pause either: a job
    /// that could not record its success would run again.
    #[doc(hidden)]
    #[must_use]
    pub fn observes_pause(&self) -> bool {
        self.from.is_none() && !self.is_repair && !self.key.__is_helper()
    }

    /// Sets the number of fencing tokens, limited to 1 to [`MAX_TOKENS`].
    #[must_use]
    pub fn with_tokens(mut self, tokens: u16) -> Self {
        self.tokens = tokens.clamp(1, MAX_TOKENS);
        self
    }

    /// Requests no fencing tokens, because the caller does not need them.
    #[must_use]
    pub const fn without_tokens(mut self) -> Self {
        self.tokens = 0;
        self
    }

    /// Sets the waiter's place in the store's queue.
    #[must_use]
    pub const fn with_place(mut self, place: Option<&'a Place>) -> Self {
        self.place = place;
        self
    }

    /// Sets the owner from which to take the entry over.
    #[must_use]
    pub const fn with_from(mut self, from: Option<&'a Owner>) -> Self {
        self.from = from;
        self
    }

    /// Sets how many owners may hold the lock at the same time.
    #[must_use]
    pub const fn with_at_most(mut self, at_most: u32) -> Self {
        self.at_most = at_most;
        self
    }

    /// Declares that the caller does not wait if the lock is busy, so it gets no place in the
    /// store's queue.
    #[must_use]
    pub const fn without_waiting(mut self) -> Self {
        self.waits = false;
        self
    }

    /// Sets the caller's timeout.
    #[must_use]
    pub const fn with_patience(mut self, patience: Option<Duration>) -> Self {
        self.patience = patience;
        self
    }
}

/// The response to an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attempt {
    /// The owner of the request owns the entry.
    Granted(Grant),
    /// The entry belongs to another owner.
    Busy(Busy),
}

/// The details of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Grant {
    /// The reserved fencing tokens; `None` if the store has none.
    pub fencing: Option<FencingRange>,
    /// The store declares [`Capabilities::order`](super::Capabilities::order), but may keep no
    /// queue at present. lock-core then prevents the starvation of other processes' waiters itself,
    /// until a "busy" response includes a place in the queue.
    pub is_unordered: bool,
    /// After a hand-over with [`AcquireRequest::from`]: the holder's limit, which it has inherited.
    /// Without it, that holder cannot [reclaim](super::LockBackend::reclaim) its entry.
    pub at_most: Option<NonZeroU32>,
}

impl Grant {
    /// A grant with these fencing tokens.
    #[must_use]
    pub const fn new(fencing: Option<FencingRange>) -> Self {
        Self {
            fencing,
            is_unordered: false,
            at_most: None,
        }
    }

    /// Sets the limit that the holder has inherited in a hand-over.
    #[must_use]
    pub const fn with_at_most(mut self, at_most: u32) -> Self {
        self.at_most = NonZeroU32::new(at_most);
        self
    }

    /// Sets whether the store may keep no queue at present.
    #[must_use]
    pub const fn with_unordered(mut self, is_unordered: bool) -> Self {
        self.is_unordered = is_unordered;
        self
    }
}

/// The details of a "busy" response.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Busy {
    /// The holder of the lock.
    pub holder: Holder,
    /// The waiter's place in the store's queue, if the store has one.
    pub place: Option<Place>,
    /// The maximum time that the waiter should wait before it retries.
    pub recheck: Option<Duration>,
    /// Whether the wake-ups for `place` were active before the attempt. If so, the waiter need not
    /// repeat the attempt after it subscribes: it receives all wake-ups since this attempt.
    pub listening: bool,
    /// For a store without [`Capabilities::order`](super::Capabilities::order): this waiter is
    /// nevertheless in a FIFO queue, so it need not write a *claim*, the helper entry with which an
    /// overtaken waiter asks to get the lock next.
    pub is_queued: bool,
    /// For a waiter with a `place` that the store cannot wake: its next attempt gets
    /// [`AcquireRequest::park_for`] even without a wake-up.
    pub may_park: bool,
}

impl Busy {
    /// Creates a "busy" response for a lock that `holder` holds.
    #[must_use]
    pub const fn new(holder: Holder) -> Self {
        Self {
            holder,
            place: None,
            recheck: None,
            listening: false,
            is_queued: false,
            may_park: false,
        }
    }

    /// Sets the waiter's place in the store's queue.
    #[must_use]
    pub fn with_place(mut self, place: Place) -> Self {
        self.place = Some(place);
        self
    }

    /// Sets the time after which the waiter should retry.
    #[must_use]
    pub const fn with_recheck(mut self, recheck: Duration) -> Self {
        self.recheck = Some(recheck);
        self
    }

    /// Sets whether the wake-ups for the place were active before the attempt.
    #[must_use]
    pub const fn with_listening(mut self, listening: bool) -> Self {
        self.listening = listening;
        self
    }
}

/// A waiter's place in the store's queue. Only the store interprets it; waiters keep it between
/// attempts.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Place(Arc<str>);

impl Place {
    /// Creates a place from the store's text.
    #[must_use]
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// The store's text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Place")
    }
}

/// The renewal of one entry.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct RenewRequest<'a> {
    /// The key.
    pub key: &'a LockKey,
    /// The required owner of the entry.
    pub owner: &'a Owner,
    /// How long the entry lasts, counted from no earlier than the call. With
    /// [`LockGuard::keep_for`](crate::LockGuard::keep_for) it can be longer than any ttl of a
    /// grant: up to 30 years. `renewal::a_renewal_may_be_for_longer_than_the_grant`
    pub ttl: Duration,
    /// What to do if the entry already lasts longer than `ttl`.
    pub how: Renew,
    /// The caller's timeout for this batch, if it is known. A backend that spreads a batch over
    /// several servers stops waiting for an unresponsive server before that time, and returns the
    /// responses of the others.
    pub patience: Option<Duration>,
    /// Whether no guard relies on the entry, which only keeps work from running again. That is the
    /// case after [`LockGuard::keep_for`](crate::LockGuard::keep_for), and for the record of a job.
    pub is_final: bool,
}

impl<'a> RenewRequest<'a> {
    /// A request to renew `owner`'s entry of `key`.
    #[must_use]
    pub const fn new(key: &'a LockKey, owner: &'a Owner, ttl: Duration, how: Renew) -> Self {
        Self {
            key,
            owner,
            ttl,
            how,
            patience: None,
            is_final: false,
        }
    }

    /// Sets the caller's timeout.
    #[must_use]
    pub const fn with_patience(mut self, patience: Option<Duration>) -> Self {
        self.patience = patience;
        self
    }

    /// How long a guard may rely on the entry after this renewal.
    #[doc(hidden)]
    #[must_use]
    pub const fn held_for(&self) -> Duration {
        if self.is_final {
            Duration::ZERO
        } else {
            self.ttl
        }
    }
}

/// What a renewal does to an entry that lasts longer than requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Renew {
    /// Keeps the longer time, so that a late renewal does no harm.
    AtLeast,
    /// Shortens the entry to the requested time.
    Exactly,
}
