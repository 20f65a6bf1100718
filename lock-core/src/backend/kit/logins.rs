//! The parts of a login that do not depend on the store's protocol.

use std::fmt::Display;
use std::time::Duration;

use super::{CredentialsSource, LoginPauses, LoginTimeout};
use crate::types::error::{BackendError, BackendErrorKind};

/// The initial timeout of a login. It grows each time a login times out.
const FIRST_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs the logins of one backend, with their [backoff](LoginPauses), their
/// [credentials](CredentialsSource) and a [timeout](LoginTimeout) that begins at 15 s.
#[derive(Debug)]
pub struct Logins {
    pauses: LoginPauses,
    credentials: Option<CredentialsSource>,
    timeout: LoginTimeout,
}

impl Logins {
    /// The time after which another login should start concurrently with one that may hang: see
    /// [`Connect::hedge_after`](super::Connect::hedge_after).
    pub const PACE: Duration = Duration::from_secs(3);

    /// Creates a login runner with the backoff `pauses`. If `credentials` is `None`, the store logs
    /// in with the user and the password of its URL.
    #[must_use]
    pub fn new(pauses: LoginPauses, credentials: Option<CredentialsSource>) -> Self {
        Self {
            pauses,
            credentials,
            timeout: LoginTimeout::growing(FIRST_TIMEOUT),
        }
    }

    /// Runs `login` to `server`. `login` receives the user and the password from the credentials
    /// callback, if there is one. If the user is empty, the user of the URL applies.
    ///
    /// # Errors
    ///
    /// The error of `login`, with the name of the server. Its kind is never `Unknown`, because no
    /// request was sent. With a credentials callback it is never `Permanent` either, because the
    /// next credentials may be valid.
    ///
    /// # Cancel safety
    ///
    /// `login` is dropped.
    pub async fn run<T, F: Future<Output = Result<T, BackendError>>>(
        &self,
        server: &(impl Display + Sync),
        login: impl FnOnce(Option<(String, String)>) -> F,
    ) -> Result<T, BackendError> {
        let attempt = async {
            let credentials = match &self.credentials {
                Some(source) => Some(source.ask().await?),
                None => None,
            };
            let timed_out =
                |limit| BackendError::transient(format!("no response within {limit:?}"));
            let result = self.timeout.run(login(credentials), timed_out).await;
            result.map_err(|error| {
                let kind = match (error.kind(), &self.credentials) {
                    (kind @ BackendErrorKind::Permanent, None) => kind,
                    _ => BackendErrorKind::Transient,
                };
                let error = error.with_kind(kind);
                error.with_prefix(format_args!("cannot connect to {server}"))
            })
        };
        self.pauses.run(server, attempt).await
    }
}
