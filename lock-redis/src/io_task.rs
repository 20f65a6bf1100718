//! One task for each runtime reads and writes the sockets of all its connections.
//!
//! With a task for each connection, a request to several servers, as in a quorum, would make
//! several tasks ready at the same time. tokio would then wake another thread, which takes longer
//! than the I/O.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Mutex;

use futures_util::future::{AbortHandle, BoxFuture, FutureExt as _, abortable};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lock_core::backend::kit::{boxed, lock};
use tokio::runtime::{Handle, Id};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender, WeakUnboundedSender};

/// Reads and writes one socket.
type Io = BoxFuture<'static, ()>;

static TASKS: Mutex<Vec<(Id, WeakUnboundedSender<Io>)>> = Mutex::new(Vec::new());

/// The I/O of one connection, which ends when this is dropped. The task ends with the last one.
pub(crate) struct RunningIo {
    abort: AbortHandle,
    _task: UnboundedSender<Io>,
}

impl RunningIo {
    /// Runs `io` in the task of the current runtime.
    pub(crate) fn start(io: impl Future<Output = ()> + Send + 'static) -> Self {
        // A panic ends only this connection.
        let (io, abort) = abortable(AssertUnwindSafe(io).catch_unwind());
        let task = task_of(&Handle::current());
        // If the runtime has shut down, this closes the connection.
        let _ = task.send(io.map(drop).boxed());
        Self { abort, _task: task }
    }
}

impl Drop for RunningIo {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

fn task_of(runtime: &Handle) -> UnboundedSender<Io> {
    let mut tasks = lock(&TASKS);
    tasks.retain(|(_, task)| task.upgrade().is_some_and(|task| !task.is_closed()));
    let mut ours = tasks.iter().filter(|(id, _)| *id == runtime.id());
    if let Some(task) = ours.find_map(|(_, task)| task.upgrade()) {
        return task;
    }
    let (task, added) = mpsc::unbounded_channel();
    tasks.push((runtime.id(), task.downgrade()));
    drop(tasks);
    runtime.spawn(boxed(run(added)));
    task
}

async fn run(mut added: UnboundedReceiver<Io>) {
    // One member is always idle. Otherwise the set would end when it is empty, and would yield
    // after polling all members, which wakes another thread too.
    let mut running = FuturesUnordered::from_iter([pending().boxed()]);
    loop {
        tokio::select! {
            biased;
            io = added.recv() => match io {
                Some(io) => running.push(io),
                None => return,
            },
            _ = running.next() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    use super::*;

    /// I/O that never ends by itself. The receiver resolves when it is dropped.
    fn endless() -> (RunningIo, oneshot::Receiver<()>) {
        let (mut socket, closed) = oneshot::channel();
        (
            RunningIo::start(async move { socket.closed().await }),
            closed,
        )
    }

    fn tasks() -> usize {
        Handle::current().metrics().num_alive_tasks()
    }

    #[tokio::test]
    async fn connections_share_a_task_that_ends_with_the_last_one() {
        for _ in 0..2 {
            let ((first, first_closed), (last, mut last_closed)) = (endless(), endless());
            assert_eq!(tasks(), 1);
            drop(first);
            first_closed.await.unwrap_err();
            assert!((&mut last_closed).now_or_never().is_none());
            drop(last);
            last_closed.await.unwrap_err();
            yield_now().await;
            assert_eq!(tasks(), 0);
        }
    }

    #[tokio::test]
    async fn a_panic_closes_no_other_connection() {
        let (_other, mut closed) = endless();
        let _broken = RunningIo::start(async { panic!("on purpose") });
        yield_now().await;
        assert!((&mut closed).now_or_never().is_none());
    }

    #[test]
    fn connections_end_with_their_own_runtime() {
        let runtimes = [(); 2].map(|()| tokio::runtime::Runtime::new().unwrap());
        let [mut ended, mut other] = runtimes
            .each_ref()
            .map(|runtime| runtime.block_on(async { endless() }));
        let [first, _second] = runtimes;
        drop(first);
        assert!((&mut ended.1).now_or_never().is_some());
        assert!((&mut other.1).now_or_never().is_none());
    }
}
