//! The recovery pause: decides how long a server that may have lost locks grants no new one. It
//! does no I/O. A store supplies the facts, and turns the result into an error.
//!
//! The invariant: **if a server has replaced another one that was in use, it grants no lock until
//! one pause after the replacement.** The old server has renewed no lock since then, so every
//! holder whose ttl is at most the pause has passed its deadline.
//!
//! A server has an *identity*, which changes whenever it may have lost data. A *marker* in the
//! store records when the present identity was first seen, and when another one was last used.
//! The marker can be lost together with the locks. So a holder notices that its connection has
//! closed, and *reports* the identity that it remembers. A new server waits briefly for that.
//!
//! | Another identity was used | The server was restarted or promoted | New grants wait |
//! |---|---|---|
//! | recently | yes | until one pause after that event |
//! | long ago | yes | for reports: 2 s from the first sight |
//! | never | it was restarted | the same, because a readiness probe can delay the holders |
//! | | otherwise | not at all |
//!
//! The result depends only on facts that all clients share, so they agree on the end of a pause.
//!
//! During the pause, holders *reclaim* the entries that the server has lost. That has an invariant
//! of its own: **a holder gets its entry back only if this server shows no later grant.** The
//! contract of [`LockBackend::reclaim`](crate::LockBackend::reclaim) has the rules, and
//! `reclaim_simulation.rs` shows that each of them is needed.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

pub use self::timer::InspectionTimer;
pub use self::watcher::{MarkerActivity, Sighting, WatchedServer, Watcher};
use super::{invalid_url, parse_duration};
use crate::policy::DEFAULT_TTL;
use crate::runtime::clock::{Deadline, Moment};
use crate::types::error::BackendError;

#[cfg(test)]
#[allow(
    clippy::arithmetic_side_effects,
    reason = "the numbers of the model are small"
)]
mod reclaim_simulation;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod timer;
mod watcher;

/// The setting of the recovery pause. The default is 30 s, the default ttl. Zero turns it off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecoveryPause {
    length: Duration,
    set_by: SetBy,
}

/// Where the user can change the length of the pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SetBy {
    /// The parameter `recovery_pause`.
    Url,
    /// `with_recovery_pause`, because the backend has no URL, or that method has overridden it.
    Method,
}

/// What a server and its marker report. Each value is an age on the server's clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerHistory {
    /// Since a client first saw the server's present identity.
    pub first_seen: Duration,
    /// Since the last known use of another identity. `None` if no other one is known.
    pub previous_use: Option<Duration>,
    /// A lower bound for the time since the server's start. `None` if that start lost no locks.
    pub restart: Option<Duration>,
    /// A lower bound for the time since the server's promotion, which is zero if the server does
    /// not date it. `None` if the server was not promoted.
    pub promotion: Option<Duration>,
}

/// A wait that new grants must observe.
#[derive(Debug, Clone, Copy)]
pub struct Pause {
    /// When the store must inspect the server again.
    pub end: Deadline,
    /// Whether the server has replaced one that was in use. Otherwise it only waits for reports.
    pub is_recovery: bool,
    /// The setting that the error recommends.
    pub set_by: SetBy,
}

impl RecoveryPause {
    /// No pause.
    pub const OFF: Self = Self::new(Duration::ZERO);

    /// The default of a backend that takes the settings of a client library, and not a URL.
    pub const WITHOUT_URL: Self = Self::new(DEFAULT_TTL);

    /// How long a new server waits for the reports of holders. Callers sleep through a wait of
    /// this length, so it is never an error.
    pub const REPORT_WAIT: Duration = Duration::from_secs(2);

    /// How often a holder checks that its connection is open, and otherwise tries to report.
    pub const REPORT_INTERVAL: Duration = Duration::from_millis(500);

    /// How often a client that attempts or holds locks records that use in the marker.
    pub const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

    /// How long the marker lasts after its last use, so that a snapshot of a month ago has it.
    pub const MARKER_LIFETIME: Duration = Duration::from_secs(35 * 24 * 60 * 60);

    /// Creates the setting for a call of `with_recovery_pause`.
    #[must_use]
    pub const fn new(length: Duration) -> Self {
        Self {
            length,
            set_by: SetBy::Method,
        }
    }

