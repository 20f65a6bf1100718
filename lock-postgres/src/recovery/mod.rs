//! The recovery pause: a promoted standby may lack the last grants, so it grants no new lock until
//! their holders' deadlines have passed. [`RecoveryPause`] decides, and this module gets the facts.
//!
//! The server's identity is its timeline, which changes with a promotion and not with a restart.
//! Each timeline has a *marker*: a row without an owner, so all other statements see a free lock.
//! Its `token` is the first sight of the timeline, and `ends` is one lifetime after the last use.
//!
//! An *inspection* (`sql/recovery.sql`) updates and reads the markers. It also *reports* the
//! timeline that this client saw before, because the standby may lack that marker's last update.
//!
//! The invariant: an attempt that observes the pause is sent only over a connection that was
//! inspected itself, and only while the last inspection of its timeline is valid and shows no
//! pause. Each connection is inspected, because in a failover they can lead to different servers.
//! A pooler can change the server behind an open connection, so there the attempt's own statement
//! checks that the timeline is the inspected one.

mod reports;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::kit::{
    InspectionTimer, Pause, RecoveryPause, ServerHistory, Watcher, boxed, lock, warn,
};
use lock_core::backend::{BackendError, BackendErrorKind, Moment};

use crate::connections::{Server, Session};
use crate::database::WAITS;
use crate::error::{Failure, ServerError, code, unexpected_answer};
use crate::request::Request;
use crate::row::Row;
use crate::statement::{self, Argument, Layout, Texts};

/// What an operator can do about a server that has rejected the inspection with `denial`.
pub(crate) fn uncovered_advice(denial: &ServerError) -> &'static str {
    if denial.is_unsupported() {
        return "if a failover loses no commits, as within a cluster of Amazon Aurora, locks need \
            no pause: set `recovery_pause=0`. Otherwise use fencing tokens";
    }
    "let the user call pg_current_wal_lsn, pg_walfile_name, pg_control_system and \
     pg_control_checkpoint, and write any row of the table. If a failover loses no commits, set \
     `recovery_pause=0` instead"
}

/// The state of the recovery pause for one table.
pub(crate) struct Recovery {
    pub(crate) setting: RecoveryPause,
    server: Server,
    texts: Arc<Texts>,
    last_inspection: Mutex<Option<Inspection>>,
    pub(crate) watcher: Watcher,
    /// Whether an inspection has found another timeline, and the watcher does not know that yet.
    has_new_timeline: AtomicBool,
    has_warned: AtomicBool,
}

struct Inspection {
    at: Moment,
    /// The key of the marker. It is empty if the server is not covered.
    marker: String,
    status: Status,
}

/// The result of an inspection.
#[derive(Clone)]
pub(crate) enum Status {
    /// The setting is zero.
    Off,
    Granting {
        timeline: u64,
    },
    Paused(Pause),
    /// The server denies the inspection, with this error. It grants locks without a pause.
    Uncovered(Arc<ServerError>),
}

impl Inspection {
    fn applies_to(&self, session: &Session) -> bool {
        lock(&session.marker).as_ref() == Some(&self.marker)
    }

    /// Each inspection expires, so that the marker stays recent. A holder may have reported during
    /// a pause, so the end of a pause needs a new inspection too.
    fn is_valid(&self, now: &Moment) -> bool {
        let has_pause_ended =
            matches!(&self.status, Status::Paused(pause) if pause.end.left(now).is_zero());
        !has_pause_ended && self.at.until(now) < RecoveryPause::REFRESH_INTERVAL
    }
}

impl Recovery {
    pub(crate) fn new(setting: RecoveryPause, server: Server, texts: Arc<Texts>) -> Self {
        Self {
            setting,
            server,
            texts,
            last_inspection: Mutex::default(),
            watcher: Watcher::default(),
            has_new_timeline: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
        }
    }

    /// Runs a statement that can give a lock a new holder, unless the server is paused.
    pub(crate) async fn run_attempt(
        &self,
        session: &Session,
        request: Arc<Request>,
        timer: InspectionTimer,
    ) -> Result<Vec<Row>, Failure> {
        let status = match self.known_status(session) {
            Some(status) => status,
            None => {
                // Boxed, because it is rare.
                let status = boxed(self.status(session)).await?;
                if !matches!(status, Status::Paused(_)) {
                    timer.check(&self.server)?;
                }
                status
            }
        };
        let denial = match status {
            Status::Granting { timeline } if !session.connection.is_direct() => {
                return self.run_on_timeline(session, &request, timeline).await;
            }
            Status::Off | Status::Granting { .. } => return session.run(request).await,
            Status::Paused(pause) => return Err(pause.error(&self.server).into()),
            Status::Uncovered(denial) => denial,
        };
        let rows = session.run(request).await;
        match &rows {
            Ok(_) if !self.has_warned.swap(true, Ordering::Relaxed) => {
                let advice = uncovered_advice(&denial);
                warn(&format!("{}: {advice}", self.uncovered(&denial)));
            }
            // The user may not use the table at all, so the denial says nothing about the marker.
            Err(failure) if failure.blames_user() => *lock(&session.marker) = None,
            _ => {}
        }
        rows
    }

