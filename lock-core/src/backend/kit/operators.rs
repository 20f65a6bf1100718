//! The timeout of an operator's calls, which have no operation timeout.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};

use crate::runtime::boxed::boxed;
use crate::runtime::task::AbortOnDrop;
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
    match select(pin!(call), sleep_on(&runtime, limit)).await {
        Either::Left((result, _)) => result,
        Either::Right(_) => Err(BackendError::unknown(format!(
            "no response within {limit:?}"
        ))),
    }
}

/// It is not generic, so that tokio's code for the task is compiled once.
fn sleep_on(runtime: &SharedRuntime, time: Duration) -> AbortOnDrop {
    let sleep = boxed(async move { tokio::time::sleep(time).await });
    AbortOnDrop(runtime.handle().spawn(sleep))
}
