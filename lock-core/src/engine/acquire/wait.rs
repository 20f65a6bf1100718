//! Waiting between attempts: when to send the next one, and when to give up.
//!
//! A caller waits in the wait queue of its process until it becomes the queue head. If the head's
//! attempt is not granted, the head sleeps before it retries (see `sleep.rs`). The delay depends on
//! the store's response and on the caller's retry policy. A wake-up only ends this sleep early, so
//! a waiter still retries if a wake-up is lost.

use std::pin::pin;
use std::time::Duration;

use super::Acquirer;
use super::attempt::FailedAttempt;
use super::claim::{Claimant, MAX_CLAIMANT_PAUSE};
use super::pause::{Situation, WakeReason};
use super::recovery::is_brief;
use super::sleep::Sleeper;
use crate::backend::WaitKind;
use crate::engine::client::{RejectionTimer, RequestPermit, StoreClient, needs_permit};
use crate::engine::lease::{QueueHead, QueuedWaiter};
use crate::engine::queue::{AttemptFailure, QueueCheck};
use crate::policy::{Delays, MIN_DELAY};
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::runtime::duration::scale;
use crate::runtime::timer;
use crate::telemetry;
use crate::telemetry::outage_log::Retrying;
use crate::types::error::{BackendError, LockError};
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// The largest fraction by which random jitter shortens a polling interval.
const RECHECK_JITTER: f64 = 0.25;

/// The maximum delay between attempts when the holder's entry should already have expired.
const MAX_EXPIRY_PAUSE: Duration = Duration::from_secs(1);

/// A waiter's polling interval, as a fraction of the time that it has waited so far, counting at
/// most one ttl. A waiter therefore polls less often during a long wait. This applies only if the
/// store declares a preferred polling interval, which serves as the minimum.
const PREFERRED_PAUSE_SHARE: f64 = 1.0 / 6.0;

/// A wait counts as [short](WaitKind::Short) if the caller's time limit is at most this long. Each
/// attempt tells the backend whether its wait is short, and errors during a short wait are not
/// logged as an outage.
const SHORT_WAIT: Duration = Duration::from_secs(60);

impl Acquirer<'_> {
    pub(super) fn wait_kind(&self) -> WaitKind {
        match self.options.retry().wait_limit() {
            Some(limit) if limit <= SHORT_WAIT => WaitKind::Short,
            _ if self.options.is_candidate() => WaitKind::Candidate,
            _ => WaitKind::Long,
        }
    }
}

/// The state of one wait, from the first attempt to the last.
pub(super) struct RetryLoop<'a> {
    acquirer: &'a Acquirer<'a>,
    start: Moment,
    delays: Delays,
    /// When the retry policy allows the next attempt, measured from the start of the wait. `None`
    /// while no retry delay is in progress.
    next_retry: Option<Duration>,
    /// The minimum delay while waiting for the holder's entry to expire. It doubles each time that
    /// the entry outlives its reported expiry, which prevents a busy loop.
    expiry_pause: Duration,
    /// Whether the last attempt was triggered by a wake-up. The flag is read only after that
    /// attempt has failed, so `true` means that the wake-up was spurious.
    had_spurious_wakeup: bool,
    claimant: Claimant,
    rejections: RejectionTimer,
    /// The permit that the waiter has acquired for its next attempt, if any. After a slow attempt,
    /// a waiter asks for a permit from a semaphore, which limits the concurrent requests to the
    /// store.
    pub(super) permit: Option<RequestPermit>,
    pub(super) outage: Retrying<'a>,
}

impl<'a> RetryLoop<'a> {
    pub(super) fn new(acquirer: &'a Acquirer<'a>, start: Moment) -> Self {
        let retry = acquirer.options.retry();
        Self {
            acquirer,
            start,
            delays: retry.delays(),
            next_retry: None,
            expiry_pause: MIN_DELAY,
            had_spurious_wakeup: false,
            claimant: Claimant::default(),
            rejections: RejectionTimer::default(),
            permit: None,
            outage: acquirer.context.store.outages.retrying(),
        }
    }

