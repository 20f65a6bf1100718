//! Everything around a login that does not depend on the store's protocol.

use std::fmt::Display;
use std::time::Duration;

use super::{CredentialsSource, LoginPauses, LoginTimeout};
use crate::types::error::{BackendError, BackendErrorKind};

/// The first limit of a login. It grows after a timeout.
const FIRST_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs the logins of one backend, with their [pauses](LoginPauses), their
/// [credentials](CredentialsSource) and a [time limit](LoginTimeout) that begins at 15 s.
#[derive(Debug)]
pub struct Logins {
    pauses: LoginPauses,
    credentials: Option<CredentialsSource>,
    timeout: LoginTimeout,
}

impl Logins {
    /// The time after which another login should start beside one that may hang: see
    /// [`Connect::hedge_after`](super::Connect::hedge_after).
    pub const PACE: Duration = Duration::from_secs(3);

    /// Without `credentials`, the store logs in with those of its URL.
    #[must_use]
    pub fn new(pauses: LoginPauses, credentials: Option<CredentialsSource>) -> Self {
        Self {
            pauses,
            credentials,
            timeout: LoginTimeout::growing(FIRST_TIMEOUT),
        }
    }

    /// Runs `login` to `server`. It gets the user and the password of the application's function,
    /// if there is one. An empty user stands for the one of the URL.
    ///
    /// # Errors
    ///
    /// The error of `login`, with the name of the server. It is never unknown, because no request
    /// was sent. With a function for credentials it is never permanent either, because the next
    /// ones may be right.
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
            let timed_out = |limit| BackendError::transient(format!("no answer within {limit:?}"));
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
