//! Bounds the sessions that this process leaves on the server.
//!
//! A server process that waits for a standby or for the table does not notice that its client has
//! gone. So each replaced connection can leave a stuck session behind. Cancelling it would commit a
//! grant that no standby has. Instead, the client counts these sessions, and keeps no new
//! connection while there are too many.
//!
//! The client must log in to count the stuck sessions. While there are too many, it closes that
//! session immediately, and limits such logins to one per second across all connections of a
//! backend. Otherwise hedged logins would pile up in addition to the stuck sessions.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lock_core::backend::kit::lock;
use lock_core::backend::{BackendError, Moment};

use super::FURTHER;
use crate::driver::Connection;
use crate::error::Failure;
use crate::statement::PROCESS_TAG;

/// With this many stuck sessions, a new connection is closed again.
pub(super) const MAX_STUCK: u64 = 4;

/// The limit for the spare connection. It is one more than the other connections can reach: they
/// may all be opened just below their limit, and then get stuck.
pub(super) const MAX_STUCK_FOR_SPARE: u64 = MAX_STUCK + 1 + FURTHER as u64;

/// The delay between two logins that only count the stuck sessions.
const PAUSE: Duration = Duration::from_secs(1);

/// The sessions that may still run a statement whose caller has given up.
#[derive(Default)]
pub(super) struct AbandonedSessions {
    suspected: AtomicU64,
    /// The result of the last count.
    stuck: AtomicU64,
    /// The start of the last login that had to count the stuck sessions.
    last_login: Mutex<Option<Moment>>,
}

impl AbandonedSessions {
    pub(super) fn add(&self) {
        self.suspected.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the server had [`MAX_STUCK`] stuck sessions when they were last counted.
    pub(super) fn is_refusing(&self) -> bool {
        self.stuck.load(Ordering::Relaxed) >= MAX_STUCK
    }

    /// Fails if the last count has reached `limit`, and a login has started within [`PAUSE`].
    /// Otherwise the caller may log in, and must then call [`admit`](Self::admit).
    pub(super) fn begin_login(&self, limit: u64) -> Result<(), BackendError> {
        if self.suspected.load(Ordering::Relaxed) < limit {
            return Ok(());
        }
        let stuck = self.stuck.load(Ordering::Relaxed);
        let mut last_login = lock(&self.last_login);
        if stuck >= limit && last_login.is_some_and(|start| start.elapsed() < PAUSE) {
            return Err(too_many(stuck));
        }
        *last_login = Some(Moment::now());
        Ok(())
    }

    /// Cancels the delay. The server may be down, and the last count must not hide that error.
    pub(super) fn login_failed(&self) {
        *lock(&self.last_login) = None;
    }

    /// Fails if `limit` sessions are stuck, so that the new `connection` must not be used. Usually
    /// this needs no request.
    pub(super) async fn admit(
        &self,
        connection: &dyn Connection,
        limit: u64,
    ) -> Result<(), Failure> {
        let suspected = self.suspected.load(Ordering::Relaxed);
        if suspected < limit {
            return Ok(());
        }
        let count = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
             AND state = 'active' AND query_start < now() - interval '0.5 s' \
             AND strpos(query, '{}') = 1",
            *PROCESS_TAG
        );
        let stuck = match connection.query(&count).await {
            // The user may lack the permission.
            Err(Failure::Refused(_)) => 0,
            rows => rows?.first().map_or(0, |row| row.unsigned(0)),
        };
        self.stuck.store(stuck, Ordering::Relaxed);
        if stuck < limit {
            // If another session was abandoned meanwhile, the next login counts again.
            let _ = self.suspected.compare_exchange(
                suspected,
                stuck,
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
            return Ok(());
        }
        Err(too_many(stuck).into())
    }
}

fn too_many(stuck: u64) -> BackendError {
    BackendError::transient(format!(
        "{stuck} sessions of this process are stuck on the server: check that the server's \
         synchronous standby responds, and that no transaction has locked the table fencelock"
    ))
}