    /// Waits until the caller is the head of the queue, or gives up.
    pub(super) async fn wait_in_queue(
        &mut self,
        waiter: QueuedWaiter,
    ) -> Result<QueueHead, LockError> {
        // If this caller was the queue head before, it may still have a claim: an entry that asks
        // other processes to let it acquire the lock next. Release that claim. A queued waiter
        // sends no attempts, so its claim would only block the other processes.
        self.claimant = Claimant::default();
        let mut head = self.wait_for_position(waiter).await?;
        let pause = head.pause.min(self.time_left().unwrap_or(Duration::MAX));
        if !pause.is_zero() && head.lease.is_none() {
            self.acquirer.sleep_as_head(&mut head, pause).await?;
        }
        Ok(head)
    }

    async fn wait_for_position(
        &mut self,
        mut waiter: QueuedWaiter,
    ) -> Result<QueueHead, LockError> {
        let retry = self.acquirer.options.retry();
        // A waiter normally replaces a polling queue head that sleeps for more than twice the
        // waiter's longest retry delay. Turn that rule off if the store sets the polling interval
        // and this waiter uses the default retry delays. As the head, this waiter would poll at the
        // store's interval too.
        let is_paced = self.store().capabilities.pause.is_some() && retry.has_default_pace();
        let longest_delay = retry.longest_delay().filter(|_| !is_paced);
        loop {
            let now = Moment::now();
            let mut pause = match waiter.check(now, longest_delay) {
                QueueCheck::Promoted(head) => return Ok(head),
                QueueCheck::CheckAgainIn(pause) => pause,
            };
            if retry.is_counted() && !self.is_in_brief_pause() {
                // The retry policy limits the number of attempts, but only the queue head sends
                // attempts. So that the limit also applies to the waiters behind the head, count
                // one busy attempt each time a retry delay passes.
                let Some(next_retry) = self.next_retry() else {
                    return self.give_up_in_queue(&waiter);
                };
                pause = pause.min(next_retry.saturating_sub(self.start.elapsed()));
            }
            if let Some(left) = self.time_left_at(&now) {
                pause = pause.min(left);
            }
            telemetry::waiting(self.key(), pause);
            let pause = pause.max(MIN_DELAY);
            match timer::timeout_from(Some(now), pause, pin!(waiter.offered())).await {
                Some(Some(head)) => return Ok(head),
                Some(None) => self.store().check_open(self.key())?,
                None => {}
            }
            if self.is_time_over() {
                return self.give_up_in_queue(&waiter);
            }
            let elapsed = self.start.elapsed();
            self.next_retry = self.next_retry.filter(|retry| *retry > elapsed);
        }
    }

    /// Whether the store is in a recovery pause that is too brief to use up a retry.
    fn is_in_brief_pause(&self) -> bool {
        let left = self.store().pauses.left();
        left.is_some_and(|left| is_brief(left, self.start.elapsed()))
    }

    /// Returns how long the queue head sleeps for a recovery pause that ends in `left`, or `None`
    /// if it gives up. The paused attempt took `latency`.
    fn delay_during_pause(&mut self, left: Duration, latency: Duration) -> Option<Duration> {
        let delay = self
            .acquirer
            .delay_during_pause(left, &self.start, latency)?;
        let waited = self.start.elapsed().saturating_sub(latency);
        if !self.acquirer.options.retry().is_counted() || is_brief(left, waited) {
            return Some(delay);
        }
        let until_retry = self.next_retry()?.saturating_sub(self.start.elapsed());
        // The attempt at the end of the pause uses up no retry, because the pause may have grown.
        if until_retry <= delay {
            self.next_retry = None;
        }
        Some(delay.min(until_retry))
    }

