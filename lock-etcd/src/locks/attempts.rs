//! Attempts and hand-overs.

use lock_core::backend::{AcquireRequest, Attempt, BackendError, Grant, Moment, Owner};
use lock_core::fencing::FencingRange;

use super::leases::seconds;
use super::snapshot::Snapshot;
use super::{Outcome, Store, Ticket, all, dequeue, has_no_new_key};
use crate::client::messages::{Compare, KeyValue};
use crate::client::{Effect, Keys};
use crate::entry::{Entries, Value};
use crate::layout::{Directory, Reach};
use crate::line::{Line, Position};

/// The write that grants a lock.
struct Plan {
    conditions: Vec<Compare>,
    key: Keys,
    value: Value,
}

/// A reader writes a barrier after the holder that it tried to join has left this many times.
const MISSES_BEFORE_BARRIER: u8 = 2;

/// The state of an attempt between its requests.
struct Round {
    directory: Directory,
    entries: Entries,
    term: u64,
    ticket: Ticket,
    /// Whether the caller waits in the queue if the lock is busy.
    waits: bool,
}

impl Store {
    /// Makes one attempt. Without `has_queue`, the caller does not join the queue.
    pub(crate) async fn attempt(
        &self,
        request: AcquireRequest<'_>,
        has_queue: bool,
    ) -> Result<Attempt, BackendError> {
        let waits = has_queue && request.waits && request.from.is_none();
        let kept = request.place.filter(|_| waits).and_then(Ticket::parse);
        // A quorum needs no tokens, and has claims of its own.
        let heeds_claim = waits && request.tokens > 0 && kept.is_none_or(|it| it.claim != 0);
        let claim = heeds_claim.then(|| request.key.__helper("next")).flatten();
        let mut ticket = kept.unwrap_or_else(|| Ticket::new(&request));
        ticket.waiter.limit = request.at_most.max(1);
        if waits && kept.is_none() {
            // The time of a login must not count as a round trip.
            self.client.connect().await?;
        }
        let start = Moment::now();
        let read = || async {
            if has_queue {
                let reach = match kept {
                    Some(_) => self
                        .waiters
                        .position(ticket.waiter.id)
                        .map_or(Reach::All, Position::reach),
                    None => Reach::Last,
                };
                self.look(request.key, (ticket.waiter, waits), reach, claim.as_ref())
                    .await
            } else {
                self.snapshot(request.key, None, None).await
            }
        };
        let mut snapshot = read().await?;
        if self.delete_overdue(&snapshot).await? {
            snapshot = read().await?;
        }
        let Snapshot {
            directory,
            entries,
            term,
            claim,
        } = snapshot;
        let waits = waits && directory.has_queue();
        if kept.is_none() {
            ticket.claim = claim;
            ticket.allow_for(start.elapsed());
        }
        // After the read, which has opened the connection. A holder may still hand its lock over,
        // and record the success of its job under a helper key.
        if request.from.is_none() && !request.key.__is_helper() {
            self.client.connector().allow_attempt().await?;
        }
        if entries.newest_foreign().is_some() {
            // `etcdctl lock` ignores the claim, which may therefore never go away.
            ticket.claim = 0;
        }
        if claim != 0 && claim == ticket.claim && entries.of(request.owner).is_none() {
            entries.check()?;
            return self.busy_outside(&entries, ticket).await.map(Attempt::Busy);
        }
        let mut round = Round {
            directory,
            entries,
            term,
            ticket,
            waits,
        };
        if let Some(fencing) = self.take(&request, &mut round).await? {
            return Ok(Attempt::Granted(Grant::new(Some(fencing))));
        }
        let Round {
            directory, entries, ..
        } = &round;
        if waits && kept.is_some() {
            let busy = self.busy_inside(directory, entries, ticket, start, request.max_silence);
            return busy.await.map(Attempt::Busy);
        }
        if round.ticket.waiter.is_barrier {
            self.leave(directory, ticket.waiter).await?;
        }
        Ok(Attempt::Busy(if waits {
            self.busy_outside(entries, ticket).await?
        } else {
            self.busy(entries).await?
        }))
    }

