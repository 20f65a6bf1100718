//! Up to eight connections take statements from one queue, on the connection thread. A statement
//! runs to completion even if its caller is cancelled, so a timeout does not close a connection.
//! `Reconnecting` of lock-core replaces an unresponsive pool as a whole. All connections of a
//! pool lead to one server.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use lock_core::backend::kit::{Connect, PendingReply, Reconnecting, boxed, lock};
use lock_core::backend::{BackendError, Moment};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::error::Failure;
use crate::login::{Login, PACE};
use crate::wire::{Reply, Wire};

/// The number of additional connections, and how long each of them stays open.
const EXTRA_CONNECTIONS: usize = 7;
pub(crate) const EXTRA_CONNECTION_LIFETIME: Duration = Duration::from_secs(30);

pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

type Request = (String, oneshot::Sender<Result<Reply, Failure>>);

pub(crate) struct Server(pub(crate) Arc<Login>);

/// Which server the client uses. A value is not repeated if the client returns to a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    /// See [`Wire::server_id`].
    pub(crate) server_id: Option<u32>,
    changes: u64,
}

pub(crate) struct Pool {
    server_id: Option<u32>,
    /// Whether the address has turned out to lead to another server.
    is_outdated: Arc<AtomicBool>,
    requests: mpsc::UnboundedSender<Request>,
    queue: Weak<Queue>,
    further: Arc<Semaphore>,
    runtime: Handle,
    /// Its sender is in the queue.
    alive: watch::Receiver<()>,
}

/// The statement queue. It is dropped when the last connection closes.
struct Queue {
    requests: Mutex<mpsc::UnboundedReceiver<Request>>,
    /// The number of statements that are queued or running.
    load: AtomicUsize,
    replies: AtomicUsize,
    /// How long the last successful statement took, in milliseconds.
    latency: AtomicU64,
    alive: watch::Sender<()>,
}

/// A timeout does not mark the pool as unresponsive if the server has replied to another statement
/// meanwhile, or if no reply was due yet. Replacing a pool that is only busy would leave it with
/// one connection.
struct SilenceWatch<'a> {
    pending: Option<PendingReply<'a, Server>>,
    pool: &'a Pool,
    replies: Option<usize>,
    sent: Moment,
}

impl Drop for SilenceWatch<'_> {
    fn drop(&mut self) {
        match self.pending.take() {
            Some(pending) if self.pool.replies() != self.replies => pending.finish(),
            Some(pending) if self.sent.elapsed() < self.pool.latency() => pending.ignore(),
            unanswered => drop(unanswered),
        }
    }
}

impl Connect for Server {
    type Connection = Pool;

    async fn connect(&self) -> Result<Pool, BackendError> {
        let wire = self.0.open().await?;
        let (pool, queue) = Pool::new(wire.server_id);
        pool.runtime.spawn(boxed(queue.serve(wire, Duration::MAX)));
        Ok(pool)
    }

    fn is_usable(&self, pool: &Pool) -> bool {
        !pool.requests.is_closed() && !pool.is_outdated.load(Ordering::Relaxed)
    }

    fn hedge_after(&self) -> Option<Duration> {
        Some(PACE)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.url.fmt(f)
    }
}

/// Returns the server that gets the next statement. This connects if no connection is open.
pub(crate) async fn identity(server: &Reconnecting<Server>) -> Result<Identity, BackendError> {
    Ok(server.connector().switch_to(&*server.get().await?))
}

/// Like [`identity`], but replaces the connections if they now lead to another server than at their
/// login. A proxy can keep them open through a failover.
pub(crate) async fn verified_identity(
    server: &Reconnecting<Server>,
) -> Result<Identity, BackendError> {
    let pool = server.get().await?;
    // With `SHOW`, as at the login, because a proxy may send a `SELECT` to another server.
    let text = "SHOW GLOBAL VARIABLES WHERE Variable_name = 'server_id'";
    let row = query(server, text.to_owned()).await?.rows.concat();
    if row.last().and_then(|id| id.parse().ok()) != pool.server_id {
        pool.is_outdated.store(true, Ordering::Relaxed);
    }
    identity(server).await
}

/// The server that has got the last statement.
pub(crate) fn last_identity(server: &Reconnecting<Server>) -> Identity {
    *lock(&server.connector().0.last_server)
}

impl Server {
    fn switch_to(&self, pool: &Pool) -> Identity {
        let mut last = lock(&self.0.last_server);
        if last.server_id != pool.server_id {
            last.server_id = pool.server_id;
            last.changes = last.changes.wrapping_add(1);
        }
        *last
    }
}

pub(crate) async fn query(server: &Reconnecting<Server>, text: String) -> Result<Reply, Failure> {
    let pool = server.get().await?;
    server.connector().switch_to(&pool);
    let sent = Moment::now();
    let mut watch = SilenceWatch {
        pending: None,
        sent,
        pool: &pool,
        replies: pool.replies(),
    };
    let pending = watch.pending.insert(server.pending_reply(&pool, sent));
    let login = &server.connector().0;
    let load = pool
        .queue
        .upgrade()
        .map(|it| it.load.fetch_add(1, Ordering::Relaxed));
    if load >= Some(pool.queue.strong_count()) && !login.is_denied.load(Ordering::Relaxed) {
        pool.grow(Arc::clone(login));
    }
    let reply = pool.enqueue(text);
    let not_sent = |_| Err(BackendError::transient("the connection was closed").into());
    let reply = pending
        .unless_replaced(reply)
        .await?
        .unwrap_or_else(not_sent);
    let is_denied = reply.as_ref().is_err_and(Failure::is_denied);
    login.is_denied.store(is_denied, Ordering::Relaxed);
    if reply.as_ref().is_err_and(Failure::is_read_only) {
        server.discard(&pool);
    } else if reply.as_ref().is_err_and(Failure::is_unknown)
        && let Some(pending) = watch.pending.take()
    {
        pending.fail();
    } else if let Some(pending) = watch.pending.take_if(|_| is_denied) {
        pending.deny();
    }
    reply
}

