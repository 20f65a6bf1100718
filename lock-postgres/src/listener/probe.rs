//! Detects a pooler in transaction mode between the listener and the server.
//!
//! Such a pooler gives a session to the next request of any client, or uses several sessions for
//! one client. A probe looks for both, with a second connection.

use lock_core::backend::BackendError;

use crate::connections::{Server, Session};
use crate::error::Failure;

/// A busy pooler can pass a single probe by chance.
const REPETITIONS: u32 = 2;

/// Nothing else may use `session` during a probe, because that would look like another client.
pub(super) struct Probe<'a> {
    server: &'a Server,
    session: &'a Session,
    /// `None` if `session` is known to go directly to the server.
    other: Option<Session>,
}

impl<'a> Probe<'a> {
    pub(super) async fn open(
        server: &'a Server,
        session: &'a Session,
    ) -> Result<Self, BackendError> {
        let login = async { Ok(server.open_for_requests().await?) };
        let other = if session.connection.is_direct() {
            None
        } else {
            Some(server.in_time(login).await?)
        };
        Ok(Self {
            server,
            session,
            other,
        })
    }

    pub(super) async fn finds_pooler(&self) -> Result<bool, BackendError> {
        let Some(other) = &self.other else {
            return Ok(false);
        };
        Ok(!self.server.in_time(is_kept(self.session, other)).await?)
    }

    /// Repeats the probe, and closes the second connection. The listener already works meanwhile,
    /// so this delays no waiter. After an error, the result of the first probe stands.
    pub(super) async fn finds_missed_pooler(self) -> bool {
        for _ in 0..REPETITIONS {
            match self.finds_pooler().await {
                Ok(false) => {}
                result => return result.is_ok(),
            }
        }
        false
    }
}

/// Whether all requests of `session` reach one process of the server that no other client uses.
async fn is_kept(session: &Session, other: &Session) -> Result<bool, Failure> {
    let marker = format!("{:x}", fastrand::u64(..));
    let ask = format!("SELECT pg_backend_pid(), '{marker}'");
    let process = async || {
        let rows = session.connection.query(&ask).await?;
        Ok::<_, Failure>(rows.first().map_or(0, |row| row.unsigned(0)))
    };
    let first = process().await?;
    // The text of a statement that the user may not see begins with `<`.
    let lent = format!(
        "SELECT 1 FROM pg_stat_activity WHERE pid = {first} \
         AND (pid = pg_backend_pid() OR query !~ '{marker}|^<|^$')"
    );
    let is_lent = !other.connection.query(&lent).await?.is_empty();
    Ok(!is_lent && process().await? == first && process().await? == first)
}
