//! Waiting between attempts: in the wait queue of this process, and as its head until the store
//! wakes the caller, the holder's entry should end, or the retry policy says so.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use super::Acquirer;
use super::attempt::FailedAttempt;
use super::claim::{Claimant, MAX_CLAIMANT_PAUSE};
use super::pause::{Situation, WakeReason, parking_time};
use crate::engine::client::{Budget, Outcome, Refusal, StoreClient};
use crate::engine::lease::{QueueHead, QueuedWaiter};
use crate::engine::queue::{AttemptFailure, Turn};
use crate::engine::subscription::{StoreSession, Subscription};
use crate::policy::{Delays, MIN_DELAY};
use crate::runtime::clock::Moment;
use crate::runtime::duration::scale;
use crate::runtime::timer;
use crate::telemetry;
use crate::telemetry::outage_log::Retrying;
use crate::types::error::{BackendError, LockError};
use crate::types::holder::Holder;
use crate::types::key::LockKey;

/// The random part of the recheck interval.
const RECHECK_JITTER: f64 = 0.25;

/// The time after which a failed subscription is tried again.
const RESUBSCRIBE_AFTER: Duration = Duration::from_secs(5);

/// The maximum pause between attempts when the holder's entry should have ended already.
const MAX_EXPIRY_PAUSE: Duration = Duration::from_secs(1);

/// A store's preferred pause grows to this part of the time waited, and at most of the ttl.
const PREFERRED_PAUSE_SHARE: f64 = 1.0 / 6.0;

/// A wait that may last longer than this logs the failures of the store. A shorter one soon returns
/// the error to its caller.
const LONGEST_SILENT_WAIT: Duration = Duration::from_secs(60);

/// The state of one wait, from the first attempt to the last.
pub(super) struct RetryLoop<'a> {
    acquirer: &'a Acquirer<'a>,
    start: Moment,
    time_limit: Option<Duration>,
    delays: Delays,
    /// When the policy allows the next attempt, counted from `start`. `None` after that attempt.
    next_retry: Option<Duration>,
    /// The minimum pause if the remaining time of the holder's entry is too short. It doubles each
    /// time that the entry lasts longer than reported.
    expiry_pause: Duration,
    /// The end of the last attempt.
    last_attempt: Moment,
    /// The last attempt followed a wake-up, and found the lock busy.
    woken_in_vain: bool,
    claimant: Claimant,
    refusal: Refusal,
    pub(super) outage: Retrying<'a>,
}

impl<'a> RetryLoop<'a> {
    pub(super) fn new(acquirer: &'a Acquirer<'a>, start: Moment) -> Self {
        let retry = acquirer.options.retry();
        Self {
            acquirer,
            start,
            time_limit: retry.wait_limit(),
            delays: retry.delays(),
            next_retry: None,
            expiry_pause: MIN_DELAY,
            last_attempt: start,
            woken_in_vain: false,
            claimant: Claimant::default(),
            refusal: Refusal::default(),
            outage: acquirer.context.store.outages.retrying(),
        }
    }

    /// Waits until the caller is the head of the queue, or gives up.
    pub(super) async fn wait_in_queue(
        &mut self,
        waiter: QueuedWaiter,
    ) -> Result<QueueHead, LockError> {
        // Only a head sends attempts, so a former head cannot use the turn that it has claimed.
        self.claimant = Claimant::default();
        let head = self.wait_for_position(waiter).await?;
        let pause = head.pause.min(self.time_left().unwrap_or(Duration::MAX));
        if !pause.is_zero() && head.lease.is_none() {
            let timeout = pause.saturating_add(self.acquirer.resolved.op_timeout());
            head.heartbeat(Moment::now(), timeout, false);
            let closed = pin!(self.store().closed());
            timer::timeout(pause, closed).await;
            self.store().check_open(self.key())?;
        }
        Ok(head)
    }

