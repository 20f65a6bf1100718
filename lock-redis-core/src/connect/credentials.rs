//! Credentials that the application is asked for each time a connection is opened.

use std::error::Error;
use std::fmt::{self, Display};
use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};

use crate::errors::failure::{Failure, FailureKind};

/// How long the application may take. This does not count towards the connect timeout: fetching a
/// token can take longer than connecting, and would never succeed if each attempt began anew.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// User and password.
type Answer = Result<(String, String), Box<dyn Error + Send + Sync>>;

/// The application's function.
#[derive(Clone)]
pub struct CredentialsSource(Arc<dyn Fn() -> BoxFuture<'static, Answer> + Send + Sync>);

// Builders are unwind-safe, whatever the function captures: it is only called when connecting.
impl UnwindSafe for CredentialsSource {}
impl RefUnwindSafe for CredentialsSource {}

impl fmt::Debug for CredentialsSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialsSource")
    }
}

impl CredentialsSource {
    /// `ask` returns user and password.
    pub fn new<R, E>(ask: impl Fn() -> R + Send + Sync + 'static) -> Self
    where
        R: Future<Output = Result<(String, String), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        Self(Arc::new(move || {
            let asked = ask();
            Box::pin(async { asked.await.map_err(Into::into) })
        }))
    }

    pub(crate) async fn ask(&self) -> Result<(String, String), Failure> {
        let failed = |why: &dyn Display| {
            Failure::new(FailureKind::NotSent, format!("no credentials: {why}"))
        };
        // A panic would also end the task that wakes waiters.
        let asked = AssertUnwindSafe(async { (self.0)().await }).catch_unwind();
        match tokio::time::timeout(TIMEOUT, asked).await {
            Ok(Ok(answer)) => answer.map_err(|error| failed(&error)),
            Ok(Err(_)) => Err(failed(&"the function for them has panicked")),
            Err(_) => Err(failed(&format_args!("no answer within {TIMEOUT:?}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_application_has_a_limited_time() {
        let source = CredentialsSource::new(pending::<Result<(String, String), String>>);
        let failure = source.ask().await.unwrap_err();
        assert_eq!(failure.kind(), FailureKind::NotSent);
        assert_eq!(failure.text(), "no credentials: no answer within 30s");
    }
}
