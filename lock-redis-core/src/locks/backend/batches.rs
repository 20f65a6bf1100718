//! Attempts and releases that are ready at the same time go out as one script call.
//!
//! A request is sent at once if no other one waits for an answer. Otherwise it joins a batch. A
//! task sends the batch after all tasks that are ready have run, or when it is full. So no request
//! waits for a timer, and none depends on the caller of another one. If no other request joins it,
//! its caller sends it alone.
//!
//! Only exclusive attempts without a place in the wait queue can join, and releases. If such an
//! attempt finds the lock busy, it is sent again alone, and gets the whole answer.
//!
//! Requests in different batches have no order, as requests over different connections. lock-core
//! orders those for one key: an attempt waits for the answer to the release before it, and a
//! release for the end of its attempt. An attempt that has timed out leaves its batch.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use lock_core::backend::kit::PerRuntime;
use lock_core::{AcquireRequest, BackendError, BackendErrorKind, LockKey, Owner};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::renewals::BY_SLOT;
use super::{Backend, Transport};
use crate::driver::Client;
use crate::locks::arguments::milliseconds;
use crate::locks::keys::{self, Names};
use crate::locks::script_reply::ScriptReply;
use crate::locks::scripts;

/// For tests: with `always`, single requests are batches too, and with `never` there are none.
static FORCED: LazyLock<Option<bool>> =
    LazyLock::new(|| match std::env::var("FENCELOCK_BATCHES").as_deref() {
        Ok("always") => Some(true),
        Ok("never") => Some(false),
        _ => None,
    });

/// How often a batch lets ready tasks run while it grows. On a runtime with several threads, one
/// turn does not reach all of them.
const MAX_YIELDS: usize = 4;

/// Which requests go out together.
pub(super) struct Batches {
    /// How many requests have no answer, in a batch or not. All runtimes share this number, because
    /// each request changes it, and would have to look for that of its runtime.
    pending: AtomicUsize,
    /// How many batches there have been.
    opened: AtomicUsize,
    /// Whether the server has answered a batch with an error that does not say whether it ran.
    is_refused: AtomicBool,
    /// The batches of each runtime that are not sent yet. They end with it, and so do the answers.
    open: PerRuntime<OpenBatches>,
}

#[derive(Default)]
struct OpenBatches(Mutex<BTreeMap<Group, Batch>>);

/// What the requests of a batch have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    kind: Kind,
    slot: u16,
    has_queue: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Attempt {
        ttl: Duration,
        counter_lifetime: Duration,
    },
    Release {
        publish: &'static str,
    },
}

/// Requests, and the caller of each.
struct Batch {
    /// Tells it from the next batch of its group.
    number: usize,
    requests: Vec<(LockKey, Owner)>,
    callers: Vec<oneshot::Sender<Answer>>,
}

/// `None`: nothing was changed, and the request must be sent alone.
type Answer = Result<Option<ScriptReply>, BackendError>;

/// A request that has no answer yet.
pub(super) struct PendingRequest<'a> {
    batches: &'a Batches,
    /// Whether it can join a batch: there were others when it began.
    can_join: bool,
}

impl Batches {
    pub(super) fn new() -> Self {
        Self {
            pending: AtomicUsize::new(0),
            opened: AtomicUsize::new(0),
            is_refused: AtomicBool::new(false),
            open: PerRuntime::default(),
        }
    }
}

impl OpenBatches {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Group, Batch>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.batches.pending.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The answer to a request in a batch, which is not known if the task of the batch has ended.
pub(super) async fn answer_of(request: oneshot::Receiver<Answer>) -> Answer {
    let no_answer = |_| Err(BackendError::unknown("the runtime ends"));
    request.await.unwrap_or_else(no_answer)
}

/// Goes to the end of the queue of ready tasks. `yield_now` would also wait until this thread has
/// run out of them, although another thread may be free.
async fn let_ready_tasks_run() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl<C: Client> Backend<C> {
    /// Counts a request until the result is dropped. `None` if this backend has no batches.
    pub(super) fn begin_request(&self) -> Option<PendingRequest<'_>> {
        if self.is_native() || matches!(self.transport, Transport::External(_)) {
            return None;
        }
        let batches = &*self.batches;
        let others = batches.pending.fetch_add(1, Ordering::Relaxed);
        Some(PendingRequest {
            batches,
            can_join: FORCED.unwrap_or(others > 0) && !batches.is_refused.load(Ordering::Relaxed),
        })
    }

