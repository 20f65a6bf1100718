//! One store of a quorum, and the requests to it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::answer::Answer;
use super::background::{Background, TASK_LIMIT};
use super::calls::Calls;
use super::health::{Health, MIN_PATIENCE, is_lasting};
use super::independence::Independence;
use super::missed::{Delivery, Missed};
use super::owners::{ActiveOwner, Id};
use super::shortenings::Shortenings;
use crate::backend::{
    AcquireRequest, Attempt, Capabilities, LockBackend, Ownership, Place, Renew, RenewRequest,
};
use crate::runtime::boxed::boxed;
use crate::runtime::mutex::lock;
use crate::runtime::timer;
use crate::types::error::{BackendError, BackendErrorKind};
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// An unresponsive member with this many background requests gets no further attempts and
/// inspections.
const MAX_BACKLOG: usize = 1000;

/// An unresponsive member with this many background requests gets no further renewals and releases.
/// The limit is higher than [`MAX_BACKLOG`], to leave room for the releases of sent attempts.
const MAX_BACKLOG_FOR_ENTRIES: usize = 2 * MAX_BACKLOG;

/// The delays before the retries of a failed release.
const RELEASE_PAUSES: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(100),
    Duration::from_secs(1),
];

/// The timeout of each retry of a release.
const RELEASE_LIMIT: Duration = Duration::from_secs(1);

/// One store of a quorum, and what the quorum knows about it.
pub(super) struct Member {
    pub(super) backend: Arc<dyn LockBackend>,
    pub(super) capabilities: Capabilities,
    pub(super) health: Health,
    /// The requests for which no caller waits any more.
    background: Background,
    missed: Mutex<Missed>,
    shortenings: Shortenings,
    independence: Independence,
}

/// What a member's wait queue needs to know about a caller that waits.
#[derive(Clone)]
pub(super) struct Waiter {
    pub(super) place: Option<Place>,
    pub(super) max_silence: Duration,
}

/// The renewal of one lock. It owns its values, because the request to a slow member can outlive
/// the caller.
pub(super) struct Renewal {
    pub(super) owner: Arc<ActiveOwner>,
    pub(super) ttl: Duration,
    pub(super) how: Renew,
    pub(super) patience: Option<Duration>,
    pub(super) is_final: bool,
}

/// An attempt that may create an entry. If its owner has been released by the time the attempt
/// completes or times out, the member gets another release, which has its own timeout.
struct PendingEntry<'a> {
    member: &'a Arc<Member>,
    owner: &'a ActiveOwner,
    ttl: Duration,
    delivery: Delivery,
    may_exist: bool,
}

impl Drop for PendingEntry<'_> {
    fn drop(&mut self) {
        let Self { member, owner, .. } = *self;
        lock(&member.missed).record_attempt(owner.id(), self.ttl, self.delivery);
        if self.may_exist && owner.is_released() {
            let (key, owner) = (owner.key().clone(), owner.owner().clone());
            member.finish_later(Arc::clone(member).release(key, owner));
        }
    }
}

/// A release in progress. If it is dropped while the entry may remain, the member has missed it.
struct Release {
    member: Arc<Member>,
    id: Id,
    attempt: Delivery,
    is_settled: bool,
}

impl Release {
    fn new(member: Arc<Member>, id: Id) -> Self {
        let attempt = lock(&member.missed).take_attempt(&id);
        Self {
            member,
            id,
            attempt,
            is_settled: attempt == Delivery::NotApplied,
        }
    }

    async fn send(&mut self) -> Result<Ownership, BackendError> {
        let (member, (key, owner)) = (&self.member, &self.id);
        let response = member.send(member.backend.release(key, owner)).await;
        self.is_settled |= match &response {
            Ok(Ownership::Held) => true,
            Ok(_) => self.attempt != Delivery::Unknown,
            Err(error) => is_lasting(error),
        };
        response
    }

    async fn repeat(mut self) {
        for pause in RELEASE_PAUSES {
            if !pause.is_zero() {
                timer::sleep(pause).await;
            }
            if let Some(Ok(_)) = timer::timeout(RELEASE_LIMIT, boxed(self.send())).await {
                return;
            }
        }
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        if !self.is_settled {
            lock(&self.member.missed).record_release(self.id.clone());
        }
    }
}

impl Renewal {
    pub(super) fn request(&self) -> RenewRequest<'_> {
        RenewRequest {
            key: self.owner.key(),
            owner: self.owner.owner(),
            ttl: self.ttl,
            how: self.how,
            patience: self.patience,
            is_final: self.is_final,
        }
    }
}

