//! One request: read the record, apply a step, write the record, and retry if the store rejects the
//! write.

use std::collections::HashSet;
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::kit::lock;
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, Moment, Owner};
use tokio::time::sleep;

use super::RecordBackend;
use super::clock::{SAMPLE_LASTS, Span};
use super::doubt::DoubtfulRelease;
use super::view::{OwnWrite, View};
use crate::format::{Notes, Record, StoredEntry, WRITES_KEPT, conflict, millis_rounded_up};
use crate::rules::{LockState, Now, Step, stranger};
use crate::store::{Draft, ForeignWrite, RecordStore, Stamp, Stored, WriteOutcome};
use crate::tally::{BatchOutcome, Tally};
use crate::{not_applied, random_id};

/// A request fails after this many rejected writes.
const MAX_ROUNDS: u32 = 100;

/// The longest backoff after a rejected write, as a multiple of the duration of a round.
const MAX_PAUSE_ROUNDS: u32 = 8;

/// The kind of request, as far as the retry loop depends on it.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    Attempt,
    /// Renewals or hand-overs of the entries of these owners.
    Entries(&'a [Owner]),
    Releases(&'a [Owner]),
    Inspection,
    Force,
}

/// The writes of one request, each with the response to return if it was applied. The store may
/// have applied an earlier copy of a write that it rejected.
struct Sent<T> {
    writes: Vec<OwnWrite>,
    answers: Vec<T>,
}

/// A write that the store has rejected.
struct Rejection {
    write: OwnWrite,
    /// Whether the store knows that it has applied no copy of the write.
    is_certain: bool,
    tally: Option<Arc<Tally>>,
}

impl<S: RecordStore> RecordBackend<S> {
    pub(super) async fn run<T>(
        &self,
        key: &LockKey,
        purpose: Purpose<'_>,
        step: impl Fn(&mut LockState<Notes>, Now) -> Result<Step<T>, BackendError>,
    ) -> Result<T, BackendError> {
        let (writes, answers) = (Vec::new(), Vec::new());
        let mut refused = Sent { writes, answers };
        let result = self.rounds(key, purpose, step, &mut refused).await;
        result.map_err(|error| {
            if refused.writes.is_empty() || error.kind() == BackendErrorKind::Conflict {
                return error;
            }
            BackendError::unknown(error.to_string())
                .with_source(error)
                .with_source_in_message()
        })
    }

    async fn rounds<T>(
        &self,
        key: &LockKey,
        purpose: Purpose<'_>,
        step: impl Fn(&mut LockState<Notes>, Now) -> Result<Step<T>, BackendError>,
        refused: &mut Sent<T>,
    ) -> Result<T, BackendError> {
        let mut guess = self.guess(key, purpose);
        let mut lost = 0_u32;
        // The ID of the last write before ours, while a copy of ours may have been applied.
        let mut doubted_base = None;
        let mut removed = HashSet::new();
        // The tally of our last write, if its batch was partly applied.
        let mut tally: Option<Arc<Tally>> = None;
        while lost < MAX_ROUNDS {
            let is_guess = guess.is_some();
            let view = match guess.take() {
                Some(view) => view,
                None => self.read(key, &refused.writes).await?,
            };
            let ids = &view.record.writes;
            let batched = tally.as_deref().zip(refused.writes.last());
            if let Some((tally, write)) = batched {
                tally.record_read(&write.id, &view.record);
            }
            if let Some(index) = refused.writes.iter().position(|own| ids.contains(&own.id)) {
                return Ok(refused.answers.swap_remove(index));
            }
            // Later writes can push an ID out of the record. Retrying a forced release would then
            // remove the next holder, and retrying a release would report a loss. Neither was
            // applied if an entry that it removes is still there. Other requests can safely apply
            // their step again.
            let may_be_applied = doubted_base.as_ref().is_some_and(|id| !ids.contains(id))
                && !view.owners().any(|owner| removed.contains(owner));
            match purpose {
                Purpose::Force if may_be_applied && !self.is_rejected(batched).await => break,
                // With fewer IDs, none was pushed out: the record was deleted and the lock lost.
                Purpose::Releases(_) if may_be_applied && ids.len() >= WRITES_KEPT => {
                    // Only a write after a read counts as a lost round. That read has found the
                    // entries after their work had ended, so it is irrelevant who removed them.
                    if lost > 0
                        && let Some(answer) = refused.answers.pop()
                    {
                        return Ok(answer);
                    }
                    let doubt = DoubtfulRelease::new(self.store.address());
                    doubt.resolve(self.is_rejected(batched).await)?;
                }
                _ => {}
            }
            let is_new = view.version.is_none() && matches!(purpose, Purpose::Attempt);
            let is_own = match purpose {
                Purpose::Entries(owners) | Purpose::Releases(owners) => view.has_written(owners),
                _ => false,
            };
            if is_new || !is_own && self.margin.is_some_and(|margin| view.needs_clock(margin)) {
                self.clock.refresh(&self.store, None).await?;
            } else if matches!(purpose, Purpose::Attempt) {
                // The record may have been restored from a backup, so the token needs the clock
                // too. A user without permission to read the clock still gets a free lock.
                match self.clock.refresh(&self.store, None).await {
                    Err(error) if error.kind() == BackendErrorKind::Permanent => {}
                    sampled => sampled?,
                }
            }
            // A response that needs no write describes the lock at the time of the read.
            let moment = if is_guess {
                Moment::now()
            } else {
                view.span.asked
            };
            let mut state = self.state(&view, moment);
            let by_watching = view.state(moment, None);
            if state.entries.len() < by_watching.entries.len() {
                // An entry has expired by its timestamp alone. If the store's clock was set back, a
                // sample from before that write would make it look old.
                state = if is_own {
                    by_watching
                } else {
                    self.clock
                        .refresh(&self.store, view.all_written_by())
                        .await?;
                    let time = self.earliest(&view, moment);
                    *lock(&view.judged_at) = time;
                    view.state(moment, time)
                };
            }
            let version = view.version.as_ref();
            state.is_reserved = version.is_some_and(|it| self.store.is_reserved(it));
            removed = state.entries.iter().map(|it| it.owner.clone()).collect();
            // Another program may have made the record, as Helm does with a Lease.
            let is_first = view.record.tokens.is_none() && matches!(purpose, Purpose::Attempt);
            let step = step(&mut state, self.now(is_first))?;
            for entry in &state.entries {
                removed.remove(&entry.owner);
            }
            if !step.is_changed {
                // The cached view may be stale, and without a write the store cannot detect that.
                // So read the record.
                if is_guess {
                    continue;
                }
                return Ok(step.answer);
            }
            let Some(rejection) = self.write(key, &view, state).await? else {
                return Ok(step.answer);
            };
            refused.writes.push(rejection.write);
            refused.answers.push(step.answer);
            tally = rejection.tally;
            // A definite rejection says nothing about an earlier write against the same version. A
            // late copy of that write may have caused the rejection.
            let is_in_doubt = !rejection.is_certain || doubted_base.as_ref() == ids.first();
            doubted_base = ids.first().filter(|_| is_in_doubt).cloned();
            lost = lost.saturating_add(u32::from(!is_guess));
            if lost > 1 {
                // Without a random delay, the holders of a shared lock would all collide again.
                let round = view.span.asked.elapsed().max(Duration::from_millis(1));
                let longest = round.saturating_mul(lost.min(MAX_PAUSE_ROUNDS));
                sleep(longest.mul_f64(fastrand::f64())).await;
            }
        }
        Err(BackendError::unknown(
            "cannot update the lock's record, because other clients kept changing it concurrently: \
             try again",
        ))
    }

    /// Whether the other writes of its batch prove that a write in doubt was rejected.
    async fn is_rejected(&self, batched: Option<(&Tally, &OwnWrite)>) -> bool {
        let Some((tally, write)) = batched else {
            return false;
        };
        // The other writers get as long again as this write and its read took.
        Box::pin(tally.proves_rejection(&self.store, write.asked.elapsed())).await
    }

    /// The cached view, if a write against it is likely to succeed. That saves the read.
    fn guess(&self, key: &LockKey, purpose: Purpose<'_>) -> Option<Arc<View<S::Version>>> {
        let view = lock(&self.views).get(key).cloned()?;
        let is_likely = match purpose {
            Purpose::Attempt => view.span.answered.elapsed() < SAMPLE_LASTS,
            Purpose::Entries(_) => true,
            // Without a read, only a certain rejection can show that the lock was lost.
            Purpose::Releases(_) => self.store.proves_rejections(),
            Purpose::Inspection | Purpose::Force => false,
        };
        (is_likely && view.is_good_guess()).then_some(view)
    }

    async fn read(
        &self,
        key: &LockKey,
        own_writes: &[OwnWrite],
    ) -> Result<Arc<View<S::Version>>, BackendError> {
        let asked = Moment::now();
        let stored = self.store.read(key).await.map_err(not_applied)?;
        let span = Span::since(asked);
        let record = stored.as_ref().map(record_of).transpose()?;
        let record = record.unwrap_or_default();
        let has_text = stored.as_ref().is_some_and(|stored| stored.text.is_some());
        if has_text && record.key != key.as_str() {
            return Err(conflict("the record of another lock"));
        }
        let version = stored.map(|stored| stored.version);
        Ok(self.remember(key, record, version, span, own_writes))
    }

    /// Writes `state` if the record is still that of `view`. Returns `None` if it is applied.
    async fn write(
        &self,
        key: &LockKey,
        view: &View<S::Version>,
        state: LockState<Notes>,
    ) -> Result<Option<Rejection>, BackendError> {
        let (id, holder) = (random_id()?, state.holder());
        let record = next_record(key, &view.record, state, &id);
        let (text, asked) = (record.to_text(), Moment::now());
        let (write, draft) = (OwnWrite { id, asked }, Draft::new(&text, holder.as_ref()));
        view.next_write.get_or_init(|| write.clone());
        let expected = view.version.as_ref();
        let BatchOutcome { outcome, tally } =
            self.store.__write_batched(key, expected, draft).await?;
        let is_certain = matches!(outcome, WriteOutcome::Rejected);
        let Some(version) = outcome.into_version() else {
            return Ok(Some(Rejection {
                write,
                is_certain,
                tally,
            }));
        };
        self.remember(key, record, Some(version), Span::since(asked), &[write]);
        Ok(None)
    }

    fn remember(
        &self,
        key: &LockKey,
        record: Record,
        version: Option<S::Version>,
        span: Span,
        own_writes: &[OwnWrite],
    ) -> Arc<View<S::Version>> {
        let mut views = lock(&self.views);
        let previous = views.get(key).map(Arc::as_ref);
        let view = Arc::new(View::new(record, version, span, previous, own_writes));
        views.set(key, Arc::clone(&view));
        view
    }
}

/// The record in a version that the store has returned.
pub(super) fn record_of<V>(stored: &Stored<V>) -> Result<Record, BackendError> {
    let record = stored.text.as_deref().map(Record::parse).transpose()?;
    let mut record = record.unwrap_or_default();
    if let Some(ForeignWrite { holder, ttl, id }) = &stored.foreign {
        let entry = holder.as_deref().map(|holder| StoredEntry {
            owner: stranger(holder),
            at_most: 1,
            granted: Duration::ZERO,
            notes: Notes {
                ttl: *ttl,
                write: id.clone(),
                ..Notes::default()
            },
        });
        record.entries = entry.into_iter().collect();
    }
    // The next write keeps this timestamp in the entry. Otherwise the renewals of other readers
    // would keep a dead reader's entry from ever expiring.
    let written = stored.written.map(Stamp::rounded_up);
    for entry in &mut record.entries {
        entry.notes.since = entry.notes.since.or(written);
    }
    Ok(record)
}

/// The record that the write `id` replaces `old` with.
fn next_record(key: &LockKey, old: &Record, state: LockState<Notes>, id: &str) -> Record {
    let entries = state.entries.into_iter().map(|entry| {
        let mut notes = entry.notes;
        if entry.is_set {
            notes.ttl = Duration::from_millis(millis_rounded_up(entry.remaining.most));
            (notes.write, notes.since) = (id.to_owned(), None);
        }
        StoredEntry {
            owner: entry.owner,
            at_most: entry.at_most,
            granted: entry.granted,
            notes,
        }
    });
    let writes = once(id.to_owned()).chain(old.writes.iter().cloned());
    Record {
        key: key.as_str().to_owned(),
        tokens: state.tokens,
        writes: writes.take(WRITES_KEPT).collect(),
        entries: entries.collect(),
        other: old.other.clone(),
    }
}
