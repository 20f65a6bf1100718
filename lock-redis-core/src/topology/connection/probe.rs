//! The requests of one inspection. There is only one, unless the server rejects it or has just
//! replaced another server.

use std::sync::Arc;

use lock_core::backend::kit::boxed;
use lock_core::backend::{LockKey, Moment};
use tokio::sync::OnceCell;

use crate::driver::Connection;
use crate::errors::failure::Failure;
use crate::reply::Reply;
use crate::scripts;
use crate::topology::admission::{Conditions, Report, Times};
use crate::topology::facts::Facts;
use crate::topology::marker::{Coverage, Marker};
use crate::topology::server::Server;

/// An inspection that owns its values, because it can outlive the attempt that has begun it.
pub(super) struct Probe {
    server: Server,
    key: Option<LockKey>,
    marker: Option<Marker>,
    is_asking: bool,
}

/// A connection, and the results of the tests that it needs at most once.
pub(super) struct Probed {
    pub(super) connection: Arc<dyn Connection>,
    /// Whether the server has closed a connection instead of replying to `HELLO`.
    has_closed_on_hello: bool,
    /// Whether it does so each time.
    is_proxy: OnceCell<bool>,
    /// Whether the server reports another identity on each connection.
    is_unstable: OnceCell<bool>,
}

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

impl Probe {
    pub(super) fn new(server: &Server, conditions: Conditions<'_>, is_asking: bool) -> Self {
        let marker = conditions.key.zip(conditions.marker);
        Self {
            server: server.clone(),
            key: conditions.key.cloned(),
            marker: marker.map(|(key, at)| Marker::new(key.prefix(), at)),
            is_asking,
        }
    }

    pub(super) async fn run(&self, probed: &Probed) -> Result<Report, Failure> {
        let coverage = match &self.marker {
            None => None,
            Some(_) if self.server.endpoint().is_native => Some(Coverage::NATIVE),
            // It returns replies in order, so a shard that hangs would delay the locks of all.
            Some(_) if probed.is_proxy(&self.server).await => Some(Coverage::PROXY),
            // Without `ASKING`, so that a migration never finds the marker on both nodes.
            Some(marker) => match probed
                .update(&self.server, std::slice::from_ref(marker))
                .await
            {
                Ok(mut reports) => match reports.pop() {
                    Some(report) => return Ok(report),
                    None => Some(Coverage::DENIED),
                },
                // The redirection is the marker's, and the attempt must follow only its own.
                Err(failure) if failure.is_redirection() || failure.is_split() => {
                    Some(Coverage::Moving)
                }
                // A sentinel, for example, runs no scripts. The attempt would fail in the same way,
                // so there is no lock to warn about.
                Err(failure) if failure.is_unknown_command() && failure.mentions(&["eval"]) => {
                    return Err(failure);
                }
                Err(failure) if failure.is_missing_command() || failure.is_unknown_error() => {
                    Some(Coverage::DENIED)
                }
                Err(failure) => return Err(failure),
            },
        };
        let sent = Moment::now();
        let facts = self.read_facts(&*probed.connection).await?;
        if let (Some(marker), Some(Coverage::NotCovered(_))) = (&self.marker, coverage) {
            marker
                .recovery
                .remember(marker.id, None, &probed.connection);
        }
        let times = Times {
            sent,
            received: Moment::now(),
            on_server: None,
        };
        Ok(Report {
            facts,
            coverage,
            times,
        })
    }

    /// Whether later attempts may rely on `report`. A server that hides its facts from a script
    /// without a key may accept the same script with one.
    pub(super) fn is_conclusive(&self, report: &Report) -> bool {
        self.key.is_some() || !report.facts.is_from_rejection
    }

    async fn read_facts(&self, connection: &dyn Connection) -> Result<Facts, Failure> {
        let key = self.key.as_ref().map(LockKey::as_str);
        let mut commands = Vec::from_iter(self.is_asking.then(|| vec!["ASKING"]));
        commands.push(facts_command(key, self.server.endpoint().is_native));
        let reply = connection.send_all(&commands).await?.pop();
        match reply.unwrap_or(Ok(Reply::Nil)) {
            Ok(reply) => Ok(Facts::from_reply(&reply).unwrap_or_default()),
            Err(failure) if failure.rejects_only_this_command() => {
                Ok(Facts::from_rejection(&failure))
            }
            Err(failure) => Err(failure),
        }
    }
}

impl Probed {
    pub(super) fn new(connection: Box<dyn Connection>, has_closed_on_hello: bool) -> Self {
        Self {
            connection: connection.into(),
            has_closed_on_hello,
            is_proxy: OnceCell::new(),
            is_unstable: OnceCell::new(),
        }
    }

    /// Updates `markers` with one request, and returns a report for each.
    pub(super) async fn update(
        &self,
        server: &Server,
        markers: &[Marker],
    ) -> Result<Vec<Report>, Failure> {
        let command = Marker::command(markers);
        let command = Vec::from_iter(command.iter().map(String::as_str));
        let sent = Moment::now();
        let reply = self.connection.send(&command).await?;
        let received = Moment::now();
        let facts = Facts::from_reply(&reply).unwrap_or_default();
        let updated = Marker::read_all(markers, &facts, &reply)?;
        let times = Times {
            sent,
            received,
            on_server: updated.server_time,
        };
        let mut reports = Vec::with_capacity(markers.len());
        for (marker, mut coverage) in markers.iter().zip(updated.coverage) {
            let check = || boxed(has_other_identity(server, marker, &facts));
            // Only the first client that sees an identity needs to check it.
            if let Coverage::Covered(history) = coverage
                && history.first_seen.is_zero()
                && let Some(pause) = marker.recovery.pause.decide(&history, &received)
                && pause.is_recovery
                && *self.is_unstable.get_or_init(check).await
            {
                coverage = Coverage::UNSTABLE;
            }
            let is_covered = matches!(coverage, Coverage::Covered(_));
            let identity = facts.identity.as_ref().filter(|_| is_covered);
            marker
                .recovery
                .remember(marker.id, identity, &self.connection);
            reports.push(Report {
                facts: facts.clone(),
                coverage: Some(coverage),
                times,
            });
        }
        Ok(reports)
    }

    /// Whether the server closes each connection that sends `HELLO`, as twemproxy does. A server
    /// that is starting can do so once.
    async fn is_proxy(&self, server: &Server) -> bool {
        let closes_again = || async {
            let timeout = server.endpoint().connection_wait;
            let second = tokio::time::timeout(timeout, boxed(server.connect())).await;
            matches!(second, Ok(Ok(((_, endpoint), _))) if endpoint.has_closed_on_hello)
        };
        self.has_closed_on_hello && *self.is_proxy.get_or_init(closes_again).await
    }
}

/// Whether a second connection shows another identity than `facts`. Such a service would pause for
/// each new connection. If the server has really restarted again, the first connection is closed,
/// and no attempt relies on this result.
async fn has_other_identity(server: &Server, marker: &Marker, facts: &Facts) -> bool {
    let identity = async {
        let ((connection, _), _switch) = boxed(server.connect()).await.ok()?;
        let command = facts_command(Some(&marker.key), false);
        let reply = connection.send(&command).await.ok()?;
        Facts::from_reply(&reply)?.identity
    };
    let timeout = server.endpoint().connection_wait;
    let other = tokio::time::timeout(timeout, identity).await.ok().flatten();
    let identities = other.zip(facts.identity.as_ref());
    identities.is_some_and(|(other, first)| !other.is_same_server(first))
}