    /// Has an attempt sent together with others. `None` if it must be sent alone.
    pub(super) fn join_attempts(
        &self,
        pending: Option<&PendingRequest<'_>>,
        request: &AcquireRequest<'_>,
    ) -> Result<Option<oneshot::Receiver<Answer>>, BackendError> {
        let is_usual = request.at_most == 1
            && request.tokens == 1
            && request.place.is_none()
            && request.from.is_none()
            // The first attempt checks the user's rights.
            && self.rights_checked.load(Ordering::Relaxed);
        let (Some(counter_lifetime), true) = (self.counter_lifetime, is_usual) else {
            return Ok(None);
        };
        let kind = Kind::Attempt {
            ttl: request.ttl,
            counter_lifetime,
        };
        self.join(pending, kind, request.key, request.owner)
    }

    /// Has a release sent together with others. `None` if it must be sent alone.
    pub(super) fn join_releases(
        &self,
        pending: Option<&PendingRequest<'_>>,
        key: &LockKey,
        owner: &Owner,
    ) -> Result<Option<oneshot::Receiver<Answer>>, BackendError> {
        let kind = Kind::Release {
            publish: self.publish(),
        };
        self.join(pending, kind, key, owner)
    }

    fn join(
        &self,
        pending: Option<&PendingRequest<'_>>,
        kind: Kind,
        key: &LockKey,
        owner: &Owner,
    ) -> Result<Option<oneshot::Receiver<Answer>>, BackendError> {
        let pending = pending.filter(|pending| pending.can_join);
        let Some(slot) = pending.and_then(|_| self.slot_for_batch(key)) else {
            return Ok(None);
        };
        let Ok(batches) = self.batches.open.get(OpenBatches::default) else {
            return Ok(None);
        };
        self.check_key(key)?;
        keys::check_prefix(key)?;
        let group = Group {
            kind,
            slot,
            has_queue: self.has_queues(),
        };
        let (caller, answer) = oneshot::channel();
        let (new, full) = {
            let mut open = batches.lock();
            let batch = open.entry(group).or_insert_with(|| Batch {
                number: self.batches.opened.fetch_add(1, Ordering::Relaxed),
                requests: Vec::with_capacity(scripts::MAX_TOGETHER),
                callers: Vec::with_capacity(scripts::MAX_TOGETHER),
            });
            batch.requests.push((key.clone(), owner.clone()));
            batch.callers.push(caller);
            let count = batch.callers.len();
            let is_full = count >= scripts::MAX_TOGETHER;
            (
                (count == 1).then_some(batch.number),
                is_full.then(|| open.remove(&group)).flatten(),
            )
        };
        if let Some(full) = full {
            // The server works on it while other tasks are still joining the next one.
            Handle::current().spawn(self.clone().send_together(group, full));
        } else if let Some(number) = new {
            Handle::current().spawn(self.clone().send_open(batches, group, number));
        }
        Ok(Some(answer))
    }

    /// What `key` must have in common with the others of its batch. `None` if it can have none.
    fn slot_for_batch(&self, key: &LockKey) -> Option<u16> {
        let Transport::Managed(deployment) = &self.transport else {
            return None;
        };
        let slot = self.shared_slot(key)?;
        // Without a hash tag, two keys hardly ever have the same slot.
        let has_others = slot == 0 || keys::hash_tag(key.as_str()).is_some();
        (has_others && deployment.keeps_keys_together()).then_some(slot)
    }

    /// Sends the batch with this `number` when no more requests join it, unless it fills up first.
    async fn send_open(self, batches: Arc<OpenBatches>, group: Group, number: usize) {
        let (mut size, mut turns) = (0, 1..MAX_YIELDS);
        let batch = loop {
            let_ready_tasks_run().await;
            let mut open = batches.lock();
            let Some(batch) = open.get(&group).filter(|batch| batch.number == number) else {
                return;
            };
            if batch.callers.len() == size || turns.next().is_none() {
                break open.remove(&group);
            }
            size = batch.callers.len();
        };
        drop(batches);
        if let Some(batch) = batch {
            self.send_together(group, batch).await;
        }
    }

