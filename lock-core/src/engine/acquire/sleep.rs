//! Implements the queue head's waiting between two attempts. The head may wait for:
//!
//! - the release that cleans up after its last attempt, if that attempt may have left an entry,
//! - a subscription to wake-ups,
//! - a wake-up, or the end of its retry delay,
//! - a permit of the semaphore that limits concurrent requests to a slow store
//!   (`client/window.rs`).
//!
//! `wait.rs` decides which of these waits are needed. None of them lasts beyond the caller's time
//! limit. Before each wait, the head tells its wait queue how long the wait can take (a
//! *heartbeat*), so that the other waiters do not consider the head stalled and replace it.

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

/// The delay before a failed subscription to wake-ups is retried. It is long, because each try to
/// subscribe can delay the waiter's next attempt.
const RESUBSCRIBE_AFTER: Duration = Duration::from_secs(5);

/// The state of a queue head while it waits between two attempts.
pub(super) struct Sleeper<'a> {
    acquirer: &'a Acquirer<'a>,
    head: QueueHead,
    /// The time at which the queue head's last attempt finished.
    since: Moment,
    end_of_wait: Deadline,
    /// Whether the last attempt was slow. If so, the next request must first get a permit from the
    /// semaphore that limits concurrent requests to a slow store.
    needs_permit: bool,
    permit: Option<RequestPermit>,
}

/// What has ended a queue head's sleep: a wake-up, the completion of the future that it waited for,
/// or its time limit.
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

    /// Ends the sleep between two attempts, and returns what the next attempt needs:
    ///
    /// - The `QueueHead`, which allows the caller to send attempts for this lock.
    /// - A permit from the semaphore that limits concurrent requests to a slow store, if the caller
    ///   acquired one during the sleep.
    pub(super) fn finish(self) -> (QueueHead, Option<RequestPermit>) {
        (self.head, self.permit)
    }

    pub(super) fn has_wakeups(&mut self) -> bool {
        matches!(self.session().subscription, Subscription::Active(..))
    }

    pub(super) fn is_queued(&mut self) -> bool {
        self.session().is_queued
    }

    /// Waits for the release that cleans up after a failed attempt, which may have created an
    /// entry. Waits for at most one request timeout, and does not wait for retries of that release.
    pub(super) async fn wait_for_release(&mut self, released: oneshot::Receiver<()>) {
        timer::timeout(self.begin_request(), released).await;
    }

    /// Subscribes to wake-ups. Returns `true` if this call has made a new subscription active.
    ///
    /// Does nothing if a subscription is pending or has failed recently. An active subscription is
    /// replaced only if the waiter's place in the store's queue has changed.
    ///
    /// If the last attempt was slow, this method first waits for a permit from the semaphore that
    /// limits concurrent requests to the store. An attempt that immediately follows the
    /// subscription reuses that permit.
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
            // After a failed subscription, always wait for `RESUBSCRIBE_AFTER` before subscribing
            // again. The request to subscribe can hang, which would delay the waiter's next attempt
            // to acquire the lock.
            Subscription::Failed(when) if when.elapsed() > RESUBSCRIBE_AFTER => {}
            // The waiter has a new place in the store's queue, so it subscribes again and then
            // retries immediately. Wait briefly first, so that a store that returns a new place for
            // each attempt cannot cause a busy loop.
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
            // If subscribing fails, the waiter gets no wake-ups, and polls according to its retry
            // policy.
            Subscription::Failed(Moment::now())
        });
        // Limit how long the waiter waits for its subscription to wake-ups, because subscribing can
        // hang, for example during a login. After the limit, subscribing continues in a background
        // task, and the waiter polls the lock. There is no such limit if the last attempt was slow,
        // because polling would add load to a slow store.
        let poll_after = if self.needs_permit {
            Duration::MAX
        } else {
            // Subscribing may need a new connection, so extend the wait for the subscription by the
            // round trips of a login. Then even a waiter with high latency is subscribed before its
            // next attempt.
            let login = self.session().round_trip.saturating_mul(8);
            divide(self.acquirer.resolved.op_timeout(), 4).saturating_add(login)
        };
        let response = timer::timeout(poll_after, &mut call).await;
        let in_task = || Subscription::Pending(AbortOnDrop(Handle::current().spawn(call)));
        self.session().subscription = response.unwrap_or_else(in_task);
        Ok(self.has_wakeups())
    }

    /// Sleeps for `pause`. If the last attempt was slow, then also waits for a permit to send the
    /// next request. These permits limit the number of concurrent requests to a slow store.
    ///
    /// If the argument `listens` is `true`, a wake-up interrupts both the sleep and the wait for
    /// the permit. After a wake-up the lock is probably free, and the store may be reserving it for
    /// this waiter.
    ///
    /// Returns whether a wake-up arrived.
    ///
    /// Set `had_spurious_wakeup` if the previous wake-up did not lead to a grant. If another
    /// wake-up arrives, this method then waits briefly before it returns, so that continuous
    /// wake-ups cannot cause a busy loop.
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
        let is_woken = matches!(awake, Awake::Woken) || self.wait_for_permit(listens).await?;
        if is_woken && had_spurious_wakeup {
            // The previous wake-up did not lead to a grant. Wait briefly, so that a store that
            // sends wake-ups continuously cannot cause a busy loop.
            min_delay(self.since).await;
        }
        let may_park = std::mem::take(&mut self.session().may_park);
        if is_woken || may_park {
            let time = parking_time(&self.acquirer.resolved, self.session().round_trip);
            self.session().park_for = Some(time.min(self.time_left()));
        }
        Ok(is_woken)
    }

    /// If the last attempt got a slow response, waits for a semaphore permit before the next
    /// attempt. The semaphore limits concurrent requests, so that retries do not overload a slow
    /// store.
    ///
    /// The wait ends without a permit if a wake-up arrives. It also ends at the caller's time
    /// limit, because the queue head always sends one last attempt before it gives up. Returns
    /// `true` if a wake-up ended the wait.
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

    /// Waits until `future` completes or `limit` has passed. If `listens` is set, a wake-up also
    /// ends the wait. Fails if a shutdown begins.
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

    /// Returns the timeout of a request that begins now. Also announces that timeout to the wait
    /// queue, so that no other waiter replaces the head while the request runs.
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