    /// Runs an attempt only if the server has `timeline`. Otherwise it inspects the new server, and
    /// the attempt counts as not sent.
    async fn run_on_timeline(
        &self,
        session: &Session,
        request: &Request,
        timeline: u64,
    ) -> Result<Vec<Row>, Failure> {
        let text = self.texts.on_timeline(&request.text, timeline);
        let failure = match session.run(Arc::new(request.with_text(text))).await {
            Err(failure) if failure.has_code(code::OTHER_TIMELINE) => failure,
            rows => return rows,
        };
        *lock(&session.marker) = None;
        Err(match boxed(self.status(session)).await? {
            Status::Paused(pause) => pause.error(&self.server).into(),
            // The pooler alternates between servers, or the error is that of a trigger.
            Status::Granting { timeline: found } if found == timeline => failure,
            _ => Failure::NotSent,
        })
    }

    /// Returns the rest of a recovery from the rows of `sql/pause.sql`.
    pub(crate) fn pause_left(&self, rows: &[Row]) -> Result<Option<Duration>, Failure> {
        Ok(match self.decide(rows)?.status {
            Status::Paused(pause) => pause.recovery_left(),
            _ => None,
        })
    }

    /// Describes a server that has rejected the inspection with `denial`.
    pub(crate) fn uncovered(&self, denial: &ServerError) -> String {
        format!(
            "the recovery pause does not cover {} ({}), so a lock can get a second holder if a \
             failover loses commits",
            self.server, denial.message
        )
    }

    fn known_status(&self, session: &Session) -> Option<Status> {
        if self.setting.is_off() {
            return Some(Status::Off);
        }
        let last = lock(&self.last_inspection);
        let last = last.as_ref()?;
        (last.applies_to(session) && last.is_valid(&Moment::now())).then(|| last.status.clone())
    }

    /// Inspects the server of `session`, unless its status is known. Concurrent callers share one
    /// inspection.
    pub(crate) async fn status(&self, session: &Session) -> Result<Status, Failure> {
        let _turn = session.inspecting.lock().await;
        match self.known_status(session) {
            Some(status) => Ok(status),
            None => self.inspect(session).await,
        }
    }

    /// A failure counts as not applied, because no lock has changed.
    async fn inspect(&self, session: &Session) -> Result<Status, Failure> {
        let inspection = match self.send_inspection(session).await {
            Ok(rows) => self.decide(&rows).map_err(not_applied)?,
            Err(Failure::Refused(error)) if error.is_denial() => Inspection {
                at: Moment::now(),
                marker: String::new(),
                status: Status::Uncovered(Arc::new(error)),
            },
            Err(failure) => return Err(not_applied(failure)),
        };
        let status = inspection.status.clone();
        let mut last = lock(&self.last_inspection);
        *lock(&session.marker) = Some(inspection.marker.clone());
        if last
            .as_ref()
            .is_some_and(|last| last.marker != inspection.marker)
        {
            self.has_new_timeline.store(true, Ordering::Relaxed);
        }
        *last = Some(inspection);
        Ok(status)
    }

    async fn send_inspection(&self, session: &Session) -> Result<Vec<Row>, Failure> {
        // Like the attempt itself, it waits for a table or a row that is locked briefly.
        let mut more = 1..WAITS;
        loop {
            let rows = session.run(Arc::new(self.request())).await;
            if !rows.as_ref().is_err_and(Failure::is_conflict) || more.next().is_none() {
                return rows;
            }
        }
    }

    fn request(&self) -> Request {
        let (marker, age) = match &*lock(&self.last_inspection) {
            Some(last) => (last.marker.clone(), last.at.elapsed()),
            None => (String::new(), Duration::ZERO),
        };
        let lifetime = RecoveryPause::MARKER_LIFETIME;
        let arguments = vec![lifetime.into(), Argument::Bytes(marker), age.into()];
        let text = self.texts.get(&statement::RECOVERY, Layout::Unmigrated);
        Request::new(text, arguments)
    }

    fn decide(&self, rows: &[Row]) -> Result<Inspection, Failure> {
        let row = rows.first().ok_or_else(unexpected_answer)?;
        let age = |column| {
            row.number(column)?;
            Some(Duration::from_micros(row.unsigned(column)))
        };
        let history = ServerHistory {
            first_seen: age(1).unwrap_or_default(),
            previous_use: age(2),
            restart: None,
            promotion: age(3),
        };
        let timeline = row.unsigned(4);
        let at = Moment::now();
        let pause = self.setting.decide(&history, &at);
        Ok(Inspection {
            at,
            marker: row.key(0).ok_or_else(unexpected_answer)?,
            status: pause.map_or(Status::Granting { timeline }, Status::Paused),
        })
    }
}

/// Converts the failure of an inspection to that of its attempt, which was not sent. A conflict
/// must not look like one on the lock's row, which would make the lock busy.
fn not_applied(failure: Failure) -> Failure {
    let error = BackendError::from(failure.clone());
    if error.may_have_been_applied() || failure.is_conflict() {
        return error.with_kind(BackendErrorKind::Transient).into();
    }
    failure
}