    async fn wait_for_position(
        &mut self,
        mut waiter: QueuedWaiter,
    ) -> Result<QueueHead, LockError> {
        let retry = self.acquirer.options.retry();
        // A head that pauses as the store prefers is not late for a waiter that would do the same.
        let is_paced = self.store().capabilities.pause.is_some() && retry.has_default_pace();
        let longest_delay = retry.longest_delay().filter(|_| !is_paced);
        loop {
            let now = Moment::now();
            let mut pause = match waiter.check(now, longest_delay) {
                Turn::Now(head) => return Ok(head),
                Turn::CheckIn(pause) => pause,
            };
            if retry.is_counted() {
                // Each delay uses up an attempt, because the lock is still busy then.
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

    /// Gives up, unless the lock may have room for the waiter. Then it gets one attempt.
    fn give_up_in_queue(&self, waiter: &QueuedWaiter) -> Result<QueueHead, LockError> {
        let head = waiter.pass_group();
        head.ok_or_else(|| match waiter.last_failure() {
            // The lock may be free: no holder was seen.
            AttemptFailure::Busy { holder, .. }
                if holder == Holder::new() && self.store().is_slow() =>
            {
                let why =
                    "the store is slow, and has not answered an earlier caller of this process";
                LockError::from_backend(self.key(), BackendError::transient(why))
            }
            failure => self.give_up(failure),
        })
    }

    /// Waits after a failed attempt until it is time for the next one, or gives up. Returns the
    /// queue head of the attempt.
    pub(super) async fn wait_for_retry(
        &mut self,
        failed: FailedAttempt,
    ) -> Result<QueueHead, LockError> {
        let FailedAttempt {
            failure,
            recheck,
            listening,
            released,
            head,
        } = failed;
        let (Some(backoff), Some(mut head)) = (self.backoff_after(&failure), head) else {
            return Err(self.give_up(failure));
        };
        self.last_attempt = Moment::now();
        head.publish(failure.clone());
        if self.is_time_over() {
            return Err(self.give_up(failure));
        }
        self.report(&failure);
        let op_timeout = self
            .store()
            .adaptive_timeout(self.acquirer.resolved.timeouts());
        // Enough for the release of the last attempt and for a subscription.
        let timeout = op_timeout.saturating_mul(2).saturating_add(MIN_DELAY);
        head.heartbeat(self.last_attempt, timeout, false);
        let is_counted = self.acquirer.options.retry().is_counted();
        if let Some(released) = released {
            // The entry of the last attempt would make the next one fail.
            let limit = self.time_left().unwrap_or(Duration::MAX).min(op_timeout);
            if self.next_retry().is_none() {
                return Err(self.give_up(failure));
            }
            timer::timeout(limit, released).await;
        }
        let session = head.session.get_or_insert_default();
        let is_busy = matches!(failure, AttemptFailure::Busy { .. });
        let may_retry = !is_counted || !is_busy || self.next_retry().is_some();
        if is_busy && may_retry && self.subscribe(session).await && !listening {
            // Try again at once: the lock may have been released before the subscription.
            return Ok(head);
        }
        let has_wakeups = is_busy && matches!(session.subscription, Subscription::Active(..));
        let Some((regular, reason)) = self.regular_pause(has_wakeups && !is_counted) else {
            return Err(self.give_up(failure));
        };
        let mut situation = Situation {
            backoff,
            has_wakeups,
            recheck,
            time_left: self.time_left(),
            ..Situation::default()
        };
        if let AttemptFailure::Busy { holder, .. } = &failure {
            situation.has_claim = self.claim_turn(holder, has_wakeups);
            situation.preferred = self.preferred_pause(reason);
            // The store may have rounded the remaining time down.
            let expiry = holder.remaining.map(|it| it.saturating_add(MIN_DELAY));
            situation.expiry = expiry.map(|it| it.max(self.expiry_pause));
        }
        let (pause, reason) = situation.pause(regular, reason);
        telemetry::waiting(self.key(), pause);
        head.heartbeat(Moment::now(), pause, !has_wakeups);
        let subscription = head
            .session
            .as_mut()
            .map(|session| &mut session.subscription);
        let woken = self
            .pause(pause, subscription.filter(|_| has_wakeups))
            .await?;
        self.end_pause(woken, reason);
        if woken && let Some(session) = &mut head.session {
            let time = parking_time(&self.acquirer.resolved, session.round_trip);
            session.park_for = Some(time.min(self.time_left().unwrap_or(time)));
        }
        Ok(head)
    }

    /// The minimum pause after `failure`. `None` if no retry can help.
    fn backoff_after(&mut self, failure: &AttemptFailure) -> Option<Duration> {
        let AttemptFailure::Error(error) = failure else {
            self.refusal = Refusal::default();
            return Some(Duration::ZERO);
        };
        self.refusal.pause_after(error, self.store().has_accepted())
    }

    /// The pause that the caller's options ask for. `None` if its retry policy gives up.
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

    /// An attempt follows each pause, also the last: the lock may have become free meanwhile.
    fn end_pause(&mut self, woken: bool, reason: WakeReason) {
        self.woken_in_vain = woken;
        match reason {
            _ if woken => self.expiry_pause = MIN_DELAY,
            WakeReason::RetryDelay => self.next_retry = None,
            WakeReason::Expiry => {
                self.expiry_pause = self.expiry_pause.saturating_mul(2).min(MAX_EXPIRY_PAUSE);
            }
            WakeReason::Recheck | WakeReason::TimeLimit => {}
        }
    }

    /// Tells the log whether the store works, after an attempt that will be repeated.
    fn report(&mut self, failure: &AttemptFailure) {
        let is_long = self.time_limit.is_none_or(|it| it > LONGEST_SILENT_WAIT);
        match failure {
            AttemptFailure::Error(error) if is_long => self.outage.failed(error),
            AttemptFailure::Error(_) => {}
            AttemptFailure::Busy { .. } => self.outage.answered(),
        }
    }

    /// Claims the next turn after a busy answer, if the store keeps no queue and other processes
    /// have overtaken the caller. Returns whether they have.
    fn claim_turn(&mut self, holder: &Holder, has_wakeups: bool) -> bool {
        let acquirer = self.acquirer;
        // The lock would stay free for long while a waiter with longer delays sleeps.
        let delay = acquirer.options.retry().longest_delay();
        let is_prompt = has_wakeups || delay.is_some_and(|delay| delay <= MAX_CLAIMANT_PAUSE);
        if !is_prompt || acquirer.is_shared() || acquirer.context.queues.is_in_order() {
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

    /// The time left of the wait; `None` without a limit.
    fn time_left(&self) -> Option<Duration> {
        self.time_left_at(&Moment::now())
    }

    fn time_left_at(&self, now: &Moment) -> Option<Duration> {
        self.time_limit
            .map(|limit| limit.saturating_sub(self.start.until(now)))
    }

    fn is_time_over(&self) -> bool {
        self.time_left().is_some_and(|left| left.is_zero())
    }

    fn give_up(&self, failure: AttemptFailure) -> LockError {
        failure.into_timeout(self.key(), self.start.elapsed())
    }

    /// When the policy allows the next attempt, counted from the start; `None` when it gives up.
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

    /// The pause that the store prefers, if the option for `reason` has its default value.
    fn preferred_pause(&self, reason: WakeReason) -> Option<Duration> {
        let (least, options) = (self.store().capabilities.pause?, self.acquirer.options);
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

    /// Subscribes to wake-ups, unless that was tried already for this place in the store's queue.
    /// Returns whether a new subscription is active.
    async fn subscribe(&self, session: &mut StoreSession) -> bool {
        if !self.store().has_wakeups() {
            return false;
        }
        let place = session.place.as_ref().map(|place| place.place().clone());
        let delay = match &session.subscription {
            Subscription::NotTried => Duration::ZERO,
            // Not earlier for a new place: a subscription without an answer delays the wait.
            Subscription::Failed(when) if when.elapsed() > RESUBSCRIBE_AFTER => Duration::ZERO,
            // A store that changes the place each time must not cause a busy loop.
            Subscription::Active(_, tried) if *tried != place => {
                MIN_DELAY.saturating_sub(self.last_attempt.elapsed())
            }
            Subscription::Failed(..) | Subscription::Active(..) => return false,
        };
        if !delay.is_zero() {
            timer::sleep(delay).await;
        }
        let timeout = self.acquirer.resolved.op_timeout();
        let budget = Budget::of(self.time_left().unwrap_or(timeout).min(timeout));
        let has_failed = matches!(session.subscription, Subscription::Failed(_));
        match self
            .store()
            .subscribe(self.key(), place.as_ref(), budget)
            .await
        {
            Some(Outcome::Answered(wakeup)) => {
                if has_failed {
                    telemetry::wakeups_work_again();
                }
                session.subscription = Subscription::Active(wakeup, place);
                return true;
            }
            Some(Outcome::NotApplied(error) | Outcome::Unknown(error))
                if !has_failed && !self.is_time_over() =>
            {
                telemetry::wakeups_fail(&error);
            }
            _ => {}
        }
        // The delays of the retry policy are used instead.
        session.subscription = Subscription::Failed(Moment::now());
        false
    }

    /// Waits for `pause`, or for a wake-up. Returns whether there was one.
    async fn pause(
        &self,
        pause: Duration,
        subscription: Option<&mut Subscription>,
    ) -> Result<bool, LockError> {
        let (last_attempt, woken_in_vain) = (self.last_attempt, self.woken_in_vain);
        let woken = pin!(async {
            match subscription {
                Some(Subscription::Active(wakeup, _)) => {
                    wakeup.notified().await;
                    // A store that wakes all the time must not cause a busy loop.
                    let delay = MIN_DELAY.saturating_sub(last_attempt.elapsed());
                    if woken_in_vain && !delay.is_zero() {
                        timer::sleep(delay).await;
                    }
                }
                _ => pending().await,
            }
        });
        let woken = pin!(self.store().unless_closed(woken));
        let woken = timer::timeout(pause, woken).await;
        self.store().check_open(self.key())?;
        Ok(woken.is_some())
    }
}

fn with_jitter(pause: Duration) -> Duration {
    scale(pause, 1.0 - RECHECK_JITTER * fastrand::f64())
}
