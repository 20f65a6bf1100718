//! Tells the kit about the backend call that the current thread is polling.
//!
//! The kit runs inside a backend's future, and the methods of `LockBackend` have no argument for
//! these values. So the engine stores them in a thread-local variable during each poll of the call.
//!
//! A task that the backend spawns does not inherit the context. `Batches` and the quorum's
//! background tasks pass on only the [`Caller`], because their work can outlive the call whose
//! timeout the other fields describe.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

thread_local! {
    static CURRENT: Cell<CallContext> = const { Cell::new(CallContext::NONE) };
}

/// The circumstances of one poll of a backend call.
#[derive(Clone, Copy)]
pub(crate) struct CallContext {
    /// The timeout of the call. It is not set for the last poll.
    pub(crate) timeout: Option<Duration>,
    /// Whether the call has timed out, and is dropped after this poll.
    pub(crate) is_last_poll: bool,
    caller: Caller,
}

impl CallContext {
    /// The context outside of any call.
    const NONE: Self = Self {
        timeout: None,
        is_last_poll: false,
        caller: Caller::UNKNOWN,
    };

    pub(crate) fn current() -> Self {
        CURRENT.get()
    }

    /// Applies `change` to the current context until the returned guard is dropped. Never keep the
    /// guard across an await.
    pub(super) fn enter(change: impl FnOnce(&mut Self)) -> ContextGuard {
        let mut context = Self::current();
        change(&mut context);
        ContextGuard(CURRENT.replace(context))
    }
}

/// Restores the previous context when it is dropped, even if the backend panics.
pub(super) struct ContextGuard(CallContext);

impl Drop for ContextGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

/// The part of a [`CallContext`] that describes the caller of a backend.
#[derive(Clone, Copy)]
pub(crate) struct Caller {
    /// The renewal timeout of the caller's lock. The kit derives the pace of its logins from it.
    pub(crate) renewal_timeout: Option<Duration>,
    /// Whether the caller retries, and would rather use a new connection than wait on a silent one.
    pub(crate) fails_fast: bool,
}

impl Caller {
    pub(crate) const UNKNOWN: Self = Self {
        renewal_timeout: None,
        fails_fast: false,
    };

    /// The caller that [runs](Self::run) the current future.
    pub(crate) fn current() -> Self {
        CallContext::current().caller
    }

    /// Makes this the current caller during each poll of `call`.
    pub(crate) fn run<F: Future + Unpin>(
        self,
        mut call: F,
    ) -> impl Future<Output = F::Output> + Unpin {
        poll_fn(move |context| {
            let _entered = CallContext::enter(|current| current.caller = self);
            Pin::new(&mut call).poll(context)
        })
    }
}