    /// Returns the error for a waiter that gives up before it has become the queue head.
    ///
    /// A waiter for a read lock or a semaphore gets one last attempt instead, if the lock may still
    /// accept another holder. This method then returns a standalone `QueueHead`, with which the
    /// waiter bypasses the wait queue.
    fn give_up_in_queue(&self, waiter: &QueuedWaiter) -> Result<QueueHead, LockError> {
        let head = waiter.pass_group();
        head.ok_or_else(|| match waiter.last_failure() {
            // No response of the store has named a holder, so the lock may be free. Report that the
            // store is slow, and not that the lock is busy.
            AttemptFailure::Busy { holder, .. }
                if holder == Holder::new() && self.store().is_slow() =>
            {
                let why = "the store is slow: this call gave up while it was queued behind another \
                           caller in this process, whose request for the lock has no response yet";
                LockError::from_backend(self.key(), BackendError::transient(why))
            }
            failure => self.give_up(failure),
        })
    }

    /// Waits between an unsuccessful attempt and its retry. Returns the caller's `QueueHead`, which
    /// is its permission to send the next attempt. Returns an error if the caller must give up.
    pub(super) async fn wait_for_retry(
        &mut self,
        failed: FailedAttempt,
    ) -> Result<QueueHead, LockError> {
        let FailedAttempt {
            failure,
            latency,
            recheck,
            listening,
            released,
            head,
        } = failed;
        let (Some(backoff), Some(mut head)) = (self.backoff_after(&failure), head) else {
            return Err(self.give_up(failure));
        };
        head.publish(failure.clone());
        if let Some(left) = failure.pause_left() {
            // A recovery pause is no outage.
            self.outage.answered();
            let Some(delay) = self.delay_during_pause(left, latency) else {
                let failure = boxed(self.acquirer.busy_or(failure)).await;
                return Err(self.give_up(failure));
            };
            telemetry::waiting(self.key(), delay);
            self.acquirer.sleep_as_head(&mut head, delay).await?;
            return Ok(head);
        }
        if self.is_time_over() || released.is_some() && self.next_retry().is_none() {
            return Err(self.give_up(failure));
        }
        self.report(&failure);
        let queued = std::mem::take(&mut head.session.get_or_insert_default().queued);
        let is_slow = needs_permit(
            latency.saturating_add(queued),
            self.acquirer.resolved.timeouts(),
        );
        let standby_pause = match &failure {
            AttemptFailure::Busy { holder, .. } => self.acquirer.stand_by(&mut head, holder),
            AttemptFailure::Error(_) => None,
        };
        let mut sleeper = Sleeper::new(self.acquirer, head, self.time_left(), is_slow);
        if let Some(released) = released {
            // The failed attempt may have created an entry, which would make the next attempt find
            // the lock busy. So first wait for the release of that entry.
            sleeper.wait_for_release(released).await;
        }
        let is_busy = matches!(failure, AttemptFailure::Busy { .. });
        let is_counted = self.acquirer.options.retry().is_counted();
        let may_listen = is_busy && (!is_counted || self.next_retry().is_some());
        // After a new subscription, retry immediately. If the lock was released between the last
        // attempt and the subscription, this waiter has missed the wake-up.
        let is_ready = may_listen && sleeper.subscribe().await? && !listening;
        if !is_ready {
            let situation = Situation {
                backoff,
                has_wakeups: is_busy && sleeper.has_wakeups(),
                recheck,
                time_left: self.time_left(),
                ..Situation::default()
            };
            let is_queued = sleeper.is_queued();
            // Without wake-ups, the polling interval is the time that a takeover needs.
            let standby_pause = standby_pause.filter(|_| situation.has_wakeups);
            let next = self.next_pause(&failure, situation, is_queued, standby_pause);
            let Some((pause, reason)) = next else {
                return Err(self.give_up(failure));
            };
            let woken = sleeper.pause(pause, situation.has_wakeups, self.had_spurious_wakeup);
            self.end_pause(woken.await?, reason);
        }
        let (head, permit) = sleeper.finish();
        self.permit = permit;
        Ok(head)
    }

