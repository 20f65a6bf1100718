//! The waits of a queue head between two attempts. It may wait for:
//!
//! - the release that cleans up after its last attempt, if that attempt may have left an entry,
//! - a subscription to wake-ups,
//! - a wake-up, or the end of its retry delay,
//! - a request permit.
//!
//! `wait.rs` decides which of these are needed. No wait here lasts beyond the caller's time limit.
//! Each begins with a heartbeat, so that the waiters behind the head do not take over its position.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::Acquirer;
use super::pause::parking_time;
use crate::engine::client::{Budget, Outcome, RequestPermit, StoreClient};
use crate::engine::lease::QueueHead;
use crate::engine::subscription::{StoreSession, Subscription};
use crate::policy::MIN_DELAY;
use crate::runtime::boxed::boxed;
use crate::runtime::clock::{Deadline, Moment};
use crate::runtime::duration::divide;
use crate::runtime::task::AbortOnDrop;
use crate::runtime::timer;
use crate::telemetry;
use crate::telemetry::cause::Keys;
use crate::types::error::LockError;

/// The delay before a failed subscription is retried. Each retry can hold up the waiter's attempts.
const RESUBSCRIBE_AFTER: Duration = Duration::from_secs(5);

/// A queue head between two attempts.
pub(super) struct Sleeper<'a> {
    acquirer: &'a Acquirer<'a>,
    head: QueueHead,
    /// When the last attempt finished.
    since: Moment,
    end_of_wait: Deadline,
    /// Whether the next request needs a permit from the client's flow-control window.
    needs_permit: bool,
    permit: Option<RequestPermit>,
}

/// Why [`Sleeper::sleep`] has returned.
enum Awake<T> {
    Woken,
    Ready(T),
    TimeOver,
}

impl<'a> Sleeper<'a> {
    pub(super) fn new(
        acquirer: &'a Acquirer<'a>,
        head: QueueHead,
        time_left: Option<Duration>,
        needs_permit: bool,
    ) -> Self {
        let since = Moment::now();
        Self {
            acquirer,
            head,
            since,
            end_of_wait: since.after(time_left.unwrap_or(Duration::MAX)),
            needs_permit,
            permit: None,
        }
    }

    /// Returns the head, and the permit for its next attempt.
    pub(super) fn finish(self) -> (QueueHead, Option<RequestPermit>) {
        (self.head, self.permit)
    }

    pub(super) fn has_wakeups(&mut self) -> bool {
        matches!(self.session().subscription, Subscription::Active(..))
    }

    pub(super) fn is_queued(&mut self) -> bool {
        self.session().is_queued
    }

    /// Waits at most one timeout for the first release of a failed attempt that may have created an
    /// entry.
    pub(super) async fn wait_for_release(&mut self, released: oneshot::Receiver<()>) {
        timer::timeout(self.begin_request(), released).await;
    }

    /// Subscribes to wake-ups, unless that was tried already for this place in the store's queue.
    /// Returns whether a new subscription is active. An attempt that follows immediately uses the
    /// same request permit.
    pub(super) async fn subscribe(&mut self) -> Result<bool, LockError> {
        if !self.store().has_wakeups() {
            return Ok(false);
        }
        let since = self.since;
        let session = self.session();
        let place = session.place.as_ref().map(|place| place.place().clone());
        let has_failed = matches!(session.subscription, Subscription::Failed(_));
        match &session.subscription {
            Subscription::NotTried => {}
            // After a failed subscription, wait for all of `RESUBSCRIBE_AFTER`, even if the
            // waiter's place in the store's queue has changed. The reason is that a subscription
            // that hangs holds up the waiter.
            Subscription::Failed(when) if when.elapsed() > RESUBSCRIBE_AFTER => {}
            // A store that returns a new place in its queue for each attempt must not cause a busy
            // loop.
            Subscription::Active(_, tried) if *tried != place => min_delay(since).await,
            _ => return Ok(false),
        }
        self.wait_for_permit(false).await?;
        let budget = Budget::of(self.begin_request());
        let store = Arc::clone(&self.acquirer.context.store);
        let key = self.acquirer.key.clone();
        let end_of_wait = self.end_of_wait;
        let names_key = self.acquirer.resolved.names_key();
        let mut call = boxed(async move {
            match store.subscribe(&key, place.as_ref(), budget).await {
                Some(Outcome::Answered(wakeup)) => {
                    if has_failed {
                        telemetry::wakeups_work_again();
                    }
                    return Subscription::Active(wakeup, place);
                }
                Some(Outcome::NotApplied(error) | Outcome::Unknown(error))
                    if !has_failed && !end_of_wait.left(&Moment::now()).is_zero() =>
                {
                    telemetry::wakeups_fail(&error, Keys::of(&key, names_key));
                }
                _ => {}
            }
            // Without wake-ups, the waiter polls according to its retry policy.
            Subscription::Failed(Moment::now())
        });
        // If subscribing takes a long time, for example because its login hangs, it continues in a
        // task while the waiter polls. On a slow store, the waiter keeps waiting instead, because
        // polling would add load.
        let poll_after = if self.needs_permit {
            Duration::MAX
        } else {
            // Allow for the round trips of a login, so that a waiter with high latency is
            // subscribed before its next attempt.
            let login = self.session().round_trip.saturating_mul(8);
            divide(self.acquirer.resolved.op_timeout(), 4).saturating_add(login)
        };
        let response = timer::timeout(poll_after, &mut call).await;
        let in_task = || Subscription::Pending(AbortOnDrop(Handle::current().spawn(call)));
        self.session().subscription = response.unwrap_or_else(in_task);
        Ok(self.has_wakeups())
    }

