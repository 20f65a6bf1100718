//! Futures without their concrete type, so that their code is compiled once.
//!
//! rustc treats the body of an `async fn` like an inline function. It compiles a copy into every
//! codegen unit that polls or drops the future, together with all futures that the body awaits.
//! Each wrapper, such as `Timeout` or `Pin<Box<_>>`, adds another unit. Each type of spawned future
//! also gets its own copy of tokio's task harness.

use std::fmt;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;

use crate::runtime::mutex::unpoisoned;

/// The future that [`boxed`] returns.
///
/// The mutex is never locked. It makes this type `Sync` and `UnwindSafe`, so that a public future
/// does not lose an auto trait by awaiting it.
#[must_use = "futures do nothing unless you `.await` or poll them"]
pub struct Boxed<'a, T>(Mutex<BoxFuture<'a, T>>);

/// Moves `future` to the heap, and erases its type. Use it to await or spawn a future wherever one
/// allocation does not matter.
///
/// A public `async fn` is compiled in the crate that awaits it. To keep a large future out of that
/// crate, call `boxed` in a function that is neither `async` nor generic.
// Without inlining, all boxed futures of a crate are in one codegen unit, where they share the code
// of the futures that they await.
#[inline(never)]
pub fn boxed<'a, F: Future + Send + 'a>(future: F) -> Boxed<'a, F::Output> {
    Boxed(Mutex::new(Box::pin(future)))
}

impl<T> Future for Boxed<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        unpoisoned(self.0.get_mut()).as_mut().poll(context)
    }
}

impl<T> fmt::Debug for Boxed<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Boxed").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::panic::{RefUnwindSafe, UnwindSafe};

    use futures_util::FutureExt as _;

    use super::*;

    fn with_all_auto_traits<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>(value: T) -> T {
        value
    }

    #[test]
    fn a_boxed_future_has_all_auto_traits() {
        let cell = Cell::new(7);
        let future = with_all_auto_traits(boxed(async move { cell.get() }));
        assert_eq!(future.now_or_never(), Some(7));
    }
}
