//! Leader election: at any time, at most one of several candidates leads.
//!
//! A module imports only modules further down.
//!
//! | Module | Contents |
//! |---|---|
//! | `observer` | following a candidate without keeping it alive |
//! | `run`, `candidate` | competing in the caller's task, and in a background task |
//! | `leader`, `listing` | finding the leader, and the list of candidates |
//! | this file | an election's options, and winning one term |
//! | `takeover` | the delay between a grant and its term |
//! | `term` | one term of a leader |

pub(crate) mod candidate;
pub(crate) mod leader;
pub(crate) mod listing;
pub(crate) mod observer;
mod run;
mod takeover;
pub(crate) mod term;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use self::listing::Listing;
use self::term::Term;
use crate::api::guard::LockGuard;
use crate::api::lock::DistributedLock;
use crate::engine::shutdown::InFlight;
use crate::policy::{
    DEFAULT_RECHECK, GuardPolicy, LocalHandoff, MAX_TTL, MIN_DELAY, RenewalPolicy, RetryPolicy,
};
use crate::runtime::boxed::boxed;
use crate::runtime::timer;
use crate::telemetry::elections::ElectionLog;
use crate::types::error::{LockError, LossReason};

/// Elects a leader among the processes that use the same name. Created by
/// [`Locks::election`](crate::Locks::election), and cheap to clone.
///
/// The leader holds a lock. Each time that a candidate gets it, a new [`Term`] begins. The fencing
/// token of the lock is the number of the term.
///
/// A leader that dies is replaced when its ttl expires. A leader that hangs is replaced too, if it
/// has to report its progress ([`RenewalPolicy::while_progressing`]).
///
/// [`run`](Self::run) calls a closure in each term. [`spawn`](Self::spawn) returns a handle that
/// says whether this process leads. The store must support fencing tokens
/// ([`LockError::Unsupported`]).
///
/// ```
/// # use lock_core::{Locks, LockError, Term};
/// # async fn schedule_jobs(term: Term) {}
/// # #[fixtures::example(memory)]
/// # async fn main(locks: Locks) -> Result<(), LockError> {
/// let election = locks.election("scheduler");
/// election.run(async |term| schedule_jobs(term).await).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Election {
    lock: DistributedLock,
    is_listed: bool,
    name: Option<Arc<str>>,
    metric_label: Option<&'static str>,
    takeover_delay: Option<Duration>,
}

impl Election {
    pub(crate) fn new(lock: DistributedLock) -> Self {
        let options = lock.options().clone().for_candidate();
        let lock = lock
            .with_options(options)
            .with_retry(RetryPolicy::default().wait_forever())
            .with_guard(GuardPolicy::Release)
            // With hand-offs, a grant reserves several tokens, and other processes cannot tell
            // which one is in use.
            .with_local_handoff(LocalHandoff::never());
        Self {
            lock,
            is_listed: false,
            name: None,
            metric_label: None,
            takeover_delay: None,
        }
    }