impl Member {
    /// `number` is the member's position, counted from 1. It names the member in logs if the store
    /// has no address.
    pub(super) fn new(
        number: usize,
        backend: Arc<dyn LockBackend>,
        independence: Independence,
    ) -> Self {
        let name = backend.address();
        Self {
            health: Health::new(name.unwrap_or_else(|| format!("store {number}"))),
            capabilities: backend.capabilities(),
            backend,
            background: Background::default(),
            missed: Mutex::default(),
            shortenings: Shortenings::default(),
            independence,
        }
    }

    /// Sends an attempt. If the owner's release begins meanwhile, the attempt may arrive after that
    /// release. The member then gets a second release. Set `is_repair` only if a majority has the
    /// owner's entry.
    pub(super) async fn acquire(
        self: Arc<Self>,
        owner: Arc<ActiveOwner>,
        ttl: Duration,
        waiter: Option<Waiter>,
        is_repair: bool,
    ) -> Result<Attempt, BackendError> {
        let mut pending = PendingEntry {
            member: &self,
            owner: &owner,
            ttl,
            delivery: Delivery::NotApplied,
            may_exist: false,
        };
        self.check_backlog(MAX_BACKLOG)?;
        self.check_role(owner.key()).await?;
        if owner.is_released() {
            return Err(BackendError::transient("not sent: the attempt has ended"));
        }
        let mut request = AcquireRequest::new(owner.key(), owner.owner(), ttl).without_tokens();
        request.waits = waiter.is_some();
        request.is_repair = is_repair;
        if let Some(waiter) = &waiter {
            (request.place, request.max_silence) = (waiter.place.as_ref(), waiter.max_silence);
        }
        (pending.delivery, pending.may_exist) = (Delivery::Unknown, true);
        let answer = self.send(self.backend.try_acquire(request)).await;
        pending.may_exist = self.may_have_entry(&answer);
        pending.delivery = match &answer {
            Ok(_) => Delivery::Answered,
            Err(error) if error.may_have_been_applied() => Delivery::Unknown,
            Err(_) => Delivery::NotApplied,
        };
        answer
    }

    /// Whether an attempt with this response may leave an entry.
    pub(super) fn may_have_entry(&self, answer: &Result<Attempt, BackendError>) -> bool {
        match answer {
            Ok(answer) => matches!(answer, Attempt::Granted(_)),
            Err(error) if error.pause_left().is_some() => false,
            Err(error) => error.may_have_been_applied() || self.capabilities.resends,
        }
    }

    pub(super) async fn renew(
        self: Arc<Self>,
        batch: Arc<[Renewal]>,
    ) -> Vec<Result<Ownership, BackendError>> {
        let requests: Vec<_> = batch.iter().map(Renewal::request).collect();
        let send = self.send_renewals(&requests);
        self.shortenings.track(&requests, send).await
    }

