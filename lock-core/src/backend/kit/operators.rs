//! The timeout of an operator's calls, which have no operation timeout.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::runtime::threads::SharedRuntime;
use crate::types::error::BackendError;

/// The timeout for a call of [`ForceRelease`](crate::ForceRelease). It includes a login.
pub const OPERATOR_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs `call` with the timeout `limit`. The timer runs on the library's thread, so the caller
/// needs no runtime.
///
/// # Errors
///
/// Those of `call`, and an unknown outcome after `limit`.
///
/// # Cancel safety
///
/// As cancel safe as `call`.
pub async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, BackendError>>,
) -> Result<T, BackendError> {
    let Some(runtime) = SharedRuntime::get() else {
        return call.await;
    };
    let (mut call, mut timer) = (pin!(call), JoinSet::new());
    timer.spawn_on(
        async move { tokio::time::sleep(limit).await },
        runtime.handle(),
    );
    let timed_out = |_| {
        Err(BackendError::unknown(format!(
            "no response within {limit:?}"
        )))
    };
    poll_fn(|context| match call.as_mut().poll(context) {
        Poll::Pending => timer.poll_join_next(context).map(timed_out),
        answer => answer,
    })
    .await
}