    /// Writes the entry. `None` if the lock is busy.
    async fn take(
        &self,
        request: &AcquireRequest<'_>,
        round: &mut Round,
    ) -> Result<Option<FencingRange>, BackendError> {
        let (ttl, term) = (seconds(request.ttl), round.term);
        let (mut unused, mut misses) = (None, 0_u8);
        // The loop repeats only after the write of another client.
        loop {
            let Round {
                directory,
                entries,
                ticket,
                ..
            } = &*round;
            if let Some((_, value)) = entries.of(request.owner) {
                return Ok(Some(value.fencing()));
            }
            entries.check()?;
            let line = Line::new(entries, ticket.waiter);
            let plan = match request.from {
                Some(from) => hand_over(directory, entries, request, from),
                None if line.has_room(round.waits) => join(directory, entries, request, line.own),
                None => None,
            };
            let Some(plan) = plan else {
                if let Some((lease, _)) = unused {
                    self.leases.put_back(lease, ttl, term);
                }
                return Ok(None);
            };
            if misses >= MISSES_BEFORE_BARRIER && !ticket.waiter.is_barrier {
                let barrier = ticket.waiter.barrier();
                let directory = directory.clone().with_reach(Reach::All);
                round.entries = self
                    .enqueue(&directory, barrier, ticket.ttl, line.own)
                    .await?;
                round.directory = directory;
                round.ticket.waiter = barrier;
                continue;
            }
            let (lease, is_spare) = match unused {
                Some(lease) => lease,
                None => *unused.insert(self.leases.reuse_or_grant(ttl, term).await?),
            };
            let value = Value {
                term,
                is_queued: directory.has_queue() && !entries.waiters.is_empty(),
                ..plan.value
            };
            let mut changes = vec![plan.key.put(value.encode(), Some(lease))];
            changes.extend(dequeue(directory, line.own));
            match self
                .change(directory, plan.conditions, changes, Effect::Changes)
                .await?
            {
                Outcome::Applied(put) if is_spare && put.term() != term => {
                    return Err(BackendError::unknown(
                        "etcd's leader changed during the attempt",
                    ));
                }
                Outcome::Applied(put) => {
                    if line.own.is_some() {
                        self.waiters.remove(ticket.waiter.id);
                    }
                    return Ok(Some(value.written_in(put.revision()).fencing()));
                }
                Outcome::Refused(now) => {
                    let is_miss = request.from.is_none() && has_other_holders(entries, &now);
                    misses = misses.saturating_add(is_miss.into());
                    round.entries = now;
                }
            }
        }
    }
}

/// Whether the newest holder has left, or the lock was free. If that happens in each round trip, a
/// reader with high latency can only join after a barrier has stopped the faster ones.
fn has_other_holders(before: &Entries, now: &Entries) -> bool {
    let newest = before.ours().last();
    newest.is_none_or(|(_, newest)| now.ours().all(|(_, it)| it.owner != newest.owner))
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
        is_queued: false,
        until: None,
    }
}

/// Plans the grant of a lock that has room. `own` is the caller's key in the queue.
fn join(
    directory: &Directory,
    entries: &Entries,
    request: &AcquireRequest<'_>,
    own: Option<&KeyValue>,
) -> Option<Plan> {
    let (limit, holders) = (
        request.at_most.max(1),
        Keys::beginning_with(&directory.ours()),
    );
    let start = fastrand::u32(..limit);
    let mut slots = (start..limit).chain(0..start).map(|it| directory.slot(it));
    let key = Keys::one(&slots.find(|key| entries.all.iter().all(|it| it.stored.key != *key))?);
    let other = entries.ours().last();
    let mut conditions = Vec::from_iter(own.map(KeyValue::is_unchanged));
    if other.is_none() && entries.waiters.iter().all(|(_, it)| !it.is_barrier) {
        conditions.push(all(directory).are_absent());
    } else {
        // Check that `etcdctl lock` has no key here, because it would not wait for our new key.
        conditions.extend(all(directory).have_values_beginning_with("fencelock "));
        conditions.extend(other.is_none().then(|| holders.are_absent()));
    }
    if let Some((stored, _)) = other {
        // While this holder stays, the lock was never free, and its tokens are the newest.
        conditions.extend([stored.is_unchanged(), key.are_absent()]);
        if entries.all.iter().all(|it| it.limit() == limit) {
            // With a common limit N there are N slot keys, so concurrent joins cannot exceed N.
            let beginning = Value::beginning_with_limit(limit);
            conditions.extend(holders.have_values_beginning_with(&beginning));
        } else {
            conditions.push(has_no_new_key(directory, entries));
        }
    }
    Some(Plan {
        conditions,
        key,
        value: new_value(request, limit, other.map(|(_, value)| value)),
    })
}

/// A hand-over reuses the key, because a waiting `etcdctl lock` would get the lock if it were
/// deleted.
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
