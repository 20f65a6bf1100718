//! Renewals on a connection without pipelining, as those of sqlx.
//!
//! Such a connection answers one request per round trip. At a high latency, renewals come faster
//! than that. So those that wait for the connection go out as one statement. Unlike in the kit's
//! `Batches`, a batch stays open while the connection is busy with any request.
//!
//! All of this runs on the one thread of the connections.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use lock_core::backend::kit::AbortOnDrop;
use lock_core::{BackendError, Moment};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::Lent;
use crate::driver::Row;
use crate::error::Failure;
use crate::statement::{Argument, Text};

/// The longest round trip that must cost no lock, with a margin.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(4500);

/// Each request may wait this long for the connection.
const MIN_WAIT: Duration = Duration::from_secs(1);

type Answer = Result<Vec<Row>, Failure>;

/// The arguments are arrays of the same length. The answer has as many rows.
type Request = (Vec<Argument>, oneshot::Sender<Answer>);

/// The newest batches of one connection, by the hash of their statement.
#[derive(Default)]
pub(super) struct Renewals(Mutex<HashMap<u64, Weak<Batch>>>);

/// It ends with its last caller.
struct Batch {
    /// Is closed when the batch is sent.
    requests: mpsc::UnboundedSender<Request>,
    _task: AbortOnDrop,
}

/// Runs a statement that renews entries, for a caller that waits for `patience` from `since`.
///
/// It fails unsent if the answer of a slow store would come too late. lock-core then repeats it at
/// once with a new timeout, so it does not miss the batch.
pub(crate) async fn renew(
    session: Lent,
    text: Arc<Text>,
    arguments: Vec<Argument>,
    (since, patience): (Moment, Duration),
) -> Answer {
    let (batch, (caller, answer)) = (open_batch(&session, text), oneshot::channel());
    let _ = batch.requests.send((arguments, caller));
    if let Some(spare) = patience.checked_sub(SLOW_ROUND_TRIP) {
        let wait = spare.max(MIN_WAIT).saturating_sub(since.elapsed());
        let is_sent = timeout(wait, batch.requests.closed()).await.is_ok();
        // Otherwise the connection may be silent, which only a timeout shows.
        if !is_sent && session.connection.is_on_time() {
            return Err(BackendError::transient("an earlier request has no answer yet").into());
        }
    }
    let ended = |_| Err(BackendError::unknown("the batch has ended without an answer").into());
    answer.await.unwrap_or_else(ended)
}

fn open_batch(session: &Lent, text: Arc<Text>) -> Arc<Batch> {
    let Renewals(batches) = &session.renewals;
    let mut batches = batches.lock().unwrap_or_else(PoisonError::into_inner);
    let newest = batches.entry(text.hash).or_default();
    let open = newest.upgrade().filter(|it| !it.requests.is_closed());
    open.unwrap_or_else(|| {
        let (requests, queue) = mpsc::unbounded_channel();
        let _task = AbortOnDrop(Handle::current().spawn(send(Arc::clone(session), text, queue)));
        let batch = Arc::new(Batch { requests, _task });
        *newest = Arc::downgrade(&batch);
        batch
    })
}

async fn send(session: Lent, text: Arc<Text>, mut queue: mpsc::UnboundedReceiver<Request>) {
    let _turn = session.turns.for_renewals(&*session.connection).await;
    queue.close();
    let requests = std::iter::from_fn(|| queue.try_recv().ok());
    let (mut arrays, mut callers) = (Vec::new(), Vec::new());
    for (arguments, caller) in requests.filter(|(_, caller)| !caller.is_closed()) {
        let own = Vec::from_iter(arguments.into_iter().map(Argument::into_items));
        callers.push((caller, own.first().map_or(0, Vec::len)));
        arrays.resize_with(own.len(), Vec::new);
        for (array, items) in arrays.iter_mut().zip(own) {
            array.extend(items);
        }
    }
    let arguments = Vec::from_iter(arrays.into_iter().map(Argument::Array));
    let mut rows = session.send(&text, &arguments).await.map(Vec::into_iter);
    for (caller, count) in callers {
        // This caller may have gone.
        let _ = caller.send(match &mut rows {
            Ok(rows) => Ok(rows.take(count).collect()),
            Err(failure) => Err(failure.clone()),
        });
    }
}
