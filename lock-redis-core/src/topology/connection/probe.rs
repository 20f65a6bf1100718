//! The requests of one inspection. There is only one, unless the server rejects it or has just
//! replaced another server.

use lock_core::backend::kit::boxed;
use lock_core::backend::{LockKey, Moment};
use tokio::sync::OnceCell;

use crate::driver::Connection;
use crate::errors::failure::Failure;
use crate::reply::Reply;
use crate::scripts;
use crate::topology::admission::{Conditions, Report};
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
            marker: marker
                .map(|(key, at)| Marker::new(key.prefix(), [at.slot, at.former_slot], at.recovery)),
            is_asking,
        }
    }

    /// `is_unstable` keeps the result of the connection's only check of the server's identity.
    pub(super) async fn run(
        &self,
        connection: &dyn Connection,
        is_unstable: &OnceCell<bool>,
    ) -> Result<Report, Failure> {
        let coverage = match &self.marker {
            None => None,
            Some(_) if self.server.endpoint().is_native => Some(Coverage::NATIVE),
            // Without `ASKING`, so that a migration never finds the marker on both nodes.
            Some(marker) => match self.update(marker, connection, is_unstable).await {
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
                result => return result,
            },
        };
        Ok(Report {
            facts: self.read_facts(connection).await?,
            coverage,
            received: Moment::now(),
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

    async fn update(
        &self,
        marker: &Marker,
        connection: &dyn Connection,
        is_unstable: &OnceCell<bool>,
    ) -> Result<Report, Failure> {
        let command = marker.command();
        let command: Vec<_> = command.iter().map(String::as_str).collect();
        let reply = connection.send(&command).await?;
        let received = Moment::now();
        let facts = Facts::from_reply(&reply).unwrap_or_default();
        let mut coverage = marker.read(&facts, &reply)?;
        let check = || boxed(self.has_other_identity(marker, &facts));
        // Only the first client that sees an identity needs to check it.
        if let Coverage::Covered(history) = coverage
            && history.first_seen.is_zero()
            && let Some(pause) = marker.pause().decide(&history, &received)
            && pause.is_recovery
            && *is_unstable.get_or_init(check).await
        {
            coverage = Coverage::UNSTABLE;
        }
        Ok(Report {
            facts,
            coverage: Some(coverage),
            received,
        })
    }

    /// Whether a second connection shows another identity than `facts`. Such a service would pause
    /// for each new connection. If the server has really restarted again, the first connection is
    /// closed, and no attempt relies on this result.
    async fn has_other_identity(&self, marker: &Marker, facts: &Facts) -> bool {
        let identity = async {
            let ((connection, _), _switch) = boxed(self.server.connect()).await.ok()?;
            let command = facts_command(Some(&marker.key), false);
            let reply = connection.send(&command).await.ok()?;
            Facts::from_reply(&reply)?.identity
        };
        let timeout = self.server.endpoint().connection_wait;
        let other = tokio::time::timeout(timeout, identity).await.ok().flatten();
        let identities = other.zip(facts.identity.as_ref());
        identities.is_some_and(|(other, first)| other.to_string() != first.to_string())
    }
}
