//! The recovery pause: a promoted replica may lack the last grants, so it grants no new lock until
//! their holders' deadlines have passed. [`RecoveryPause`] decides, and this module gets the facts.
//!
//! The server's identity is its `server_id`, which differs between a primary and its replicas, and
//! stays through a restart. Each login reads it. An *inspection* reads and updates the
//! [marker](crate::marker). It also *reports* the server that this client saw before, because the
//! replica may lack the marker's last update.
//!
//! The invariant: **an attempt that observes the pause succeeds only if no statement went to
//! another server between the last inspection and the grant,** and that inspection shows no pause.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::force::{Finding, Verdict};
use lock_core::backend::kit::{
    AbortOnDrop, InspectionTimer, MarkerActivity, OPERATOR_TIMEOUT, Pause, RecoveryPause, Sighting,
    WatchedServer, Watcher, boxed, lock, within,
};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, Moment, SharedRuntime};
use lock_record::WriteOutcome;

use crate::marker::{Change, Marker};
use crate::pool::{self, Identity};
use crate::table::{Table, Write};

/// How often an inspection tries to write the marker. After a race, it rarely has anything to add.
const MAX_WRITES: usize = 4;

/// The state of the recovery pause for one table.
#[derive(Debug)]
pub(crate) struct Recovery {
    table: Table,
    runtime: SharedRuntime,
    pub(crate) watcher: Watcher,
    last_inspection: Mutex<Option<Inspection>>,
    /// Held during an inspection, which concurrent callers share.
    inspecting: tokio::sync::Mutex<()>,
    /// Whether an inspection has found another server, and the watcher does not know that yet.
    has_new_server: AtomicBool,
}

#[derive(Debug, Clone, Copy)]
struct Inspection {
    at: Moment,
    server: Identity,
    pause: Option<Pause>,
}

/// The marker's row, and the server's time just after it was read.
struct MarkerRow {
    server: Identity,
    key: LockKey,
    version: Option<u64>,
    marker: Option<Marker>,
    now: Duration,
}

impl Inspection {
    /// A holder may have reported during a pause, so the end of a pause needs a new inspection.
    fn is_valid(&self, server: Identity, now: &Moment) -> bool {
        self.server == server
            && self.at.until(now) < RecoveryPause::REFRESH_INTERVAL
            && self.pause.is_none_or(|it| !it.end.left(now).is_zero())
    }
}

impl Recovery {
    pub(crate) fn new(table: Table, runtime: SharedRuntime) -> Arc<Self> {
        Arc::new(Self {
            table,
            runtime,
            watcher: Watcher::default(),
            last_inspection: Mutex::default(),
            inspecting: tokio::sync::Mutex::default(),
            has_new_server: AtomicBool::new(false),
        })
    }

    pub(crate) fn setting(&self) -> RecoveryPause {
        self.table.url().recovery_pause
    }

    /// Returns the server on which a lock may get a new holder. Fails during a pause.
    pub(crate) async fn admit(self: &Arc<Self>) -> Result<Identity, BackendError> {
        let timer = InspectionTimer::start();
        let server = pool::identity(&self.table.server).await?;
        let inspection = match self.valid_inspection(server) {
            Some(inspection) => inspection,
            None => {
                // Boxed, because it is rare.
                let inspection = boxed(self.inspection()).await?;
                if inspection.pause.is_none() {
                    timer.check(self.table.url())?;
                }
                inspection
            }
        };
        match inspection.pause {
            Some(pause) => Err(pause.error(self.table.url())),
            None => Ok(inspection.server),
        }
    }

    /// Fails if a statement has gone to another server than `admitted`. lock-core releases a grant
    /// with this error.
    pub(crate) fn confirm(&self, admitted: Identity) -> Result<(), BackendError> {
        if pool::last_identity(&self.table.server) == admitted {
            return Ok(());
        }
        let url = self.table.url();
        let text = format!("{url} has changed to another server during the request");
        Err(BackendError::unknown(text))
    }

