//! Requests over an HTTP client with a pool of connections, on the thread of the library.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::BackendErrorCause::Permission;
use lock_core::backend::kit::{AbortOnDrop, Connect, Open, Reconnecting};
use lock_core::backend::{BackendError, BackendErrorKind, Moment, SharedRuntime};

/// How many requests a backend sends at the same time. Each needs a connection of its own.
pub const REQUESTS_AT_ONCE: usize = 32;

/// The maximum time that a backend waits for the store's response to one request. If the lock's
/// operation timeout is shorter, the caller stops waiting earlier.
pub const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// Runs `request` with the store client that `pool` currently holds. The request runs on `runtime`,
/// so that it continues while the caller's runtime is blocked.
///
/// If requests get no response, or fail with an error of any kind but `Permanent`, the store's
/// client is discarded together with all its connections, and a new client is created. If the old
/// client were kept, each of its unresponsive connections would make another operation time out.
/// The client is also replaced after an error with the cause [`Permission`], because the user that
/// it logged in as may have been deleted.
///
/// # Errors
///
/// If connecting fails, or if `request` fails.
///
/// # Cancel safety
///
/// Dropping the future cancels the request, which may or may not have been applied.
pub async fn send_over<C: Connect, T: Send + 'static, R>(
    pool: &Reconnecting<C>,
    runtime: &SharedRuntime,
    request: impl FnOnce(Arc<Open<C::Connection>>) -> R,
) -> Result<T, BackendError>
where
    R: Future<Output = Result<T, BackendError>> + Send + 'static,
{
    let client = pool.get().await?;
    let sent = Moment::now();
    let pending = pool.pending_reply(&client, sent);
    let task = AbortOnDrop(runtime.handle().spawn(request(Arc::clone(&client))));
    let panicked = |_| Err(BackendError::unknown("the store's client panicked"));
    let answer = pending
        .unless_replaced(task)
        .await?
        .unwrap_or_else(panicked);
    match &answer {
        // The request's own timeout does not count as a reply.
        Err(_) if sent.elapsed() >= REQUEST_LIMIT => drop(pending),
        Err(error) if error.kind() != BackendErrorKind::Permanent => pending.fail(),
        Err(error) if error.known_cause() == Some(Permission) => pending.deny(),
        _ => pending.finish(),
    }
    answer
}
