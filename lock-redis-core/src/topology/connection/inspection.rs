//! Inspects the server behind a connection before an attempt is sent over it.
//!
//! This happens below all retries and redirections, so no path leads an attempt to a server that
//! was not inspected. [`Admission`] decides.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use futures_util::future::{BoxFuture, FutureExt as _, Shared, WeakShared};
use lock_core::backend::Moment;
use lock_core::backend::kit::{InspectionTimer, boxed, lock, warn};

use super::pending::PendingReply;
use super::probe::Probe;
use super::{ManagedConnection, OpenConnection};
use crate::errors::failure::{Failure, FailureKind};
use crate::errors::{EVICTION_ADVICE, NOT_COVERED_ADVICE, not_covered};
use crate::reply::Reply;
use crate::topology::admission::{Admission, Conditions, Decision, Report, Times};
use crate::topology::facts::Identity;
use crate::topology::marker::{Coverage, Marker};
use crate::topology::memory::{MarkerId, prune};
use crate::topology::request::Transmission;

/// What is known about the server behind one connection.
#[derive(Default)]
pub(super) struct Inspection {
    admission: Mutex<Admission>,
    /// The requests in flight, which concurrent attempts with the same marker share. Any of them
    /// can poll a request, and it is dropped with the last of them.
    requests: Mutex<HashMap<Option<MarkerId>, WeakShared<Inspecting>>>,
}

type Inspecting = BoxFuture<'static, Result<Report, Failure>>;

impl ManagedConnection {
    /// Fails if the attempt must not be sent over `open`.
    pub(in crate::topology) async fn admit(
        &self,
        open: &Arc<OpenConnection>,
        conditions: Conditions<'_>,
        transmission: Transmission,
    ) -> Result<(), Failure> {
        match self.decide(open, conditions, transmission).await? {
            Decision::Serve => Ok(()),
            Decision::Pause(pause) => Err(Failure::paused(pause.error(self.server()))),
            Decision::RefuseReplica => {
                // The address may lead to a new primary by now.
                self.0.discard(open);
                let text = "READONLY the server is a replica";
                Err(Failure::new(FailureKind::ServerError, text))
            }
            Decision::RefuseEviction(policy) => Err(self.eviction_failure(&policy)),
        }
    }

    /// Fails if the server behind the open connection reports that it may evict locks. Unlike
    /// [`admit`](Self::admit), it accepts a replica, and a server whose inspection fails.
    pub(in crate::topology) async fn refuse_eviction(
        &self,
        conditions: Conditions<'_>,
    ) -> Result<(), Failure> {
        let Some(open) = self.current() else {
            return Ok(());
        };
        match self
            .decide(&open, conditions, Transmission::default())
            .await
        {
            Ok(Decision::RefuseEviction(policy)) => Err(self.eviction_failure(&policy)),
            _ => Ok(()),
        }
    }

    fn eviction_failure(&self, policy: &str) -> Failure {
        let text = format!("{} has maxmemory-policy {policy}", self.server());
        Failure::new(FailureKind::Evicts, text).with_advice(EVICTION_ADVICE)
    }

    async fn decide(
        &self,
        open: &Arc<OpenConnection>,
        conditions: Conditions<'_>,
        transmission: Transmission,
    ) -> Result<Decision, Failure> {
        let known = lock(&open.inspection.admission).decide(conditions, &Moment::now());
        match known {
            Some(decision) => Ok(decision),
            // Boxed, because it is rare.
            None => boxed(self.decide_anew(open, conditions, transmission)).await,
        }
    }

    /// The identity of the server, if the connection is open and has inspected it. This does no
    /// I/O. It discards a connection that has closed.
    pub(in crate::topology) fn identity(&self) -> Option<Identity> {
        let open = self.current()?;
        if open.connection().is_closed() {
            self.0.discard(&open);
            return None;
        }
        lock(&open.inspection.admission).identity().cloned()
    }

    /// The last update of `marker` over `open`.
    pub(in crate::topology) fn last_update(
        open: &OpenConnection,
        marker: MarkerId,
    ) -> Option<(Coverage, Times)> {
        lock(&open.inspection.admission).marker(marker)
    }

