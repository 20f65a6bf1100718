//! One store of a quorum, and the requests to it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::background::{Background, TASK_LIMIT};
use super::health::{Health, is_lasting};
use super::members::MIN_PATIENCE;
use super::owners::ActiveOwner;
use super::renewals::Renewal;
use super::requests::Answer;
use super::shortenings::Shortenings;
use crate::backend::{
    AcquireRequest, Attempt, Capabilities, LockBackend, Ownership, Place, RenewRequest,
};
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::types::error::BackendError;
use crate::types::holder::Holder;
use crate::types::key::LockKey;
use crate::types::owner::Owner;

/// With so many requests in the background, a silent member gets no attempts and inspections.
const MAX_BACKLOG: usize = 1000;

/// The same for renewals and releases. It is greater, so that those attempts can be released.
const MAX_BACKLOG_FOR_ENTRIES: usize = 2 * MAX_BACKLOG;

/// The pauses before a release that has failed is sent again.
const RELEASE_PAUSES: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(100),
    Duration::from_secs(1),
];

/// How long one of these releases may take.
const RELEASE_LIMIT: Duration = Duration::from_secs(1);

/// The time after which a replica is asked again whether it still is one.
const REPLICA_RECHECK: Duration = Duration::from_secs(1);

pub(super) struct Member {
    pub(super) backend: Arc<dyn LockBackend>,
    pub(super) capabilities: Capabilities,
    pub(super) health: Health,
    /// The requests for which no caller waits any more.
    pub(super) background: Background,
    shortenings: Shortenings,
    role: Mutex<Role>,
}

/// What a member's wait queue needs to know about a caller that waits.
#[derive(Clone)]
pub(super) struct Waiter {
    pub(super) place: Option<Place>,
    pub(super) max_silence: Duration,
}

#[derive(Clone, Copy)]
enum Role {
    /// The member was not asked yet, or a request has failed since.
    Unknown,
    /// It is no replica, or does not tell.
    Independent,
    /// It said at this moment that it copies another store.
    Replica(Moment),
}

impl Member {
    /// `number` counts from 1, and names a store without an address.
    pub(super) fn new(number: usize, backend: Arc<dyn LockBackend>) -> Self {
        let name = backend.address();
        Self {
            health: Health::new(name.unwrap_or_else(|| format!("store {number}"))),
            capabilities: backend.capabilities(),
            backend,
            background: Background::default(),
            shortenings: Shortenings::default(),
            role: Mutex::new(Role::Unknown),
        }
    }

    /// Asks for an entry. If the release of the owner overtakes the request, it is sent again.
    pub(super) async fn acquire(
        self: Arc<Self>,
        owner: Arc<ActiveOwner>,
        ttl: Duration,
        waiter: Option<Waiter>,
    ) -> Result<Attempt, BackendError> {
        self.check_backlog(MAX_BACKLOG)?;
        self.check_role(owner.key()).await?;
        if owner.is_released() {
            return Err(BackendError::transient("the attempt has ended"));
        }
        let mut request = AcquireRequest::new(owner.key(), owner.owner(), ttl).without_tokens();
        request.waits = waiter.is_some();
        if let Some(waiter) = &waiter {
            (request.place, request.max_silence) = (waiter.place.as_ref(), waiter.max_silence);
        }
        let answer = self.send(self.backend.try_acquire(request)).await;
        if owner.is_released() && self.may_have_entry(&answer) {
            // Boxed, because it is rare.
            drop(Box::pin(self.release(owner.key().clone(), owner.owner().clone())).await);
        }
        answer
    }

    /// Whether an attempt with this answer may leave an entry.
    pub(super) fn may_have_entry(&self, answer: &Result<Attempt, BackendError>) -> bool {
        match answer {
            Ok(answer) => matches!(answer, Attempt::Granted(_)),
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
        let mut checked = self.check_backlog(MAX_BACKLOG_FOR_ENTRIES);
        if let (Ok(()), Some(first)) = (&checked, requests.first()) {
            checked = self.check_role(first.key).await;
        }
        match checked {
            Ok(()) => self.send(self.backend.renew(requests)).await,
            Err(error) => vec![Err(error); requests.len()],
        }
    }

    /// Releases an entry. After a failure, it tries again in the background.
    pub(super) async fn release(
        self: Arc<Self>,
        key: LockKey,
        owner: Owner,
    ) -> Result<Ownership, BackendError> {
        self.check_backlog(MAX_BACKLOG_FOR_ENTRIES)?;
        let answer = self.send(self.backend.release(&key, &owner)).await;
        if answer.as_ref().is_err_and(|error| !is_lasting(error)) && self.health.was_reached() {
            self.background
                .run(Arc::clone(&self).repeat_release(key, owner));
        }
        answer
    }

    async fn repeat_release(self: Arc<Self>, key: LockKey, owner: Owner) {
        for pause in RELEASE_PAUSES {
            if !pause.is_zero() {
                timer::sleep(pause).await;
            }
            let release = Box::pin(self.send(self.backend.release(&key, &owner)));
            if let Some(Ok(_)) = timer::timeout(RELEASE_LIMIT, release).await {
                return;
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

    /// Lets a request go on without its caller.
    pub(super) fn finish_later<T>(
        self: &Arc<Self>,
        request: impl Future<Output = T> + Send + 'static,
    ) {
        let member = Arc::clone(self);
        let on_timeout = move || {
            let failure = BackendError::no_answer("a request", TASK_LIMIT);
            member.health.record_failure(&failure);
        };
        self.background
            .run_or_else(async { drop(request.await) }, on_timeout);
    }

    async fn send<T: Answer>(&self, request: impl Future<Output = T>) -> T {
        let sent = self.health.record_request();
        let answer = request.await;
        self.health.record_answer(sent, answer.error());
        if answer.error().is_some() {
            // The next connection may lead to another server.
            *self.role() = Role::Unknown;
        }
        answer
    }

    /// Bounds the work for a silent member. A client library keeps each request until its
    /// connection ends, so it is not enough to drop requests after they were sent.
    fn check_backlog(&self, limit: usize) -> Result<(), BackendError> {
        if self.background.len() < limit || self.health.silence() < MIN_PATIENCE {
            return Ok(());
        }
        let name = self.health.name();
        let failure = BackendError::transient(format!("{name} has too many unanswered requests"));
        self.health.record_failure(&failure);
        Err(failure)
    }

    /// Refuses a replica. It has the entries of its primary, which would then have several votes.
    async fn check_role(&self, key: &LockKey) -> Result<(), BackendError> {
        if !self.capabilities.role {
            return Ok(());
        }
        let known = *self.role();
        match known {
            Role::Independent => return Ok(()),
            Role::Replica(asked) if asked.elapsed() < REPLICA_RECHECK => {}
            // Boxed, because it is rare.
            _ => match Box::pin(self.send(self.backend.is_replica(key))).await {
                Ok(true) => *self.role() = Role::Replica(Moment::now()),
                Ok(false) => {
                    *self.role() = Role::Independent;
                    return Ok(());
                }
                // The request itself was not sent.
                Err(error) if error.may_have_been_applied() => {
                    return Err(BackendError::transient(error.to_string()).with_source(error));
                }
                Err(error) => return Err(error),
            },
        }
        let failure = BackendError::permanent(format!(
            "{} is a replica, and has no vote of its own: a quorum needs stores that do not \
             replicate each other",
            self.health.name()
        ));
        self.health.record_failure(&failure);
        Err(failure)
    }

    fn role(&self) -> MutexGuard<'_, Role> {
        self.role.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
