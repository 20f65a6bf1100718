//! Reads, writes and lists Leases, and asks for the server's time.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use futures_util::future::join;
use http::{Method, StatusCode};
use lock_core::backend::force::Finding;
use lock_core::backend::kit::warn;
use lock_core::backend::{BackendError, BackendErrorKind, Capabilities, LockKey, Wakeups};
use lock_record::{Draft, RecordStore, Stamp, Stored, WriteOutcome};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::api::{Answer, Api, Call, not_applied};
use crate::diagnosis::diagnose;
use crate::lease::{self, LABEL, at, name_of};
use crate::watch::Watches;

/// The delay between attempts of a waiter with a watch, and the initial delay of a waiter that
/// polls.
const PAUSE_WITH_WATCH: Duration = Duration::from_secs(15);
const PAUSE_WITHOUT_WATCH: Duration = Duration::from_secs(1);

pub(crate) struct Leases {
    api: Arc<dyn Api>,
    address: Option<String>,
    pub(crate) watches: Option<Arc<Watches>>,
    /// Only for the times in the spec, which people and other libraries read.
    pub(crate) wall_clock: Arc<dyn Fn() -> Duration + Send + Sync>,
    /// Whether the server has allowed an update, and has forbidden no write since.
    may_update: AtomicBool,
}

impl Leases {
    pub(crate) fn new(api: Arc<dyn Api>, address: Option<String>) -> Self {
        Self {
            watches: Some(Arc::new(Watches::new(Arc::clone(&api)))),
            api,
            address,
            wall_clock: Arc::new(|| UNIX_EPOCH.elapsed().unwrap_or_default()),
            may_update: AtomicBool::new(false),
        }
    }

    async fn ask(&self, call: Call) -> Result<Answer, BackendError> {
        Arc::clone(&self.api).ask(call).await
    }

    /// Sends a request that changes nothing, and returns the object in its response.
    async fn fetch(&self, call: Call) -> Result<Value, BackendError> {
        let answer = self.ask(call).await;
        answer.and_then(Answer::into_object).map_err(not_applied)
    }

    /// Checks the permission to update with a dry run. Without it, a new Lease could be neither
    /// renewed nor released. A forbidden real write cannot name the missing permission as a
    /// permanent error if the client retries, because its outcome is unknown then.
    async fn check_update(&self, name: &str, lease: &Value) -> Result<(), BackendError> {
        if self.may_update.load(Ordering::Relaxed) {
            return Ok(());
        }
        let call = Call::with_lease(Method::PUT, format!("/{name}?dryRun=All"), lease);
        let answer = self.ask(call).await.map_err(not_applied)?;
        if answer.status == StatusCode::FORBIDDEN {
            return Err(answer.into_error());
        }
        let is_allowed = answer.status.is_success();
        self.may_update.fetch_or(is_allowed, Ordering::Relaxed);
        Ok(())
    }
}

#[async_trait]
impl RecordStore for Leases {
    type Version = Arc<Value>;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<Arc<Value>>>, BackendError> {
        let answer = self.ask(Call::get(format!("/{}", name_of(key)))).await?;
        // A proxy's 404 has no `NotFound` reason, and says nothing about the Lease.
        if at(&answer.body, "/reason") == "NotFound" {
            return Ok(None);
        }
        let lease = answer.into_object()?;
        Ok(Some(lease::to_stored(lease)))
    }

    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&Arc<Value>>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<Arc<Value>>, BackendError> {
        let name = name_of(key);
        let (method, path, mut lease) = match expected {
            Some(old) => (Method::PUT, format!("/{name}"), Value::clone(old)),
            None => (
                Method::POST,
                String::new(),
                lease::empty(&json!({"name": name})),
            ),
        };
        self.check_update(&name, &lease).await?;
        lease::fill(&mut lease, draft, (self.wall_clock)());
        let call = Call::with_lease(method, path + "?fieldManager=fencelock", &lease);
        // The error describes only the last copy, and an earlier one may still be applied.
        let of_all_copies = |error: BackendError| {
            if self.api.retries() {
                error.with_kind(BackendErrorKind::Unknown)
            } else {
                error
            }
        };
        let answer = self.ask(call).await.map_err(of_all_copies)?;
        if answer.status == StatusCode::FORBIDDEN {
            self.may_update.store(false, Ordering::Relaxed);
        } else if expected.is_some() && answer.status.is_success() {
            // An admission webhook may reject all dry runs, which must not slow down each renewal.
            self.may_update.store(true, Ordering::Relaxed);
        }
        let rejection = if self.api.retries() {
            WriteOutcome::InDoubt
        } else {
            WriteOutcome::Rejected
        };
        Ok(match answer.status {
            StatusCode::CONFLICT => rejection,
            StatusCode::NOT_FOUND if expected.is_some() => rejection,
            _ => WriteOutcome::Applied(Arc::new(answer.into_object().map_err(of_all_copies)?)),
        })
    }

    fn proves_rejections(&self) -> bool {
        !self.api.retries()
    }

    /// Reads the server's clock from the timestamp of a Lease that is created in a dry run.
    async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        let probe = lease::empty(&json!({"generateName": "fencelock-clock-"}));
        let call = Call::with_lease(Method::POST, "?dryRun=All".to_owned(), &probe);
        // A new Lease needs both dry runs, and each waits for the admission webhooks. If the check
        // fails here, the write repeats it.
        let name = "fencelock-clock";
        let lease = lease::empty(&json!({"name": name}));
        let answer = join(self.ask(call), self.check_update(name, &lease))
            .await
            .0;
        let answer = answer.map_err(not_applied)?;
        if answer.status == StatusCode::FORBIDDEN {
            // A full quota, or a Role without `create`, must not stop a lock that has its Lease.
            warn(
                "the API server denies creating Leases, so a lock without an existing Lease cannot \
                 be acquired. The client also needs `create` to read the server's clock, so it \
                 must wait a whole ttl for a dead holder's lock. Check that the Role allows \
                 `create`, and that the namespace's Lease quota is not full",
            );
            return Ok(None);
        }
        let probe = answer.into_object().map_err(not_applied)?;
        Ok(lease::stamp(at(&probe, "/metadata/creationTimestamp")))
    }

    async fn list(&self, _: &str) -> Result<Vec<Stored<Arc<Value>>>, BackendError> {
        let (mut all, mut next) = (Vec::new(), String::new());
        loop {
            let query = format!("?labelSelector={LABEL}&limit=500&continue={next}");
            let page = self.fetch(Call::get(query)).await?;
            let leases = at(&page, "/items").as_array().into_iter().flatten();
            all.extend(leases.cloned().map(lease::to_stored));
            match at(&page, "/metadata/continue").as_str() {
                None | Some("") => return Ok(all),
                Some(token) => next = utf8_percent_encode(token, NON_ALPHANUMERIC).to_string(),
            }
        }
    }

    async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
        diagnose(&self.api, key).await
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        Some(self.watches.clone()?)
    }

    fn capabilities(&self) -> Capabilities {
        let pause = match self.watches {
            Some(_) => PAUSE_WITH_WATCH,
            None => PAUSE_WITHOUT_WATCH,
        };
        Capabilities::new()
            .with_survives_restart(true)
            .with_any_runtime(self.api.runtime().is_some())
            .with_pause(Some(pause))
    }

    fn address(&self) -> Option<String> {
        self.address.clone()
    }
}

impl fmt::Debug for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut leases = f.debug_struct("Leases");
        leases.field("address", &self.address);
        leases.finish_non_exhaustive()
    }
}