    /// Computes the delay between the attempt that ended in `failure` and the next attempt. Returns
    /// `None` if the retry policy gives up. `standby_pause` is the polling interval of a caller
    /// that is a standby and has wake-ups.
    fn next_pause(
        &mut self,
        failure: &AttemptFailure,
        mut situation: Situation,
        is_queued: bool,
        standby_pause: Option<Duration>,
    ) -> Option<(Duration, WakeReason)> {
        let is_counted = self.acquirer.options.retry().is_counted();
        let (regular, reason) = self.regular_pause(situation.has_wakeups && !is_counted)?;
        if let AttemptFailure::Busy { holder, .. } = failure {
            if let Some(pause) = standby_pause {
                situation.preferred = Some(with_jitter(pause));
                // A standby may poll at each reported expiry of a leader that keeps renewing. That
                // is no busy loop, and must not delay the takeover when the leader dies.
                if holder.remaining.is_some_and(|left| left > MAX_EXPIRY_PAUSE) {
                    self.expiry_pause = MIN_DELAY;
                }
            } else {
                situation.has_claim = !is_queued && self.claim_turn(holder, situation.has_wakeups);
                situation.preferred = self.preferred_pause(reason);
            }
            // Add a small margin, because the store may have rounded the entry's remaining time
            // down.
            let expiry = holder.remaining.map(|left| left.saturating_add(MIN_DELAY));
            situation.expiry = expiry.map(|expiry| expiry.max(self.expiry_pause));
        }
        Some(situation.pause(regular, reason))
    }

    /// Returns the minimum delay before the attempt that follows `failure`, which is zero if the
    /// lock was merely busy. Returns `None` if a retry cannot help.
    fn backoff_after(&mut self, failure: &AttemptFailure) -> Option<Duration> {
        let AttemptFailure::Error(error) = failure else {
            self.rejections = RejectionTimer::default();
            return Some(Duration::ZERO);
        };
        let is_candidate = self.acquirer.options.is_candidate();
        // Unlike a rejected password, an eviction policy does not pass by itself.
        if error.is_eviction() && !is_candidate {
            return None;
        }
        let awaits_table = is_candidate && error.is_missing_table();
        self.rejections
            .pause_after(error, awaits_table || self.store().has_accepted())
    }

    /// Returns the delay before the next attempt according to the caller's options: the polling
    /// interval if the waiter relies on wake-ups, and the retry policy's delay otherwise. Returns
    /// `None` if the retry policy gives up.
    fn regular_pause(&mut self, relies_on_wakeups: bool) -> Option<(Duration, WakeReason)> {
        if relies_on_wakeups {
            self.next_retry = None;
            return Some((
                with_jitter(self.acquirer.options.recheck()),
                WakeReason::Recheck,
            ));
        }
        let delay = self.next_retry()?.saturating_sub(self.start.elapsed());
        Some((delay, WakeReason::RetryDelay))
    }

    /// Updates the retry state after the delay between two attempts. This never ends the wait: even
    /// a caller that has reached its time limit makes one last attempt, because the lock may have
    /// become free during the delay.
    fn end_pause(&mut self, woken: bool, reason: WakeReason) {
        self.had_spurious_wakeup = woken;
        match reason {
            _ if woken => self.expiry_pause = MIN_DELAY,
            WakeReason::RetryDelay => self.next_retry = None,
            WakeReason::Expiry => {
                self.expiry_pause = self.expiry_pause.saturating_mul(2).min(MAX_EXPIRY_PAUSE);
            }
            WakeReason::Recheck | WakeReason::TimeLimit => {}
        }
    }