impl Pool {
    /// Also returns the queue, which the pool's connections own.
    fn new(server_id: Option<u32>) -> (Self, Arc<Queue>) {
        let (requests, receiver) = mpsc::unbounded_channel();
        let queue = Arc::new(Queue {
            requests: Mutex::new(receiver),
            load: AtomicUsize::new(0),
            replies: AtomicUsize::new(0),
            latency: AtomicU64::new(0),
            alive: watch::Sender::new(()),
        });
        let pool = Self {
            server_id,
            is_outdated: Arc::default(),
            requests,
            queue: Arc::downgrade(&queue),
            further: Arc::new(Semaphore::new(EXTRA_CONNECTIONS)),
            runtime: Handle::current(),
            alive: queue.alive.subscribe(),
        };
        (pool, queue)
    }

    /// Queues a statement. If no connection takes it, the returned channel closes.
    fn enqueue(&self, text: String) -> oneshot::Receiver<Result<Reply, Failure>> {
        let (caller, reply) = oneshot::channel();
        // Keep the queue alive during the send. A channel does not drop a message that is added
        // while another thread drops its receiver, so the caller would wait forever.
        if let Some(_queue) = self.queue.upgrade() {
            let _ = self.requests.send((text, caller));
        }
        reply
    }

    /// Resolves when the last connection has closed.
    pub(crate) fn ended(&self) -> impl Future<Output = ()> + use<> {
        let mut alive = self.alive.clone();
        async move { drop(alive.changed().await) }
    }

    /// `None` after the last connection has closed.
    fn replies(&self) -> Option<usize> {
        Some(self.queue.upgrade()?.replies.load(Ordering::Relaxed))
    }

    fn latency(&self) -> Duration {
        let queue = self.queue.upgrade();
        Duration::from_millis(queue.map_or(0, |it| it.latency.load(Ordering::Relaxed)))
    }

    /// Logins run concurrently, because each takes several round trips.
    fn grow(&self, login: Arc<Login>) {
        let Ok(permit) = Arc::clone(&self.further).try_acquire_owned() else {
            return;
        };
        let queue = Weak::clone(&self.queue);
        let server_id = self.server_id;
        let is_outdated = Arc::clone(&self.is_outdated);
        self.runtime.spawn(boxed(async move {
            let (Ok(wire), Some(queue)) = (login.open().await, queue.upgrade()) else {
                return sleep(PACE).await;
            };
            if wire.server_id != server_id {
                is_outdated.store(true, Ordering::Relaxed);
                drop(queue);
                return wire.quit(PACE).await;
            }
            queue.serve(wire, EXTRA_CONNECTION_LIFETIME).await;
            drop(permit);
        }));
    }
}

impl Queue {
    async fn serve(self: Arc<Self>, mut wire: Wire, lasts: Duration) {
        let start = Moment::now();
        loop {
            let next = async { self.requests.lock().await.recv().await };
            let request = tokio::select! {
                biased;
                // An idle connection becomes readable only when the server closes it.
                _ = wire.read() => return,
                request = timeout(lasts.saturating_sub(start.elapsed()), next) => request,
            };
            let Ok(Some((text, caller))) = request else {
                drop(self);
                return wire.quit(PACE).await;
            };
            let mut reply = Ok(Reply::default());
            if !caller.is_closed() {
                let sent = Moment::now();
                let answer = timeout(REPLY_TIMEOUT, wire.query(&text)).await;
                if let (Ok(Ok(_)), Ok(took)) = (&answer, sent.elapsed().as_millis().try_into()) {
                    self.latency.store(took, Ordering::Relaxed);
                }
                self.replies
                    .fetch_add(answer.is_ok().into(), Ordering::Relaxed);
                let silent =
                    |_| BackendError::unknown(format!("no response within {REPLY_TIMEOUT:?}"));
                reply = answer.unwrap_or_else(|it| Err(silent(it).into()));
            }
            self.load.fetch_sub(1, Ordering::Relaxed);
            if matches!(reply, Err(Failure::Other(_))) {
                // Drop the queue before replying, so that the caller's next statement finds the
                // pool closed.
                drop(self);
                return drop(caller.send(reply));
            }
            let _ = caller.send(reply);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::thread;

    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[tokio::test]
    async fn a_statement_fails_if_the_last_connection_closes_while_it_is_queued() {
        // Only a few rounds hit the race.
        for _ in 0..5000 {
            let (pool, queue) = Pool::new(None);
            let replies = thread::scope(|scope| {
                scope.spawn(|| drop(queue));
                let while_open = (0..1000).take_while(|_| !pool.requests.is_closed());
                Vec::from_iter(while_open.map(|_| pool.enqueue(String::new())))
            });
            for mut reply in replies {
                assert_matches!(reply.try_recv().err(), Some(TryRecvError::Closed));
            }
        }
    }
}
