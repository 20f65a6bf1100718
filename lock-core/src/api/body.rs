//! The code that runs under a lock, and is dropped when the lock is lost.
//!
//! A body can be large, so it is stored only once. An `async fn` that takes a future by value has
//! room for it twice: as its argument, and where it is pinned. Nested calls multiply that. So the
//! function that creates a body pins it, and passes a reference to [`run_while_held`]. A body that
//! the application has created is pinned in [`OwnedBody`].

use std::cell::Cell;
use std::future::poll_fn;
use std::mem::DropGuard;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

use crate::engine::shutdown::{Call, InFlight};
use crate::types::error::{LockError, LossReason};

/// Running work, for which [`Locks::stop`](crate::Locks::stop) waits until this value is dropped.
pub(crate) type Work = Call<Arc<InFlight>>;

thread_local! {
    /// Whether this thread is executing a body that counts as [`Work`].
    static IS_IN_BODY: Cell<bool> = const { Cell::new(false) };
}

/// Marks the current thread as executing a body, until it is dropped. A graceful stop never refuses
/// the calls of such a thread. Never keep this value across an await.
pub(crate) struct InBody {
    was_in_body: bool,
}

impl InBody {
    pub(crate) fn enter() -> Self {
        let was_in_body = IS_IN_BODY.replace(true);
        Self { was_in_body }
    }

    pub(crate) fn is_entered() -> bool {
        IS_IN_BODY.get()
    }

    /// Sets the mark during each poll of `body`.
    pub(crate) fn run<F: Future>(mut body: Pin<&mut F>) -> impl Future<Output = F::Output> + Unpin {
        poll_fn(move |context| {
            let _in_body = Self::enter();
            body.as_mut().poll(context)
        })
    }
}

impl Drop for InBody {
    fn drop(&mut self) {
        IS_IN_BODY.set(self.was_in_body);
    }
}

/// Runs `future` as long as `check` succeeds, and calls `check` before each poll. `lost` must
/// resolve when `check` begins to fail, and not earlier.
///
/// The caller must drop the body before it releases the lock. A `pin!` in the argument list does
/// that at the end of the statement.
pub(crate) async fn run_while_held<F: Future + Unpin>(
    mut future: F,
    lost: impl Future<Output = LossReason>,
    check: impl Fn() -> Result<(), LockError>,
) -> Result<F::Output, LockError> {
    let mut lost = pin!(lost);
    poll_fn(|context| {
        // This poll only registers the waker for a loss. `check` decides whether the lock is lost.
        let _ = lost.as_mut().poll(context);
        match check() {
            Ok(()) => Pin::new(&mut future).poll(context).map(Ok),
            Err(lost) => Poll::Ready(Err(lost)),
        }
    })
    .await
}

/// A guard or a term, under which an [`OwnedBody`] runs.
pub(crate) trait Held {
    /// Fails if the lock is lost.
    fn check_held(&self) -> Result<(), LockError>;

    /// Runs after the body has panicked. What is left of it is dropped while the panic unwinds.
    fn after_panic<F>(&self, _body: Pin<&mut Option<F>>) {}
}

pin_project! {
    /// Runs a body while a lock is held, and checks the lock again at the end. It drops the body
    /// before it resolves, because the application may keep this future after a loss.
    pub(crate) struct OwnedBody<'a, H, L, F> {
        #[pin]
        pub(crate) body: Option<F>,
        // Checks the lock in each poll, and resolves when it is lost.
        #[pin]
        pub(crate) loss: L,
        pub(crate) held: &'a H,
        // Keeps a graceful stop waiting until this future has its result.
        pub(crate) work: Option<Work>,
    }
}

impl<H: Held, L: Future<Output = LockError>, F: Future> Future for OwnedBody<'_, H, L, F> {
    type Output = Result<F::Output, LockError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let Some(body) = this.body.as_mut().as_pin_mut() else {
            unreachable!("the future of `run` was polled after completion");
        };
        if let Poll::Ready(lost) = this.loss.poll(context) {
            clear(this.body);
            *this.work = None;
            return Poll::Ready(Err(lost));
        }
        let _in_body = this.work.is_some().then(InBody::enter);
        match catch_unwind(AssertUnwindSafe(|| body.poll(context))) {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(output)) => {
                clear(this.body);
                let _work = this.work.take();
                Poll::Ready(this.held.check_held().map(|()| output))
            }
            Err(panic) => {
                this.held.after_panic(this.body.as_mut());
                let _work = this.work.take();
                // Dropped during the panic, so that its destructors see `thread::panicking`.
                let _body = DropGuard::new(this.body, clear);
                resume_unwind(panic)
            }
        }
    }
}

/// In a debug build, the `None` needs as much stack as a body. In its own function, it does not
/// occupy the stack while the body runs.
fn clear<F>(mut body: Pin<&mut Option<F>>) {
    body.set(None);
}