    const fn from_url(length: Duration) -> Self {
        Self {
            length,
            set_by: SetBy::Url,
        }
    }

    /// The length of the pause.
    #[must_use]
    pub const fn length(self) -> Duration {
        self.length
    }

    /// Whether the pause is turned off. The store then needs no marker.
    #[must_use]
    pub const fn is_off(self) -> bool {
        self.length.is_zero()
    }

    /// The value for [`Capabilities::recovery_pause`](crate::Capabilities::recovery_pause).
    #[must_use]
    pub const fn capability(self) -> Option<Duration> {
        if self.is_off() {
            None
        } else {
            Some(self.length)
        }
    }

    /// How long before the first sight of a server the use of another one counts as recent. A
    /// marker lags by one refresh interval, and the rest allows for a replica that lags too.
    #[must_use]
    pub fn recent_use(self) -> Duration {
        self.length
            .saturating_add(Self::REFRESH_INTERVAL.mul_f64(2.5))
    }

    /// Returns the wait for new grants, if there is one. `now` is the time of the server's reply.
    #[must_use]
    pub fn decide(self, history: &ServerHistory, now: &Moment) -> Option<Pause> {
        let event = match history.previous_use {
            Some(_) => history.restart.into_iter().chain(history.promotion).min(),
            None => history.restart,
        };
        // The event precedes the first sight of the identity that it has created.
        let age = event?.max(history.first_seen);
        let recovery = self.length.saturating_sub(age);
        let gap = |previous: Duration| previous.saturating_sub(history.first_seen);
        let (wait, is_recovery) = match history.previous_use.map(gap) {
            Some(gap) if gap < self.recent_use() => (recovery, true),
            _ => (Self::REPORT_WAIT.saturating_sub(history.first_seen), false),
        };
        let wait = wait.min(recovery);
        (!wait.is_zero()).then(|| Pause {
            end: now.after(wait),
            is_recovery,
            set_by: self.set_by,
        })
    }

    /// Whether `history` shows a recovery that explains the loss of an entry. `since_confirmation`
    /// is the time from the entry's last confirmation to the request for `history`.
    ///
    /// If the server was seen before that confirmation, it has had the entry itself. Somebody has
    /// deleted the entry then, and a reclaim must not undo that.
    #[must_use]
    pub fn explains_loss(self, history: &ServerHistory, since_confirmation: Duration) -> bool {
        let pause = self.decide(history, &Moment::now());
        pause.is_some_and(|pause| pause.is_recovery) && history.first_seen < since_confirmation
    }
}

/// The setting of a URL without the parameter.
impl Default for RecoveryPause {
    fn default() -> Self {
        Self::from_url(DEFAULT_TTL)
    }
}

/// Parses the value of the URL parameter `recovery_pause`.
impl FromStr for RecoveryPause {
    type Err = BackendError;

    fn from_str(text: &str) -> Result<Self, BackendError> {
        let reason = "`recovery_pause` must be a duration, such as 30s, or 0 for no pause";
        parse_duration(text)
            .map(Self::from_url)
            .map_err(|_| invalid_url(reason))
    }
}

impl Pause {
    /// The error of an attempt that was not sent to `server` because of this pause.
    #[must_use]
    pub fn error(&self, server: impl Display) -> BackendError {
        let seconds = self.end.left(&Moment::now()).as_secs_f64().ceil();
        let cause = if self.is_recovery {
            "was restarted or promoted, and may have lost locks"
        } else {
            "is new, and waits for the holders of locks that it may have lost"
        };
        let text = format!("{server} {cause}: its recovery pause ends in {seconds} s");
        BackendError::paused(text, self.end).with_advice(match self.set_by {
            SetBy::Url => {
                "new locks wait until then. `recovery_pause` in the URL sets the length, and \
                 `recovery_pause=0` turns the pause off"
            }
            SetBy::Method => {
                "new locks wait until then. `with_recovery_pause` sets the length, and 0 turns the \
                 pause off"
            }
        })
    }

    /// The time until the end, as [`pause_left`](crate::ForceRelease::pause_left) returns it.
    #[must_use]
    pub fn recovery_left(&self) -> Option<Duration> {
        self.is_recovery.then(|| self.end.left(&Moment::now()))
    }
}