    /// Reports a failed attempt to the logger of store outages: an error may indicate an outage,
    /// and a busy response shows that the store works. Called only for an attempt that will be
    /// retried.
    fn report(&mut self, failure: &AttemptFailure) {
        // Do not log the store's error if the caller has a short time limit, because that caller
        // soon gets the error as its result.
        let is_long = self.acquirer.wait_kind() != WaitKind::Short;
        match failure {
            AttemptFailure::Error(error) if is_long => {
                self.outage.failed(error, self.acquirer.keys_in_logs())
            }
            AttemptFailure::Error(_) => {}
            AttemptFailure::Busy { .. } => self.outage.answered(),
        }
    }

    /// Decides after a busy response whether the caller needs a *claim*: an entry that asks other
    /// processes to let the caller acquire the lock next (see `claim.rs`). A claim is needed only
    /// if the lock went to someone else during the wait, and the store does not serve the caller in
    /// FIFO order. Creates or renews the claim when that is due, and returns whether the caller
    /// needs one.
    fn claim_turn(&mut self, holder: &Holder, has_wakeups: bool) -> bool {
        let acquirer = self.acquirer;
        // A waiter that polls slowly must not ask other processes to yield the lock to it, because
        // the lock would stay unused until its next attempt.
        let delay = acquirer.options.retry().longest_delay();
        let is_prompt = has_wakeups || delay.is_some_and(|delay| delay <= MAX_CLAIMANT_PAUSE);
        let is_queued = has_wakeups && acquirer.context.queues.is_in_order();
        if !is_prompt || is_queued || acquirer.is_shared() || !acquirer.respects_claims() {
            return false;
        }
        self.claimant.record_busy(acquirer, holder)
    }

    fn key(&self) -> &'a LockKey {
        self.acquirer.key
    }

    fn store(&self) -> &'a StoreClient {
        &self.acquirer.context.store
    }

    /// The time left until the wait's limit; `None` without a limit.
    fn time_left(&self) -> Option<Duration> {
        self.time_left_at(&Moment::now())
    }

    fn time_left_at(&self, now: &Moment) -> Option<Duration> {
        self.acquirer.time_left(&self.start, now)
    }

    fn is_time_over(&self) -> bool {
        self.time_left().is_some_and(|left| left.is_zero())
    }

    fn give_up(&self, failure: AttemptFailure) -> LockError {
        failure.into_timeout(self.key(), self.start.elapsed())
    }

    /// Returns when the retry policy allows the next attempt, as the time since the start of the
    /// wait. Returns `None` if the policy allows no more retries.
    fn next_retry(&mut self) -> Option<Duration> {
        if self.next_retry.is_none() {
            let delay = self.delays.next()?;
            if let Some(counter) = self.acquirer.counter {
                counter.begin_delay(delay);
            }
            self.next_retry = Some(self.start.elapsed().saturating_add(delay));
        }
        self.next_retry
    }

    /// Returns the delay between attempts if the store prefers its own polling interval to the
    /// default one. Returns `None` if the store has no preference, or if the caller has configured
    /// the delay.
    ///
    /// The caller can configure two delays, and `reason` says which one applies.
    /// `WakeReason::Recheck` selects the polling interval of a waiter that relies on wake-ups. Any
    /// other reason selects the retry delay.
    fn preferred_pause(&self, reason: WakeReason) -> Option<Duration> {
        let least = self.store().capabilities.pause?;
        let options = self.acquirer.options;
        let is_default = match reason {
            WakeReason::Recheck => options.has_default_recheck(),
            _ => options.retry().has_default_pace(),
        };
        let grown = scale(
            self.start.elapsed().min(options.ttl()),
            PREFERRED_PAUSE_SHARE,
        );
        is_default.then(|| with_jitter(least.max(grown)))
    }
}

fn with_jitter(pause: Duration) -> Duration {
    scale(pause, 1.0 - RECHECK_JITTER * fastrand::f64())
}
