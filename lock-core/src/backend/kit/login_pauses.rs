//! Backoff between logins that fail because of a wrong setting.
//!
//! A service that takes a lock for each request would otherwise log in for each request. Servers
//! count such logins, and lock the account or block the host.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::lock;
use crate::runtime::clock::Moment;
use crate::types::error::{BackendError, BackendErrorCause, BackendErrorKind};

/// The delay after the first rejected login. It doubles with each further rejection.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The client notices a corrected setting within this time.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// With this delay, 100 broken handshakes take a day. MySQL blocks a host after that many.
const LONGEST_PAUSE_FOR_TLS: Duration = Duration::from_mins(15);

/// Applies a backoff to the logins of a client that has never logged in. Clones share their state,
/// so keep one for all connections of a backend.
///
/// After a [`Permanent`](BackendErrorKind::Permanent) error, the delays double from a second to a
/// minute, and a login during a delay returns that error. Once a login has succeeded there are no
/// delays: a password may be in the middle of its rotation, and held locks need the next login. For
/// the same reason, an error with the cause [`Tls`](BackendErrorCause::Tls) is then transient.
#[derive(Debug, Clone, Default)]
pub struct LoginPauses {
    state: Arc<Mutex<State>>,
    counts_handshakes: bool,
}

#[derive(Debug, Default)]
struct State {
    has_worked: bool,
    /// For each server: its last error, when that occurred, and the delay after it.
    failures: HashMap<String, (BackendError, Moment, Duration)>,
}

impl LoginPauses {
    /// Creates a backoff for a server that blocks the client's host after many broken handshakes. A
    /// delay then follows each error with the cause [`Tls`](BackendErrorCause::Tls), even after a
    /// login has succeeded, and grows to 15 minutes. Until a login has succeeded, such an error is
    /// permanent.
    #[must_use]
    pub fn counting_handshakes() -> Self {
        Self {
            counts_handshakes: true,
            ..Self::default()
        }
    }

    /// Runs `login`, unless the delay after the last failure of `server` has not passed yet.
    ///
    /// # Errors
    ///
    /// The error of `login`, or during a delay the error of the last login.
    ///
    /// # Cancel safety
    ///
    /// `login` is dropped, and counts as neither a success nor a failure.
    pub async fn run<T>(
        &self,
        server: impl Display,
        login: impl Future<Output = Result<T, BackendError>>,
    ) -> Result<T, BackendError> {
        // Logins that begin together get the same delay, so they count as one.
        let pause = self.next_pause(&server)?;
        let result = login.await;
        let mut state = lock(&self.state);
        let mut error = match result {
            Ok(connection) => {
                state.has_worked = true;
                state.failures.clear();
                return Ok(connection);
            }
            Err(error) => error,
        };
        let is_of_tls = error.known_cause() == Some(BackendErrorCause::Tls);
        let is_counted = is_of_tls && self.counts_handshakes;
        if is_of_tls && state.has_worked && error.kind() == BackendErrorKind::Permanent {
            error = error.with_kind(BackendErrorKind::Transient);
        } else if is_counted && !state.has_worked {
            error = error.with_kind(BackendErrorKind::Permanent);
        }
        let longest = match error.kind() {
            _ if is_counted => LONGEST_PAUSE_FOR_TLS,
            BackendErrorKind::Permanent if !state.has_worked => LONGEST_PAUSE,
            _ => return Err(error),
        };
        let failure = (error.clone(), Moment::now(), pause.min(longest));
        state.failures.insert(server.to_string(), failure);
        Err(error)
    }

    /// Returns the delay after the next failure, or the last error if its delay has not passed yet.
    fn next_pause(&self, server: &impl Display) -> Result<Duration, BackendError> {
        let state = lock(&self.state);
        if state.failures.is_empty() {
            return Ok(FIRST_PAUSE);
        }
        match state.failures.get(&server.to_string()) {
            Some((error, at, pause)) if at.elapsed() < *pause => Err(error.clone()),
            Some((.., pause)) => Ok(pause.saturating_mul(2)),
            None => Ok(FIRST_PAUSE),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Calls every second for 200 s. Returns the seconds in which a login has run.
    async fn logins(pauses: &LoginPauses, server: &str, error: &BackendError) -> Vec<u32> {
        let mut seconds = Vec::new();
        for second in 0..200 {
            let login = async {
                seconds.push(second);
                Err::<(), _>(error.clone())
            };
            let returned = pauses.run(server, login).await.unwrap_err();
            assert_eq!(returned.to_string(), error.to_string());
            sleep(FIRST_PAUSE).await;
        }
        seconds
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_double_for_each_server_until_a_login_has_worked() {
        let (pauses, refused) = (LoginPauses::default(), BackendError::permanent("refused"));
        let expected = [0, 1, 3, 7, 15, 31, 63, 123, 183];
        assert_eq!(logins(&pauses, "a", &refused).await, expected);
        let down = BackendError::transient("down");
        assert_eq!(logins(&pauses, "b", &down).await.len(), 200);
        pauses.run("b", async { Ok(()) }).await.unwrap();
        assert_eq!(logins(&pauses, "a", &refused).await.len(), 200);
        let expired = async { Err::<(), _>(refused.with_cause(BackendErrorCause::Tls)) };
        let error = pauses.run("a", expired).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Transient);
    }

    #[tokio::test(start_paused = true)]
    async fn counted_handshakes_are_spaced_also_after_a_login_has_worked() {
        let pauses = LoginPauses::counting_handshakes();
        let broken = BackendError::transient("unknown CA").with_cause(BackendErrorCause::Tls);
        let kind = async |server| {
            let login = async { Err::<(), _>(broken.clone()) };
            pauses.run(server, login).await.unwrap_err().kind()
        };
        assert_eq!(kind("b").await, BackendErrorKind::Permanent);
        pauses.run("a", async { Ok(()) }).await.unwrap();
        assert_eq!(kind("b").await, BackendErrorKind::Transient);
        let expected = [0, 1, 3, 7, 15, 31, 63, 127];
        assert_eq!(logins(&pauses, "a", &broken).await, expected);
    }
}