    /// Sends one script call for a batch, and gives each request its answer. If all callers have
    /// gone, it gives up too, so that the connection counts as silent.
    async fn send_together(self, group: Group, batch: Batch) {
        let Batch {
            mut requests,
            mut callers,
            ..
        } = batch;
        // A caller that has gone may release the lock at once, so its attempt must not follow.
        if callers.iter().any(oneshot::Sender::is_closed) {
            let members = requests.into_iter().zip(callers);
            let waiting = members.filter(|(_, caller)| !caller.is_closed());
            (requests, callers) = waiting.unzip();
        }
        if requests.is_empty() {
            return;
        }
        // An attempt that is sent alone needs no second request if the lock is busy.
        if requests.len() == 1
            && FORCED.is_none()
            && let Some(caller) = callers.pop()
        {
            let _ = caller.send(Ok(None));
            return;
        }
        let all_gone = async {
            for caller in &mut callers {
                caller.closed().await;
            }
        };
        let answers = tokio::select! {
            biased;
            answers = self.answers(group, &requests) => answers,
            () = all_gone => return,
        };
        for (caller, answer) in callers.into_iter().zip(answers) {
            // This caller may have gone.
            let _ = caller.send(answer);
        }
    }

    async fn answers(&self, group: Group, requests: &[(LockKey, Owner)]) -> Vec<Answer> {
        let locks = requests.iter().map(|(key, _)| key);
        let keys = locks.clone().map(LockKey::as_str);
        let owners = requests.iter().map(|(_, owner)| owner.expose());
        let queue = group.has_queue.then_some("queue");
        let replied = match group.kind {
            Kind::Attempt { ttl, .. } => {
                let names = Names::new(locks, ["fence"].into_iter().chain(queue));
                let keys: Vec<_> = keys.chain(names.iter()).collect();
                let (ttl, keep) = (milliseconds(ttl), self.counter_ttl(ttl));
                let args: Vec<_> = [&*ttl, &*keep].into_iter().chain(owners).collect();
                self.try_run(&scripts::ACQUIRE_MANY, &keys, &args).await
            }
            Kind::Release { publish } => {
                let queues = Names::new(locks.clone(), queue.into_iter());
                let wakes = Names::new(locks, ["wake"].into_iter());
                let keys: Vec<_> = keys.chain(queues.iter()).collect();
                let args = owners.zip(wakes.iter());
                let args = args.flat_map(|(owner, wake)| [owner, wake]);
                let args: Vec<_> = args.chain([publish]).collect();
                self.try_run(&scripts::RELEASE, &keys, &args).await
            }
        };
        let error = match replied {
            Ok(Ok(reply)) => {
                let count = requests.len();
                return match group.kind {
                    Kind::Attempt { .. } => ScriptReply::parse_attempts(&reply, count),
                    Kind::Release { .. } => {
                        let answers = ScriptReply::parse_ownerships(&reply, count).into_iter();
                        let answers = answers.map(|answer| answer.map(ScriptReply::Owner));
                        answers.map(|answer| answer.map(Some)).collect()
                    }
                };
            }
            Ok(Err(failure)) => {
                if failure.has_code("CROSSSLOT") {
                    self.grouping.fetch_max(BY_SLOT, Ordering::Relaxed);
                }
                let error = self.request_failed(&failure);
                // The server may accept a request for each, for example if the user has no right to
                // one of the keys.
                let is_refusal = match error.kind() {
                    BackendErrorKind::Transient => failure.is_split(),
                    kind => kind != BackendErrorKind::Unknown,
                };
                if failure.is_answer() && is_refusal {
                    return requests.iter().map(|_| Ok(None)).collect();
                }
                // The script may have stopped in the middle, so these requests are not sent again.
                if error.kind() == BackendErrorKind::Unknown
                    && failure.is_answer()
                    && !failure.may_be_resent()
                {
                    self.batches.is_refused.store(true, Ordering::Relaxed);
                }
                error
            }
            Err(error) => error,
        };
        requests.iter().map(|_| Err(error.clone())).collect()
    }
}