    /// Sleeps for `pause`, and then waits for a request permit if the head needs one. If `listens`
    /// is set, a wake-up ends both waits: the lock is probably free, and the store may be reserving
    /// it for this waiter.
    ///
    /// Returns whether there was a wake-up. `had_spurious_wakeup` says that the attempt after the
    /// previous wake-up failed.
    pub(super) async fn pause(
        &mut self,
        pause: Duration,
        listens: bool,
        had_spurious_wakeup: bool,
    ) -> Result<bool, LockError> {
        self.permit = None;
        telemetry::waiting(self.acquirer.key, pause);
        self.head.heartbeat(Moment::now(), pause, !listens);
        let awake = self.sleep(pause, listens, pending::<()>()).await?;
        if !matches!(awake, Awake::Woken) && !self.wait_for_permit(listens).await? {
            return Ok(false);
        }
        if had_spurious_wakeup {
            // A store that sends wake-ups continuously must not cause a busy loop.
            min_delay(self.since).await;
        }
        let time = parking_time(&self.acquirer.resolved, self.session().round_trip);
        self.session().park_for = Some(time.min(self.time_left()));
        Ok(true)
    }

    /// Waits for a request permit if the head needs one. Returns whether a wake-up came first. At
    /// the caller's time limit, the head continues without a permit, because every wait ends with
    /// an attempt.
    async fn wait_for_permit(&mut self, listens: bool) -> Result<bool, LockError> {
        if !self.needs_permit {
            return Ok(false);
        }
        let start = Moment::now();
        let timeouts = self.acquirer.resolved.timeouts();
        let mut permit = pin!(self.store().request_permit(timeouts));
        let is_woken = loop {
            let step = timeouts.usual.min(self.time_left());
            self.head.heartbeat(Moment::now(), step, false);
            match self.sleep(step, listens, permit.as_mut()).await? {
                Awake::Woken => break true,
                Awake::Ready(permit) => {
                    self.permit = permit;
                    break false;
                }
                Awake::TimeOver if self.time_left().is_zero() => break false,
                Awake::TimeOver => {}
            }
        };
        self.session().queued = start.elapsed();
        Ok(is_woken)
    }

    /// Waits at most `limit` for `future`, or for a wake-up if `listens` is set. Fails if a
    /// shutdown begins.
    async fn sleep<F: Future + Unpin>(
        &mut self,
        limit: Duration,
        listens: bool,
        future: F,
    ) -> Result<Awake<F::Output>, LockError> {
        let store = self.store();
        let key = self.acquirer.key;
        let woken = pin!(self.session().subscription.woken(listens));
        let first = pin!(store.unless_closed(select(woken, future)));
        let first = timer::timeout(limit, first).await.flatten();
        store.check_open(key)?;
        Ok(match first {
            Some(Either::Left(_)) => Awake::Woken,
            Some(Either::Right((output, _))) => Awake::Ready(output),
            None => Awake::TimeOver,
        })
    }

    /// Returns the timeout of a request that begins now, and extends the head's heartbeat to cover
    /// it.
    fn begin_request(&self) -> Duration {
        let timeout = self
            .store()
            .adaptive_timeout(self.acquirer.resolved.timeouts());
        self.head.heartbeat(Moment::now(), timeout, false);
        timeout.min(self.time_left())
    }

    fn session(&mut self) -> &mut StoreSession {
        self.head.session.get_or_insert_default()
    }

    fn store(&self) -> &'a StoreClient {
        &self.acquirer.context.store
    }

    fn time_left(&self) -> Duration {
        self.end_of_wait.left(&Moment::now())
    }
}

/// Waits until the minimum delay between two attempts has passed. The delay counts from `since`,
/// the end of the last attempt.
async fn min_delay(since: Moment) {
    let delay = MIN_DELAY.saturating_sub(since.elapsed());
    if !delay.is_zero() {
        timer::sleep(delay).await;
    }
}
