//! How long a request waits for its connection.

use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
use lock_core::backend::BackendError;
use lock_core::backend::kit::boxed;

use crate::errors::no_connection_within;
use crate::topology::connection::{ManagedConnection, OpenConnection};

/// Returns the open connection, or waits for a new one for as long as a request may wait. After
/// that time, opening continues for the next request.
pub(super) async fn open_for_request(
    managed: &Arc<ManagedConnection>,
) -> Result<Arc<OpenConnection>, BackendError> {
    let mut opening = pin!(managed.open());
    // The common path needs no timer.
    if let Some(open) = opening.as_mut().now_or_never() {
        return open;
    }
    let (server, endpoint) = (managed.server(), managed.server().endpoint());
    if endpoint.connection_wait >= endpoint.connect_timeout {
        return opening.await;
    }
    let wait = endpoint.request_wait();
    // Boxed, so that the future of a request stays small.
    let opened = boxed(tokio::time::timeout(wait, opening)).await;
    opened.unwrap_or_else(|_| {
        Err(no_connection_within(server, wait).with_advice(endpoint.scheme_advice()))
    })
}
