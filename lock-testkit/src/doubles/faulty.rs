//! Injects faults between a caller and a backend: errors, lost replies, late copies.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::LockBackend;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

mod backend;
mod call;
mod effect;
mod request;
mod wakeups;

pub use call::Call;
use effect::Plan;
pub use effect::{Effect, Script};
pub use request::{Op, Record, Renewal, Request};
use request::{Reply, SentRequest};
pub(crate) use wakeups::{Subscribers, Subscription};

/// How long [`Faulty::next_call`] waits: longer than any ttl. In a paused test, this is virtual
/// time.
const PATIENCE: Duration = Duration::from_hours(48);

/// A backend that forwards each call to another one, except where an [`Effect`] says otherwise.
///
/// Wrap it around a real backend to test what its callers see when the network fails.
/// [`Scripted`](crate::Scripted) wraps it around an in-memory store, for tests in virtual time.
/// Without effects, it keeps every promise that the inner backend keeps.
///
/// Clones are handles of one client. Give one to the code under test, and keep another.
///
/// ```
/// use std::time::Duration;
/// use lock_core::{BackendError, LockBackend, LockError, Locks};
/// use lock_testkit::{Effect, Faulty, Op};
///
/// /// Tests what the callers of your backend see when a reply is lost.
/// async fn a_lost_reply_is_not_taken_for_a_refusal(client: impl LockBackend) {
///     let client = Faulty::around(client);
///     let lock = Locks::new(client.clone()).lock("order:7");
///     client.on(Op::Acquire).next(Effect::LoseReply(BackendError::unknown("cut")));
///     let error = lock.try_acquire().await.unwrap_err();
///     assert!(matches!(error, LockError::Unknown { .. }));
///     // The lock is free again, because the lost grant is released.
///     assert!(lock.acquire().await.is_ok());
/// }
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() {
/// a_lost_reply_is_not_taken_for_a_refusal(lock_testkit::Scripted::honest()).await;
/// # }
/// ```
///
/// With [`Effect::Ask`], later requests can overtake a request. The test keeps the [`Call`] and
/// [applies](Call::apply) it at any later time.
///
/// ```
/// # use std::time::Duration;
/// # use lock_core::{AcquireRequest, LockBackend, LockKey, Owner, Ownership};
/// # use lock_testkit::{Effect, Op, Scripted};
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let client = Scripted::honest();
/// # let (key, owner) = (LockKey::new("order:7")?, Owner::fresh(None)?);
/// # let request = AcquireRequest::new(&key, &owner, Duration::from_secs(30));
/// client.on(Op::Acquire).next(Effect::Ask);
/// let given_up = tokio::time::timeout(Duration::from_secs(1), client.try_acquire(request)).await;
/// assert!(given_up.is_err());
/// assert_eq!(client.release(&key, &owner).await?, Ownership::Absent);
/// client.next_call().await.apply().await;
/// assert!(client.inspect(&key).await?.is_some(), "it came after the release");
/// # Ok(())
/// # }
/// ```
pub struct Faulty<B> {
    inner: Arc<B>,
    interceptor: Arc<Interceptor>,
}

/// Sits between the callers and an inner backend of any type.
struct Interceptor {
    inner: Arc<dyn LockBackend>,
    state: Mutex<State>,
    call_kept: Notify,
}

#[derive(Default)]
struct State {
    resends: bool,
    latency: Option<Duration>,
    loses_wakeups: bool,
    /// Whether calls are forwarded without effects and records.
    bypassed: bool,
    /// The effects by method, for one key or for all keys.
    plans: HashMap<(Op, Option<String>), Plan>,
    kept_calls: VecDeque<(SentRequest, oneshot::Sender<Reply>)>,
    calls: usize,
    records: Vec<Record>,
    subscribers: Subscribers,
}

impl<B: LockBackend> Faulty<B> {
    /// Wraps `inner`. There are no effects yet.
    #[must_use]
    pub fn around(inner: B) -> Self {
        let inner = Arc::new(inner);
        let interceptor = Interceptor {
            inner: Arc::clone(&inner) as Arc<dyn LockBackend>,
            state: Mutex::default(),
            call_kept: Notify::new(),
        };
        Self {
            inner,
            interceptor: Arc::new(interceptor),
        }
    }

    /// Delays every call without another effect by `each_way`, before and after it is forwarded.
    ///
    /// If the caller drops its future during the first delay, the call is never forwarded.
    #[must_use]
    pub fn with_latency(self, each_way: Duration) -> Self {
        self.interceptor.state().latency = Some(each_way);
        self
    }

    /// Declares [`Capabilities::resends`](lock_core::Capabilities::resends). A client must do so if
    /// its requests may arrive twice: see [`Effect::Resend`].
    #[must_use]
    pub fn with_resends(self) -> Self {
        self.interceptor.state().resends = true;
        self
    }

    /// The inner backend. Calls to it have no effects.
    #[must_use]
    pub fn inner(&self) -> &B {
        &self.inner
    }
}

impl<B> Faulty<B> {
    /// The script of one method.
    #[must_use]
    pub fn on(&self, op: Op) -> Script<'_> {
        Script {
            interceptor: &self.interceptor,
            op,
            key: None,
        }
    }

    /// Waits for the next call that is held for the test: see [`Effect::Ask`] and [`Effect::Copy`].
    /// Calls come in the order in which they were made.
    ///
    /// # Panics
    ///
    /// If there is none within 48 hours. In a paused test, that time passes immediately.
    pub async fn next_call(&self) -> Call {
        let next = async {
            loop {
                if let Some(call) = self.try_next_call() {
                    return call;
                }
                self.interceptor.call_kept.notified().await;
            }
        };
        timeout(PATIENCE, next)
            .await
            .expect("the test expects another call")
    }

    /// The next call that is held for the test, if there is one now.
    #[must_use]
    pub fn try_next_call(&self) -> Option<Call> {
        let (sent, reply) = self.interceptor.state().kept_calls.pop_front()?;
        Some(Call {
            sent,
            reply,
            interceptor: Arc::clone(&self.interceptor),
        })
    }

    /// The records of all calls so far, in order. A call is made when its future is first polled.
    #[must_use]
    pub fn calls(&self) -> Vec<Record> {
        self.interceptor.state().records.clone()
    }

    /// The records of one method's calls so far.
    #[must_use]
    pub fn calls_of(&self, op: Op) -> Vec<Record> {
        let state = self.interceptor.state();
        let records = state.records.iter();
        records.filter(|record| record.op == op).cloned().collect()
    }

    /// Deletes the records of all calls, to free memory.
    pub(crate) fn forget_calls(&self) {
        self.interceptor.state().records.clear();
    }

    /// Sets whether calls are forwarded without effects, latency and records. This is for setup
    /// that is not part of the test.
    pub fn pass_straight(&self, bypassed: bool) {
        self.interceptor.state().bypassed = bypassed;
    }

    /// Wakes all subscribers of `key`, even while wake-ups are lost.
    pub fn wake(&self, key: &str) {
        self.interceptor.state().subscribers.wake(key);
    }

    /// Sets whether wake-ups of the inner backend are lost.
    ///
    /// This is decided when a waiter receives the wake-up, not when the backend sends it.
    pub fn lose_wakeups(&self, lose: bool) {
        self.interceptor.state().loses_wakeups = lose;
    }

    /// The number of active subscriptions.
    #[must_use]
    pub fn subscriptions(&self) -> usize {
        self.interceptor.state().subscribers.alive()
    }
}

impl Interceptor {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<B> Clone for Faulty<B> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            interceptor: Arc::clone(&self.interceptor),
        }
    }
}

impl<B: fmt::Debug> fmt::Debug for Faulty<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Faulty")
            .field("inner", &self.inner)
            .field("calls", &self.interceptor.state().calls)
            .finish_non_exhaustive()
    }
}
