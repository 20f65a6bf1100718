//! Inspects the server behind a connection before an attempt is sent over it.
//!
//! This happens below all retries and redirections, so no path leads an attempt to a server that
//! was not inspected. [`Admission`] decides.

use std::sync::{Arc, Mutex};

use futures_util::future::{BoxFuture, FutureExt as _, Shared, WeakShared};
use lock_core::backend::Moment;
use lock_core::backend::kit::{boxed, lock};

use super::pending::PendingReply;
use super::{ManagedConnection, OpenConnection};
use crate::driver::{Client, Connection as _};
use crate::errors::EVICTION_ADVICE;
use crate::errors::failure::{Failure, FailureKind};
use crate::locks::scripts;
use crate::reply::Reply;
use crate::topology::admission::{Admission, Decision};
use crate::topology::facts::Facts;

/// Marks a request as an attempt, which the server must be fit to grant.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempting<'a> {
    /// The key of the attempt's first lock. `None` while the backend connects.
    pub(crate) key: Option<&'a str>,
    pub(crate) allows_eviction: bool,
    /// Whether the backend sends no scripts.
    pub(crate) is_native: bool,
}

/// What is known about the server behind one connection.
#[derive(Default)]
pub(super) struct Inspection {
    admission: Mutex<Admission>,
    /// The request in flight, which concurrent attempts share. Any of them can poll it, and it is
    /// dropped with the last of them.
    request: Mutex<Option<WeakShared<Request>>>,
}

type Request = BoxFuture<'static, Result<Facts, Failure>>;

/// The command that returns the [`Facts`]. A script is sent with its source, because the fallback
/// from its digest would cost a round trip. It names `key` because some services and proxies reject
/// scripts without a key.
pub(crate) fn facts_command(key: Option<&str>, is_native: bool) -> Vec<&str> {
    match key {
        _ if is_native => vec!["INFO"],
        Some(key) => vec!["EVAL", &scripts::FACTS.source, "1", key],
        None => vec!["EVAL", &scripts::FACTS.source, "0"],
    }
}

impl<C: Client> ManagedConnection<C> {
    /// Fails if the attempt must not be sent over `open`. `is_asking` means that a cluster node
    /// serves the key only after `ASKING`.
    pub(in crate::topology) async fn admit(
        &self,
        open: &Arc<OpenConnection<C>>,
        attempting: Attempting<'_>,
        is_asking: bool,
    ) -> Result<(), Failure> {
        let allows_eviction = attempting.allows_eviction;
        let known = lock(&open.inspection.admission).decide(allows_eviction, &Moment::now());
        let decision = match known {
            Some(decision) => decision,
            None => {
                // Boxed, because it is rare.
                let facts = boxed(self.inspect(open, attempting, is_asking)).await?;
                Decision::new(&facts, allows_eviction)
            }
        };
        match decision {
            Decision::Serve => Ok(()),
            Decision::RefuseReplica => {
                // The address may lead to a new primary by now.
                self.0.discard(open);
                let text = "READONLY the server is a replica";
                Err(Failure::new(FailureKind::ServerError, text))
            }
            Decision::RefuseEviction(policy) => {
                let text = format!("{} has maxmemory-policy {policy}", self.server());
                Err(Failure::new(FailureKind::Evicts, text).with_advice(EVICTION_ADVICE))
            }
        }
    }

    /// Asks the server for its facts, or shares the request of a concurrent attempt.
    async fn inspect(
        &self,
        open: &Arc<OpenConnection<C>>,
        attempting: Attempting<'_>,
        is_asking: bool,
    ) -> Result<Facts, Failure> {
        let new_request = || request(Arc::clone(open), attempting, is_asking);
        let (request, is_own) = {
            let mut in_flight = lock(&open.inspection.request);
            let running = in_flight.as_ref().and_then(WeakShared::upgrade);
            match running.filter(|running| running.peek().is_none()) {
                Some(running) => (running, false),
                None => {
                    let request = new_request();
                    *in_flight = request.downgrade();
                    (request, true)
                }
            }
        };
        match self.wait_for_facts(open, request).await {
            // The error may concern the other attempt's key. If this attempt followed that key's
            // `ASK`, a node could grant a lock that is still held on another node.
            Err(failure) if failure.is_server_error() && !is_own => {
                self.wait_for_facts(open, new_request()).await
            }
            result => result,
        }
    }

    async fn wait_for_facts(
        &self,
        open: &Arc<OpenConnection<C>>,
        request: Shared<Request>,
    ) -> Result<Facts, Failure> {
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

/// Returns a request for the facts, which records them for later attempts.
fn request<C: Client>(
    open: Arc<OpenConnection<C>>,
    attempting: Attempting<'_>,
    is_asking: bool,
) -> Shared<Request> {
    let command = facts_command(attempting.key, attempting.is_native);
    let command: Vec<_> = command.into_iter().map(str::to_owned).collect();
    let has_key = attempting.key.is_some();
    let request = async move {
        let mut commands = Vec::from_iter(is_asking.then(|| vec!["ASKING"]));
        commands.push(command.iter().map(String::as_str).collect());
        let reply = open.connection.send_all(&commands).await?.pop();
        let facts = match reply.unwrap_or(Ok(Reply::Nil)) {
            Ok(reply) => Facts::from_reply(&reply).unwrap_or_default(),
            Err(failure) if !failure.rejects_only_this_command() => return Err(failure),
            // The server may accept the same script with a key.
            Err(failure) if !has_key => return Ok(Facts::from_rejection(&failure)),
            Err(failure) => Facts::from_rejection(&failure),
        };
        lock(&open.inspection.admission).record(facts.clone(), Moment::now());
        Ok(facts)
    };
    request.boxed().shared()
}
