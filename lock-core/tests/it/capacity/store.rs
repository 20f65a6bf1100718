//! A store with finite capacity, in virtual time. Keys that begin with `busy` are never free.

use std::collections::HashMap;
use std::future::pending;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use lock_core::backend::kit::await_renewals;
use lock_core::{
    AcquireRequest, Attempt, BackendError, Busy, Capabilities, Grant, Holder, LockBackend, LockKey,
    Owner, Ownership, RenewRequest, Wakeups,
};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::common::spawn;

/// How a backend sends the renewals of one call.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Renews {
    /// As one request, as PostgreSQL does. Only this kind declares `merged_renewals`.
    Batch,
    /// A request each, 32 at a time, with partial answers, as `lock-record` does.
    Each,
    /// A request each, one after the other, as a simple backend of a third party does.
    Loop,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    None,
    /// Requests of the first seconds never get an answer.
    Outage(u64),
    /// Keys that begin with `busy` never get an answer.
    SilentShard,
    /// One connection with one request at a time. It is silent until a request on it is dropped.
    SilentConnection,
}

/// The limits and the fault of a store.
#[derive(Debug, Clone, Copy)]
pub(super) struct Model {
    /// How many requests the store serves at the same time.
    pub(super) at_once: usize,
    /// The time for one request.
    pub(super) service_time: Duration,
    pub(super) renews: Renews,
    /// Whether a request is served even if its caller has gone.
    pub(super) serves_dropped: bool,
    /// The requests of a granted attempt: a read and a write each queue again.
    pub(super) steps: u32,
    pub(super) fault: Fault,
}

#[derive(Debug)]
pub(super) struct Store {
    model: Model,
    /// Before this time the store answers at once.
    trouble_begins: Instant,
    servers: Arc<Semaphore>,
    /// Whether the only connection works.
    connection: tokio::sync::Mutex<bool>,
    entries: Mutex<HashMap<LockKey, (Owner, Instant)>>,
}

impl Store {
    pub(super) fn new(model: Model, trouble_begins: Instant) -> Self {
        Self {
            model,
            trouble_begins,
            servers: Arc::new(Semaphore::new(model.at_once)),
            connection: false.into(),
            entries: Mutex::default(),
        }
    }

    async fn request(&self, key: &LockKey) {
        let Some(since) = Instant::now().checked_duration_since(self.trouble_begins) else {
            return;
        };
        match self.model.fault {
            Fault::Outage(seconds) if since.as_secs() < seconds => pending().await,
            Fault::SilentShard if key.as_str().starts_with("busy") => pending().await,
            Fault::SilentConnection => {
                let mut works = self.connection.lock().await;
                if !std::mem::replace(&mut *works, true) {
                    pending::<()>().await;
                }
            }
            _ => {}
        }
        let (servers, time) = (Arc::clone(&self.servers), self.model.service_time);
        let work = async move {
            let _server = servers.acquire().await;
            sleep(time).await;
        };
        if self.model.serves_dropped {
            spawn(work).await.unwrap();
        } else {
            work.await;
        }
    }

    /// Sets the end of the owner's entry.
    fn change(&self, key: &LockKey, owner: &Owner, ttl: Duration) -> Ownership {
        match self.entries.lock().unwrap().get_mut(key) {
            Some((own, end)) if own == owner && *end > Instant::now() => {
                *end = Instant::now() + ttl;
                Ownership::Held
            }
            _ => Ownership::Absent,
        }
    }
}

#[async_trait]
impl LockBackend for Store {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let busy = Ok(Attempt::Busy(Busy::new(Holder::new())));
        self.request(request.key).await;
        if request.key.as_str().starts_with("busy") {
            return busy;
        }
        for _ in 1..self.model.steps {
            self.request(request.key).await;
        }
        let (now, mut entries) = (Instant::now(), self.entries.lock().unwrap());
        if entries.get(request.key).is_some_and(|it| it.1 > now) {
            return busy;
        }
        let entry = (request.owner.clone(), now + request.ttl);
        entries.insert(request.key.clone(), entry);
        Ok(Attempt::Granted(Grant::new(None)))
    }

    async fn renew<'a>(&self, all: &'a [RenewRequest<'a>]) -> Vec<Result<Ownership, BackendError>> {
        let apply = |it: &RenewRequest<'_>| Ok(self.change(it.key, it.owner, it.ttl));
        if self.model.renews == Renews::Batch {
            self.request(all[0].key).await;
            return all.iter().map(apply).collect();
        }
        let is_each = self.model.renews == Renews::Each;
        let turns = &Semaphore::new(if is_each { 32 } else { 1 });
        let answers = vec![OnceLock::new(); all.len()];
        let requests = all.iter().zip(&answers).map(|(it, answer)| async move {
            let _turn = turns.acquire().await;
            self.request(it.key).await;
            answer.get_or_init(|| apply(it));
        });
        let has_answer = || is_each && answers.iter().any(|it| it.get().is_some());
        await_renewals(all, join_all(requests), has_answer).await;
        let no_answer = || Err(BackendError::unknown("no answer"));
        let answers = answers.into_iter().map(OnceLock::into_inner);
        answers.map(|it| it.unwrap_or_else(no_answer)).collect()
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        self.request(key).await;
        Ok(self.change(key, owner, Duration::ZERO))
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.request(key).await;
        Ok(None)
    }

    fn capabilities(&self) -> Capabilities {
        let capabilities = Capabilities::new().with_any_ttl(true);
        capabilities.with_merged_renewals(self.model.renews == Renews::Batch)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        None
    }
}
