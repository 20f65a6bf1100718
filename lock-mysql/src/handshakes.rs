//! Spaces the logins after a failure of TLS.
//!
//! The server counts each handshake that a client breaks off. After 100 in a row, by default, it
//! blocks the client's whole host, and so the application too. A wrong password does not count.

use std::sync::Mutex;
use std::time::Duration;

use lock_core::backend::BackendErrorCause;
use lock_core::backend::kit::lock;
use lock_core::{BackendError, BackendErrorKind, Moment};

/// The pauses double between these bounds. So 100 logins take a day.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(15 * 60);

#[derive(Default)]
pub(crate) struct Handshakes(Mutex<State>);

#[derive(Default)]
struct State {
    has_worked: bool,
    /// The last failure of TLS, its time, and the pause after it.
    failure: Option<(BackendError, Moment, Duration)>,
}

impl Handshakes {
    /// Runs `login`, or returns the last failure of TLS during the pause after it.
    ///
    /// Such a failure is permanent until a login has worked. Later it is transient, because a
    /// certificate may be in the middle of its rotation.
    pub(crate) async fn run<T>(
        &self,
        login: impl Future<Output = Result<T, BackendError>>,
    ) -> Result<T, BackendError> {
        let last = lock(&self.0).failure.clone();
        let pause = match last {
            Some((error, at, pause)) if at.elapsed() < pause => return Err(error),
            Some((.., pause)) => pause.saturating_mul(2).min(LONGEST_PAUSE),
            None => FIRST_PAUSE,
        };
        let result = login.await;
        let mut state = lock(&self.0);
        match result {
            Ok(connection) => {
                (state.has_worked, state.failure) = (true, None);
                Ok(connection)
            }
            Err(mut error) if error.known_cause() == Some(BackendErrorCause::Tls) => {
                if !state.has_worked {
                    error = error.with_kind(BackendErrorKind::Permanent);
                }
                state.failure = Some((error.clone(), Moment::now(), pause));
                Err(error)
            }
            Err(error) => Err(error),
        }
    }
}