    /// How long a dead leader blocks the others: 10 ms to 24 h. Default: 30 s.
    ///
    /// A leader that restarts after a crash waits for its own old lock too, because it cannot know
    /// that the old process is dead. 15 s suits most stores, but MongoDB needs at least 30 s.
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.lock = self.lock.with_ttl(ttl);
        self
    }

    /// Whether, how often and for how long a leader keeps its lock. Default: it is renewed three
    /// times per ttl, for as long as the leader works.
    #[must_use]
    pub fn with_renewal(mut self, renewal: RenewalPolicy) -> Self {
        self.lock = self.lock.with_renewal(renewal);
        self
    }

    /// Holds the lock for `delay` before each term begins, so that two leaders do not overlap even
    /// if the store loses the lock in a restart, a flush, an eviction or a failover. Default: none.
    ///
    /// All candidates need a delay of at least the longest ttl among them. Every takeover waits,
    /// including the first start: with a ttl and a delay of 30 s, nobody leads for 30 s after a
    /// resignation, and for up to 60 s after a crash.
    ///
    /// **Warning:** The delay starts again each time that the lock's holder is stopped. A rolling
    /// update that replaces the oldest replica first, and faster than the delay, can leave the
    /// election without a leader for the whole update. Stop the leader last to wait only once.
    ///
    /// During the delay:
    ///
    /// - This candidate has no [`Term`], `is_leader` is false, and its gauge is 0.
    /// - The lock is busy, so [`leader`](Self::leader), [`watch`](Self::watch) and `status` already
    ///   name this candidate.
    /// - If the lock is lost, the candidate competes again. Each grant starts a new delay.
    /// - Ending the candidacy releases the lock immediately.
    ///
    /// The delay counts as [progress](RenewalPolicy::while_progressing), and towards
    /// [`hold_at_most`](RenewalPolicy::hold_at_most). The candidacy fails with
    /// [`LockError::Invalid`] if the delay plus the timeout of an attempt reaches that limit, if
    /// the delay is shorter than the ttl, or if the lock is not renewed.
    ///
    /// # Not guaranteed
    ///
    /// Two leaders can still overlap in these cases:
    ///
    /// - A former primary still confirms renewals. On Redis 7 and later, `min-replicas-to-write`
    ///   limits that time, which you must add to the delay. `with_replicas` does not help, because
    ///   renewals do not wait for replicas.
    /// - The previous holder's ttl or `extend` exceeds the delay, or a later holder has no delay.
    /// - A second fault restores the previous holder's entry during the delay.
    /// - A process is paused past its deadline, and then writes. Send the [token](Term::token).
    ///
    /// ```
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// let ttl = std::time::Duration::from_secs(30);
    /// let candidate = locks.election("scheduler").with_ttl(ttl).with_takeover_delay(ttl).spawn();
    /// # }
    /// ```
    #[must_use]
    pub fn with_takeover_delay(mut self, delay: Duration) -> Self {
        self.takeover_delay = Some(delay);
        self
    }

    /// Makes a standby cheap on Redis and PostgreSQL: it waits outside the store's queue, writes
    /// nothing, and polls only at this interval, which is 1 s to 24 h. Default: none, so a standby
    /// writes each second to keep its place in the queue.
    ///
    /// With 10 s and the default ttl, an idle standby sends at most 22 requests a minute instead of
    /// about 80. Twelve of them are pings of the connection for wake-ups.
    ///
    /// A takeover is as fast as without this option: a resignation wakes the standby, and it also
    /// polls when the leader's lock is due to expire. So an interval above the ttl saves nothing
    /// more. The interval is randomly shortened by up to a quarter, and takes precedence over
    /// [`with_recheck`](crate::LockOptions::with_recheck).
    ///
    /// # The price
    ///
    /// - If the lock becomes free early and no wake-up arrives, the takeover is delayed by up to
    ///   the interval. That happens if a wake-up is lost, if the store loses the lock, and after
    ///   each resignation of a leader that uses `without_wakeups`.
    /// - The candidate has no place in the FIFO order. Queued waiters and candidates without this
    ///   option go first, and a standby with lower latency can win each time. Some process still
    ///   leads.
    /// - A resignation wakes all standbys, and each of them sends an attempt.
    ///
    /// # When it saves nothing
    ///
    /// - The option has no effect on other stores than Redis and PostgreSQL.
    /// - A candidate without wake-ups, as behind PgBouncer, polls as often as without this option.
    /// - If another task of the same [`Locks`](crate::Locks) waits for this lock behind the
    ///   candidate, the candidate uses the store's queue for both, from its next attempt.
    /// - A [listed](Self::listed) standby still renews its entry in the list.
    ///
    /// With an interval out of range, the candidacy fails with [`LockError::Invalid`].
    ///
    /// ```
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// let interval = std::time::Duration::from_secs(10);
    /// let candidate = locks.election("scheduler").with_standby_interval(interval).spawn();
    /// # }
    /// ```
    #[must_use]
    pub fn with_standby_interval(mut self, interval: Duration) -> Self {
        let options = self.lock.options().clone();
        let options = options.with_standby_interval(Some(interval));
        self.lock = self.lock.with_options(options);
        self
    }

    /// The name of this candidate in [`Leader::label`](crate::Leader::label). Default: the label of
    /// the [`Locks`](crate::Locks).
    #[must_use]
    pub fn with_label(mut self, label: impl Into<String>) -> Self {
        self.lock = self.lock.with_label(label);
        self
    }

    /// Names this election in the log. Default: its key if
    /// [`with_key_in_logs`](crate::Locks::with_key_in_logs) allows that, or else its
    /// [metric label](Self::with_metric_label).
    #[must_use]
    pub fn with_name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into().into());
        self
    }

    /// Reports the gauge `fencelock_election_leader`, with `name` as the value of the label `name`.
    /// It is 0 from the start of the candidacy, even if the store is down, and 1 while this process
    /// leads. If several elections share a label, the gauge counts those in which this process
    /// leads.
    ///
    /// The metrics of the election's lock get the same label. It is static, so that the number of
    /// series is bounded. Requires the `metrics` feature.
    ///
    /// ```
    /// # #[fixtures::example(memory)]
    /// # async fn main(locks: lock_core::Locks) {
    /// let candidate = locks.election("scheduler").with_metric_label("scheduler").spawn();
    /// # }
    /// ```
    #[must_use]
    pub fn with_metric_label(mut self, name: &'static str) -> Self {
        self.lock = self.lock.with_metric_label(name);
        self.metric_label = Some(name);
        self
    }

    /// Closed by a graceful stop, after which no term begins.
    fn stopping(&self) -> &InFlight {
        &self.lock.store().workload.stopping
    }

    /// Leaves the list after a stop, and waits for the shutdown. If a standby's call returned
    /// earlier, it could end the program while the stop is still waiting for other work.
    async fn withdraw(&self, listing: Listing) {
        drop(listing);
        self.lock.store().closed().await;
    }

    /// The log of this election. A lock's name can be personal data, so the metric label is the
    /// fallback.
    fn log(&self) -> ElectionLog<'_> {
        let key = Some(self.lock.key().as_str());
        let key = key.filter(|_| self.lock.options().names_key());
        ElectionLog {
            name: self.name.as_deref().or(key).or(self.metric_label),
            keys: self.lock.keys_in_logs(),
            metric_label: self.metric_label,
            is_renewed: self.lock.options().renewal().renewals() != 0,
        }
    }

    /// Waits until this candidate has the lock. Its term begins after [`Self::take_over`].
    async fn win(&self) -> Result<(LockGuard, Term), LockError> {
        self.check()?;
        if let Some(delay) = self.takeover_delay {
            takeover::check(delay, self.lock.options())?;
        }
        if let Some(interval) = self.lock.options().standby_interval() {
            check_standby_interval(interval)?;
        }
        let acquired = self
            .stopping()
            .unless_closed(pin!(self.lock.acquire()))
            .await;
        let guard = acquired.ok_or_else(|| LockError::Closed {
            key: self.lock.key().clone(),
        })??;
        let term = Term::new(&guard).ok_or_else(|| self.unsupported())?;
        Ok((guard, term))
    }

    /// Waits for the takeover delay, if there is one. Fails if the lock is lost meanwhile.
    async fn take_over(&self, term: &Term) -> Result<(), LossReason> {
        let Some(delay) = self.takeover_delay else {
            return Ok(());
        };
        self.log().takeover_started(term.token().into());
        let wait = boxed(takeover::wait(delay, self.lock.options(), term));
        let waited = self.stopping().unless_closed(wait).await;
        let waited = waited.unwrap_or(Err(LossReason::ShutDown));
        waited.inspect_err(|reason| self.log().takeover_aborted(*reason))
    }

    /// Gives the other candidates a head start after a term that this candidate ended, or in which
    /// it hung. Otherwise it would be the first to learn that the lock is free.
    async fn step_back(&self, reason: LossReason) {
        use LossReason::{HeldTooLong, NoProgress, Released};
        if matches!(reason, NoProgress | HeldTooLong | Released) {
            self.pause().await;
        }
    }

    /// Sleeps for the longest interval at which other candidates poll the store. Those with a
    /// standby interval poll less often, and rely on the wake-up.
    async fn pause(&self) {
        timer::sleep(self.lock.options().recheck().max(MIN_DELAY)).await;
    }

    fn check(&self) -> Result<(), LockError> {
        if self.lock.has_fencing() {
            return Ok(());
        }
        Err(self.unsupported())
    }

    fn unsupported(&self) -> LockError {
        LockError::Unsupported {
            key: self.lock.key().clone(),
            what: "elections, because it has no fencing tokens".to_owned(),
        }
    }
}

/// Rejects an interval with which a standby would poll more often than without one, and an interval
/// that no lock lasts.
fn check_standby_interval(interval: Duration) -> Result<(), LockError> {
    if (DEFAULT_RECHECK..=MAX_TTL).contains(&interval) {
        return Ok(());
    }
    let problem = format!("must be 1 s to 24 h, got {interval:?}");
    Err(LockError::invalid("standby interval", problem))
}