    async fn send_renewals(
        &self,
        requests: &[RenewRequest<'_>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let role = self.independence.known();
        let checked = self.check_backlog(MAX_BACKLOG_FOR_ENTRIES);
        let checked = match (checked, requests.first()) {
            (Ok(()), Some(first)) if self.capabilities.role && role.is_none() => {
                // Boxed, because it is rare.
                return boxed(self.renew_and_check_role(requests, first.key)).await;
            }
            (Ok(()), Some(first)) => self.check_role(first.key).await,
            (checked, _) => checked,
        };
        match checked {
            Ok(()) => self.send(self.renew_in_time(requests)).await,
            Err(error) => vec![Err(error); requests.len()],
        }
    }

    /// Sends the renewals and the role check concurrently, because a slow store leaves no time for
    /// two round trips. A renewal creates no entry, so it does no harm at a member without a vote.
    async fn renew_and_check_role(
        &self,
        requests: &[RenewRequest<'_>],
        key: &LockKey,
    ) -> Vec<Result<Ownership, BackendError>> {
        let mut calls = Calls::new();
        calls.push(0, async { self.check_role(key).await.map(|()| Vec::new()) });
        calls.push(0, async {
            Ok(self.send(self.renew_in_time(requests)).await)
        });
        let ((_, first), (_, second)) = (calls.next().await, calls.next().await);
        match (first, second) {
            (Ok(first), Ok(second)) => [first, second].concat(),
            (Err(error), _) | (_, Err(error)) => {
                vec![Err(error.with_kind(BackendErrorKind::Unknown)); requests.len()]
            }
        }
    }

    /// Drops the request when its caller gives up, so that the next renewal does not use an
    /// unresponsive connection again.
    async fn renew_in_time(
        &self,
        requests: &[RenewRequest<'_>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let patience = requests.iter().filter_map(|request| request.patience).min();
        let timeout = patience.unwrap_or(Duration::MAX);
        let answers = timer::timeout(timeout, self.backend.renew(requests)).await;
        answers
            .unwrap_or_else(|| vec![Err(BackendError::no_answer("renew", timeout)); requests.len()])
    }

    /// Releases an entry. If the release fails but may succeed later, it is retried in the
    /// background.
    pub(super) fn release(
        self: Arc<Self>,
        key: LockKey,
        owner: Owner,
    ) -> impl Future<Output = Result<Ownership, BackendError>> {
        // Outside the future, which may be dropped before its first poll.
        let mut release = Release::new(self, (key, owner));
        async move {
            release.member.check_backlog(MAX_BACKLOG_FOR_ENTRIES)?;
            let answer = release.send().await;
            let may_succeed = answer.as_ref().is_err_and(|error| !is_lasting(error));
            if may_succeed && release.member.health.was_reached() {
                Arc::clone(&release.member).background.run(release.repeat());
            }
            answer
        }
    }

    /// Waits for the background requests, and repeats the releases that the member has missed.
    pub(super) async fn idle(self: &Arc<Self>) {
        self.background.idle().await;
        self.repeat_missed_releases().await;
        if self.capabilities.background {
            self.backend.idle().await;
        }
    }

    /// Gives up as soon as the member fails or is unresponsive. If it has gone silent since its
    /// last response, that takes a second: until then, it may only be slow.
    async fn repeat_missed_releases(self: &Arc<Self>) {
        if self.health.time_to_answer().is_zero() {
            return;
        }
        let missed = lock(&self.missed).take_releases();
        let Some((first, rest)) = missed.split_first() else {
            return;
        };
        // The first release shows whether the member is still up, without a backoff. One error may
        // only mean that an idle connection has broken.
        let mut probe = Release::new(Arc::clone(self), first.clone());
        self.finish_later(async move {
            if probe.send().await.is_err() {
                drop(probe.send().await);
            }
        });
        if !self.becomes_idle().await || self.health.is_failing() {
            return;
        }
        for releases in rest.chunks(MAX_BACKLOG) {
            for (key, owner) in releases {
                self.finish_later(Arc::clone(self).release(key.clone(), owner.clone()));
            }
            if !self.becomes_idle().await {
                return;
            }
        }
    }

    /// Waits for the background requests. Returns `false` once the member is unresponsive.
    async fn becomes_idle(&self) -> bool {
        loop {
            let timeout = self.health.time_to_answer();
            if timeout.is_zero() {
                return false;
            }
            let idle = boxed(self.background.idle());
            if timer::timeout(timeout, idle).await.is_some() {
                return true;
            }
        }
    }

    pub(super) async fn inspect(
        self: Arc<Self>,
        key: LockKey,
    ) -> Result<Option<Holder>, BackendError> {
        self.check_backlog(MAX_BACKLOG)?;
        self.check_role(&key).await?;
        self.send(self.backend.inspect(&key)).await
    }

    /// Continues a request in the background, where its response still updates the member's health.
    pub(super) fn finish_later<T>(
        self: &Arc<Self>,
        request: impl Future<Output = T> + Send + 'static,
    ) {
        let member = Arc::clone(self);
        let on_timeout = move || {
            let failure =
                BackendError::unknown(format!("no response to a request within {TASK_LIMIT:?}"));
            member.health.record_failure(&failure);
        };
        self.background
            .run_or_else(async { drop(request.await) }, on_timeout);
    }

    async fn send<T: Answer>(&self, request: impl Future<Output = T>) -> T {
        let sent = self.health.record_request();
        let answer = request.await;
        // A member in its recovery pause works: it renews, releases and accepts repairs.
        let failure = answer.error().filter(|error| error.pause_left().is_none());
        self.health.record_answer(sent, failure);
        if failure.is_some() {
            // The next connection may lead to another server.
            self.independence.forget();
        }
        answer
    }

    /// Fails if the member is unresponsive and has `limit` background requests. Dropping requests
    /// after they were sent would not bound the memory: a client library keeps each one until its
    /// connection ends.
    fn check_backlog(&self, limit: usize) -> Result<(), BackendError> {
        if self.background.len() < limit || self.health.silence() < MIN_PATIENCE {
            return Ok(());
        }
        let name = self.health.name();
        let failure = BackendError::transient(format!("{name} has too many unanswered requests"));
        self.health.record_failure(&failure);
        Err(failure)
    }

    /// Fails if the member has no vote of its own. Asks the server if that is not known.
    async fn check_role(&self, key: &LockKey) -> Result<(), BackendError> {
        if !self.capabilities.role {
            return Ok(());
        }
        let checked = match self.independence.known() {
            Some(known) => known,
            // Boxed, because it is rare.
            None => match boxed(self.send(self.backend.role(key))).await {
                Ok(role) => self.independence.record(self.health.name(), role),
                // The caller's request was not sent, so its outcome is known.
                Err(error) if error.may_have_been_applied() => {
                    return Err(BackendError::transient(error.to_string())
                        .with_source(error)
                        .with_source_in_message());
                }
                Err(error) => return Err(error),
            },
        };
        checked.inspect_err(|refusal| self.health.record_failure(refusal))
    }
}
