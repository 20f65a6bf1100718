//! Lets a store provide the error for a call that lock-core has timed out.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use crate::runtime::call_context::CallContext;
use crate::types::error::BackendError;

/// Runs `call`, which is a part of a call of the backend. If lock-core's timeout expires first, the
/// result is the error of `timed_out`. So a store can say what it was waiting for.
///
/// # Errors
///
/// That of `call`, or that of `timed_out`. The latter must be
/// [unknown](crate::BackendErrorKind::Unknown) if a write may have been sent.
///
/// # Cancel safety
///
/// `call` is dropped.
pub async fn explain_timeout<T>(
    call: impl Future<Output = Result<T, BackendError>>,
    timed_out: impl Fn() -> BackendError,
) -> Result<T, BackendError> {
    let mut call = pin!(call);
    poll_fn(move |context| match call.as_mut().poll(context) {
        Poll::Pending if CallContext::current().is_last_poll => Poll::Ready(Err(timed_out())),
        polled => polled,
    })
    .await
}