    /// Records a grant or a renewal of `key` for `ttl`.
    pub(crate) fn note_use(self: &Arc<Self>, key: &LockKey, ttl: Duration) {
        if pool::last_identity(&self.table.server).server_id.is_some() {
            let reporter = || {
                (
                    Box::new(Reporter(Arc::downgrade(self))) as _,
                    self.setting(),
                )
            };
            // There is one server, with one marker for all keys.
            self.watcher.note_use((0, 0), key, ttl, &reporter);
        }
    }

    /// See [`ForceRelease::pause_left`](lock_core::ForceRelease::pause_left).
    pub(crate) async fn pause_left(&self) -> Result<Option<Duration>, BackendError> {
        let server = pool::identity(&self.table.server).await?;
        if server.server_id.is_none() {
            return Ok(None);
        }
        let row = self.read_marker(server).await?;
        let server_id = row.server.server_id.unwrap_or_default();
        let marker = Marker::after_use(row.marker, server_id, row.now, None);
        let pause = self.setting().decide(&marker.history(), &Moment::now());
        Ok(pause.and_then(|pause| pause.recovery_left()))
    }

    pub(crate) async fn diagnose(self: &Arc<Self>) -> Finding {
        let finding = |verdict, error: BackendError| {
            let advice = error.advice().unwrap_or("run the check again");
            Finding::new("recovery", verdict, error.summary(), advice)
        };
        if self.setting().is_off() {
            return Finding::passed("recovery", "the recovery pause is turned off");
        }
        match self.inspection().await {
            Err(error) => finding(Verdict::Unknown, error),
            Ok(Inspection {
                pause: Some(pause), ..
            }) => finding(Verdict::Warning, pause.error(self.table.url())),
            Ok(inspection) if inspection.server.server_id.is_none() => {
                let text = "a cluster with several primaries has no recovery pause";
                Finding::passed("recovery", text)
            }
            Ok(_) => {
                let length = self.setting().length();
                let text = format!(
                    "new locks wait for up to {length:?} after a failover, unless a proxy keeps \
                     the connections open through it; there is no pause now"
                );
                Finding::passed("recovery", text)
            }
        }
    }

    fn valid_inspection(&self, server: Identity) -> Option<Inspection> {
        let now = Moment::now();
        if server.server_id.is_none() {
            return Some(Inspection {
                at: now,
                server,
                pause: None,
            });
        }
        lock(&self.last_inspection).filter(|last| last.is_valid(server, &now))
    }

    /// Inspects the server, unless the last inspection is valid. That runs on the library's thread,
    /// because other attempts wait for it, and the application may stop polling this one.
    async fn inspection(self: &Arc<Self>) -> Result<Inspection, BackendError> {
        let recovery = Arc::clone(self);
        let inspection = boxed(async move { recovery.inspect_in_turn().await });
        let task = AbortOnDrop(self.runtime.handle().spawn(inspection));
        let ended = |_| BackendError::transient("the inspection of the server was cancelled");
        task.await.map_err(ended)?
    }

    /// A failure counts as not applied, because no lock has changed.
    async fn inspect_in_turn(&self) -> Result<Inspection, BackendError> {
        let _turn = self.inspecting.lock().await;
        let server = pool::identity(&self.table.server).await?;
        if let Some(valid) = self.valid_inspection(server) {
            return Ok(valid);
        }
        self.inspect(server).await.map_err(|error| {
            if error.may_have_been_applied() {
                return error.with_kind(BackendErrorKind::Transient);
            }
            error
        })
    }

    async fn inspect(&self, server: Identity) -> Result<Inspection, BackendError> {
        let last = *lock(&self.last_inspection);
        let (server, marker) = self.update_marker(server, last).await?;
        let former = last.filter(|last| last.server.server_id != server.server_id);
        let at = Moment::now();
        let pause = self.setting().decide(&marker.history(), &at);
        let inspection = Inspection { at, server, pause };
        *lock(&self.last_inspection) = Some(inspection);
        self.has_new_server
            .fetch_or(former.is_some(), Ordering::Relaxed);
        Ok(inspection)
    }

