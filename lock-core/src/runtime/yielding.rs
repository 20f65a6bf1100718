//! Lets other tasks run first.

use std::future::poll_fn;
use std::task::Poll;

/// Goes to the end of the queue of ready tasks.
///
/// tokio's `yield_now` would resume the caller only after this thread has no other ready task,
/// even if another thread is free.
pub(crate) async fn let_ready_tasks_run() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
