//! A connection with one request in flight: one that may lead to a pooler, or one of sqlx.
//!
//! Some poolers take a session back at its first `ReadyForQuery`. The replies to the requests
//! behind it are then dropped, or go to another client. A client cannot tell which pooler it has,
//! so it never pipelines. Instead, all calls that wait for the connection share the next request:
//! see `backlog.rs`.
//!
//! A task owns the connection, so a request is read to its end although its callers have gone.

mod backlog;
mod pace;
mod probe;
mod round_trips;

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::BackendError;
use lock_core::backend::kit::boxed;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

pub(crate) use self::backlog::Reply;
use self::backlog::{Backlog, Health, Waiting, Work};
use self::pace::Pace;
use self::round_trips::RoundTrips;
use crate::driver::{Call, Connection};
use crate::error::Failure;
use crate::row::Row;
use crate::statement::Login;

/// A client library's connection, in the simple query protocol.
pub(crate) trait Wire: Send + 'static {
    /// Sends one request, but only after the `ReadyForQuery` of the previous one.
    fn send(&mut self, text: &str) -> impl Future<Output = Reply> + Send;

    /// Waits until the idle connection is closed. This must be safe to cancel.
    fn closed(&mut self) -> impl Future<Output = ()> + Send;
}

/// A handle to the task that owns a connection.
pub(crate) struct Serial {
    queue: mpsc::UnboundedSender<Waiting>,
    shared: Arc<Shared>,
    login: Option<Login>,
    /// Ends the task when it is dropped.
    _alive: oneshot::Sender<!>,
}

#[derive(Default)]
struct Shared {
    round_trips: RoundTrips,
    /// How many calls fit into the request in flight and the next one together.
    capacity: AtomicUsize,
    is_out_of_step: AtomicBool,
}

struct Task {
    queue: mpsc::UnboundedReceiver<Waiting>,
    backlog: Backlog,
    shared: Arc<Shared>,
}

impl Serial {
    /// Starts the task on the current runtime. No round trip is known to be faster than
    /// `round_trip`. `login` is `None` if no other client can use the session.
    pub(crate) fn start(wire: impl Wire, round_trip: Duration, login: Option<Login>) -> Self {
        let (queue, receiver) = mpsc::unbounded_channel();
        let (_alive, dropped) = oneshot::channel();
        let shared = Arc::<Shared>::default();
        let mut task = Task {
            queue: receiver,
            backlog: Backlog::new(login.clone()),
            shared: Arc::clone(&shared),
        };
        Handle::current().spawn(boxed(async move {
            tokio::select! {
                () = task.serve(wire, Pace::new(round_trip)) => {}
                _ = dropped => {}
            }
            task.reject_remaining().await;
        }));
        Self {
            queue,
            shared,
            login,
            _alive,
        }
    }

    async fn enqueue(&self, work: Work) -> Result<Vec<Row>, Failure> {
        let (caller, response) = oneshot::channel();
        let queued = self.queue.send(Waiting { work, caller });
        queued.map_err(|_| Failure::NotSent)?;
        let ended = |_| BackendError::unknown("the background task of the connection has ended");
        response.await.map_err(ended)?
    }
}

impl Task {
    /// Returns when the connection cannot be used any more.
    async fn serve(&mut self, mut wire: impl Wire, mut pace: Pace) {
        loop {
            tokio::select! {
                biased;
                () = wire.closed() => return,
                () = ready(()), if !self.backlog.is_empty() => {}
                Some(waiting) = self.queue.recv() => self.backlog.push(waiting),
            }
            while let Ok(waiting) = self.queue.try_recv() {
                self.backlog.push(waiting);
            }
            let Some(text) = self.backlog.next_request(pace.limit()) else {
                continue;
            };
            let calls = self.backlog.calls_in_flight();
            let capacity = calls.saturating_add(pace.limit());
            self.shared.capacity.store(capacity, Ordering::Relaxed);
            let (reply, latency) = self.shared.round_trips.measure(wire.send(&text)).await;
            let delay = pace.record(calls, latency);
            let (responses, health) = self.backlog.receive(reply);
            // A caller must see the state of the connection as soon as it has its response.
            if health == Health::OutOfStep {
                self.shared.is_out_of_step.store(true, Ordering::Relaxed);
            }
            if health != Health::Usable {
                self.queue.close();
            }
            for (caller, response) in responses {
                let _ = caller.send(response);
            }
            if health != Health::Usable {
                return;
            }
            if let Some(delay) = delay {
                sleep(delay).await;
            }
        }
    }

    /// Dropping the queue is not enough: a call that another thread adds at that moment would never
    /// get a response.
    async fn reject_remaining(mut self) {
        self.queue.close();
        while let Some(waiting) = self.queue.recv().await {
            self.backlog.push(waiting);
        }
        for waiting in self.backlog.into_unsent() {
            let _ = waiting.caller.send(Err(Failure::NotSent));
        }
    }
}

#[async_trait]
impl Connection for Serial {
    async fn query(&self, text: &str) -> Result<Vec<Row>, Failure> {
        self.enqueue(Work::Text(text.to_owned())).await
    }

    async fn execute(&self, text: &str) -> Result<(), Failure> {
        let mut statements = Vec::from_iter(self.login.iter().flat_map(Login::begin));
        statements.push(text.to_owned());
        self.query(&statements.join("; ")).await.map(drop)
    }

    async fn call(&self, call: Call) -> Result<Vec<Row>, Failure> {
        self.enqueue(Work::Call(call)).await
    }

    async fn accepts_names(&self) -> bool {
        let rows = self.query(&probe::request(self.login.as_ref())).await;
        rows.is_ok_and(|rows| probe::has_passed(&rows))
    }

    fn is_on_time(&self, waited: Duration) -> bool {
        self.shared.round_trips.is_on_time(waited)
    }

    fn expected_wait(&self, load: usize) -> Duration {
        let capacity = self.shared.capacity.load(Ordering::Relaxed);
        let requests = load.checked_div(capacity).unwrap_or_default();
        self.shared.round_trips.until_reply(requests)
    }

    fn is_in_step(&self) -> bool {
        !self.shared.is_out_of_step.load(Ordering::Relaxed)
    }

    fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }

    async fn closed(&self) {
        self.queue.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use tokio::runtime::Builder;

    use super::*;

    /// Adds calls on this thread while another one closes their queue.
    fn send_while_the_queue_closes() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let (sender, queue) = mpsc::unbounded_channel();
        let task = Task {
            queue,
            backlog: Backlog::default(),
            shared: Arc::default(),
        };
        let responses: Vec<_> = thread::scope(|scope| {
            scope.spawn(|| runtime.block_on(task.reject_remaining()));
            let send = |_| {
                let (caller, response) = oneshot::channel();
                let work = Work::Text(String::new());
                sender.send(Waiting { work, caller }).ok()?;
                Some(response)
            };
            (0..1000).map_while(send).collect()
        });
        for mut response in responses {
            let is_rejected = matches!(response.try_recv(), Ok(Err(Failure::NotSent)));
            assert!(is_rejected, "a call still waits");
        }
    }

    #[test]
    fn a_call_is_rejected_if_the_queue_closes_while_it_is_added() {
        // Only a few rounds hit the race.
        for _ in 0..5000 {
            send_while_the_queue_closes();
        }
    }
}