    /// Updates several markers with one request. The result says nothing about the connection, so
    /// the caller must follow a failure with [`admit`](Self::admit).
    pub(in crate::topology) async fn update_markers(&self, markers: &[Marker]) {
        let Some(open) = self.current() else {
            return;
        };
        let reports = open.probed.update(self.server(), markers).await;
        let mut admission = lock(&open.inspection.admission);
        for (marker, report) in markers.iter().zip(reports.iter().flatten()) {
            admission.record(Some(marker.id), report);
        }
    }

    /// Makes the next attempts read their markers. A promotion can keep its connections.
    pub(in crate::topology) fn forget_markers(&self) {
        if let Some(open) = self.current() {
            lock(&open.inspection.admission).forget_markers();
        }
    }

    async fn decide_anew(
        &self,
        open: &Arc<OpenConnection>,
        conditions: Conditions<'_>,
        transmission: Transmission,
    ) -> Result<Decision, Failure> {
        let timer = InspectionTimer::start();
        let Report {
            facts,
            coverage,
            times,
        } = self.inspect(open, conditions, transmission).await?;
        let decision = Decision::new(&facts, coverage, &times.received, conditions);
        if let (Decision::Serve, Some(Coverage::NotCovered(reason))) = (&decision, coverage) {
            let text = not_covered(self.server(), reason);
            warn(&format!("{text}: {NOT_COVERED_ADVICE}"));
        }
        let may_start_again = coverage.is_some() && !transmission.is_resent;
        if matches!(decision, Decision::Serve) && may_start_again {
            timer.check(self.server()).map_err(Failure::paused)?;
        }
        Ok(decision)
    }

    /// Asks the server for its facts. Unlike with [`inspect`](Self::inspect), no attempt relies on
    /// the reply.
    pub(in crate::topology) async fn probe(
        &self,
        open: &Arc<OpenConnection>,
        conditions: Conditions<'_>,
    ) -> Result<Report, Failure> {
        let probe = Probe::new(self.server(), conditions, false);
        let probed = Arc::clone(open);
        let request = async move { probe.run(&probed.probed).await };
        self.wait_for_report(open, request.boxed().shared()).await
    }

    /// Asks the server for its facts, or shares the request of a concurrent attempt.
    pub(in crate::topology) async fn inspect(
        &self,
        open: &Arc<OpenConnection>,
        conditions: Conditions<'_>,
        transmission: Transmission,
    ) -> Result<Report, Failure> {
        let marker = conditions.marker_id();
        let new_request = || {
            let probe = Probe::new(self.server(), conditions, transmission.is_asking);
            request(Arc::clone(open), probe, marker)
        };
        let (request, is_own) = {
            let mut in_flight = lock(&open.inspection.requests);
            let running = in_flight.get(&marker).and_then(WeakShared::upgrade);
            match running.filter(|running| running.peek().is_none()) {
                Some(running) => (running, false),
                None => {
                    let request = new_request();
                    prune(&mut in_flight, |request| request.upgrade().is_some());
                    in_flight.extend(request.downgrade().map(|request| (marker, request)));
                    (request, true)
                }
            }
        };
        match self.wait_for_report(open, request).await {
            // The error may concern the other attempt's key. If this attempt followed that key's
            // `ASK`, a node could grant a lock that is still held on another node.
            Err(failure) if failure.is_server_error() && !is_own => {
                self.wait_for_report(open, new_request()).await
            }
            result => result,
        }
    }

    async fn wait_for_report(
        &self,
        open: &Arc<OpenConnection>,
        request: Shared<Inspecting>,
    ) -> Result<Report, Failure> {
        let pending = PendingReply::new(self, open, None);
        let result = pending.wait(request).await;
        pending.finish(&result.as_ref().map(|_| Reply::Nil).map_err(Failure::clone));
        result.map_err(|failure| match failure.kind() {
            // The attempt itself was not sent, so it may be retried on a new connection.
            FailureKind::Disconnected => failure.with_kind(FailureKind::NotSent),
            _ => failure,
        })
    }
}

/// Returns a request that runs `probe`, and records its report for later attempts.
fn request(
    open: Arc<OpenConnection>,
    probe: Probe,
    marker: Option<MarkerId>,
) -> Shared<Inspecting> {
    let request = async move {
        let report = probe.run(&open.probed).await?;
        if probe.is_conclusive(&report) {
            lock(&open.inspection.admission).record(marker, &report);
        }
        Ok(report)
    };
    request.boxed().shared()
}
