//! Renewals on a connection without pipelining, as those of sqlx.
//!
//! Such a connection answers one request per round trip. At a high latency, renewals come faster
//! than that. So those that wait for the connection go out as one statement.

use std::sync::Arc;
use std::time::Duration;

use lock_core::BackendError;
use lock_core::backend::kit::Batches;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Lent;
use crate::driver::Row;
use crate::error::Failure;
use crate::statement::{Argument, Text};

/// The most requests in a batch. Each has several renewals.
const MAX_TOGETHER: usize = 256;

/// A request fails unsent if less than this is left of its timeout: the answer of a slow store
/// would come too late. lock-core repeats it with a new timeout, and it joins the same batch.
const SLOW_ROUND_TRIP: Duration = Duration::from_secs(4);

/// A request with the default operation timeout waits for all of it.
const MIN_WAIT: Duration = Duration::from_secs(2);

type Answer = Result<Vec<Row>, Failure>;

/// The renewals that wait for one connection, by the hash of their statement.
pub(super) struct Renewals(Batches<u64, Request, Answer>);

struct Request {
    /// Arrays of the same length. The answer has as many rows.
    arguments: Vec<Argument>,
    /// Is dropped when the request is sent.
    _waiting: oneshot::Sender<()>,
}

impl Default for Renewals {
    fn default() -> Self {
        Self(Batches::new(MAX_TOGETHER).with_max_in_flight(1))
    }
}

/// Runs a statement that renews entries. The caller waits for `patience`.
pub(crate) async fn renew(
    session: Lent,
    text: Arc<Text>,
    arguments: Vec<Argument>,
    patience: Duration,
) -> Answer {
    if session.connection.pipelines() {
        return session.run(&text, &arguments).await;
    }
    let (_waiting, sent) = oneshot::channel();
    let request = Request {
        arguments,
        _waiting,
    };
    let (group, target) = (text.hash, (Arc::clone(&session), text));
    let wait = patience.saturating_sub(SLOW_ROUND_TRIP).max(MIN_WAIT);
    match session.renewals.0.join(group, request, &target, together) {
        Some(answer) if timeout(wait, sent).await.is_ok() => answer.await?,
        _ => Err(BackendError::transient("an earlier renewal has no answer yet").into()),
    }
}

async fn together(
    (session, text): (Lent, Arc<Text>),
    _: u64,
    requests: Vec<Request>,
) -> Vec<Result<Answer, BackendError>> {
    let (arguments, counts) = concatenate(requests);
    let mut rows = session.run(&text, &arguments).await.map(Vec::into_iter);
    let answer = |count| match &mut rows {
        Ok(rows) => Ok(rows.take(count).collect()),
        Err(failure) => Err(failure.clone()),
    };
    counts.into_iter().map(answer).map(Ok).collect()
}

/// The arguments of the batch, and the number of renewals in each request.
fn concatenate(requests: Vec<Request>) -> (Vec<Argument>, Vec<usize>) {
    let (mut arrays, mut counts) = (Vec::new(), Vec::new());
    for request in requests {
        let own = Vec::from_iter(request.arguments.into_iter().map(Argument::into_items));
        counts.push(own.first().map_or(0, Vec::len));
        arrays.resize_with(own.len(), Vec::new);
        for (array, items) in arrays.iter_mut().zip(own) {
            array.extend(items);
        }
    }
    (arrays.into_iter().map(Argument::Array).collect(), counts)
}