    /// Records a use of the server, and that of another server if the client's `last` inspection
    /// was there. Also returns the server, which may no longer be the `expected` one.
    async fn update_marker(
        &self,
        expected: Identity,
        last: Option<Inspection>,
    ) -> Result<(Identity, Marker), BackendError> {
        let mut server = expected;
        for _ in 0..MAX_WRITES {
            let row = self.read_marker(server).await?;
            server = row.server;
            self.confirm(server)?;
            let former = last.filter(|last| last.server.server_id != server.server_id);
            let reported_use = former.map(|former| row.now.saturating_sub(former.at.elapsed()));
            let server_id = server.server_id.unwrap_or_default();
            let marker = Marker::after_use(row.marker, server_id, row.now, reported_use);
            let change = marker.change_from(row.marker);
            if change == Change::Nothing {
                return Ok((server, marker));
            }
            let write = Write {
                key: row.key,
                record: marker.to_string(),
                lasts: RecoveryPause::MARKER_LIFETIME,
                expected: row.version,
            };
            match self.table.write(&[write]).await.map(|batch| batch.outcome) {
                Ok(WriteOutcome::Applied(_)) => return Ok((server, marker)),
                Ok(_) => {}
                // A backup may have locked the table, and the attempt can still find its lock busy.
                Err(_) if change == Change::LastUse => return Ok((server, marker)),
                Err(error) => return Err(error),
            }
        }
        Err(BackendError::transient(
            "cannot update the marker of the recovery pause, because other clients kept changing it",
        ))
    }

    /// If the marker names another server, the ID of the login may be the outdated one. Clients
    /// would then overwrite each other's marker, and begin a pause each time. So this verifies it.
    async fn read_marker(&self, expected: Identity) -> Result<MarkerRow, BackendError> {
        let row = self.read_row(expected).await?;
        let is_expected = |marker: Marker| Some(marker.server_id) == expected.server_id;
        if row.marker.is_none_or(is_expected) {
            return Ok(row);
        }
        match pool::verified_identity(&self.table.server).await? {
            server if server == expected => Ok(row),
            server => self.read_row(server).await,
        }
    }

    async fn read_row(&self, server: Identity) -> Result<MarkerRow, BackendError> {
        let name = LockKey::new("server").ok();
        let key = name.and_then(|name| name.__helper("recovery"));
        let key = key.ok_or_else(|| BackendError::permanent("the marker has no valid key"))?;
        let rows = self.table.read(std::slice::from_ref(&key)).await?;
        let row = rows.into_values().next();
        let marker = row
            .as_ref()
            .and_then(|row| Marker::parse(row.text.as_ref()?, row.written?.since_epoch));
        Ok(MarkerRow {
            server,
            key,
            version: row.map(|row| row.version.number),
            marker,
            // After the row, which must not seem to come from the future.
            now: self.table.now().await?.since_epoch,
        })
    }
}

/// Makes the inspections of a holder, which may make no attempt for a long time.
struct Reporter(Weak<Recovery>);

#[async_trait]
impl WatchedServer for Reporter {
    /// The application cannot block any connection, because all are on the library's thread.
    async fn report(&self, markers: &[MarkerActivity], _is_held: bool) -> Sighting {
        let (Some(recovery), [marker]) = (self.0.upgrade(), markers) else {
            return Sighting::SameServer;
        };
        let report = async {
            // This sends nothing while a connection is open.
            let server = pool::identity(&recovery.table.server).await?;
            let is_due = lock(&recovery.last_inspection).is_none_or(|last| {
                last.server != server
                    || last.at.until(&marker.last_use) >= RecoveryPause::REFRESH_INTERVAL
            });
            if is_due {
                recovery.inspection().await?;
            }
            Ok(())
        };
        let _ = within(OPERATOR_TIMEOUT, boxed(report)).await;
        if recovery.has_new_server.swap(false, Ordering::Relaxed) {
            Sighting::OtherServer
        } else {
            Sighting::SameServer
        }
    }
}
