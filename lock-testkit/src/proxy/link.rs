//! One client's connection, and the connection to the server behind it.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::Sleep;

use super::rule::{ReplyAction, RequestAction};
use super::slots::{Received, Slots};
use super::{Shared, resp};
use crate::relay::Link;

/// The maximum number of bytes that wait in each direction of a connection. The proxy stops reading
/// until some of them have been forwarded.
const ROOM: u32 = 16 << 20;

/// The memory that a waiting frame takes besides its bytes.
const FRAME: usize = 128;

/// The maximum length of a request or reply. A longer one ends the connection.
const LONGEST: usize = 64 << 20;

/// A client's connection.
struct ProxiedConnection {
    shared: Arc<Shared>,
    slots: Mutex<Slots<Delay>>,
    more: Notify,
    /// Whether the client has closed its sending side, or was made to believe that the server has
    /// gone.
    gone: watch::Sender<bool>,
}

/// The time until a frame arrives: the latency, or nothing.
#[derive(Default)]
struct Delay(Option<Pin<Box<Sleep>>>);

/// A request or a reply in transit.
struct Frame {
    bytes: Vec<u8>,
    delay: Delay,
    _room: Option<OwnedSemaphorePermit>,
}

impl Delay {
    async fn arrive(self) {
        if let Some(delay) = self.0 {
            delay.await;
        }
    }
}

impl Frame {
    async fn arrive(self) -> Vec<u8> {
        self.delay.arrive().await;
        self.bytes
    }
}

/// Serves `client` until one side closes or the proxy resets the connection.
pub(super) async fn serve(shared: Arc<Shared>, client: TcpStream, server: TcpStream, link: Link) {
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    let mut to_client = Some(to_client);
    let connection = ProxiedConnection {
        shared,
        slots: Mutex::new(Slots::default()),
        more: Notify::new(),
        gone: watch::Sender::new(false),
    };
    let traffic = async {
        tokio::select! {
            () = connection.replies(from_server, &mut to_client) => {}
            () = async { connection.requests(from_client, to_server).await; std::future::pending().await } => {}
        }
    };
    let was_reset = link.carry(traffic).await.is_none();
    if was_reset && let Some(client) = to_client.take() {
        let _ = client.as_ref().set_zero_linger();
        // Dropping it would shut the connection down properly before the reset.
        client.forget();
    }
}

impl ProxiedConnection {
    fn slots(&self) -> MutexGuard<'_, Slots<Delay>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn is_gone(&self) {
        let _ = self.gone.subscribe().wait_for(|gone| *gone).await;
    }

    fn close_client(&self, client: &mut Option<OwnedWriteHalf>) {
        self.gone.send_replace(true);
        *client = None;
    }

    fn delay(&self) -> Delay {
        let latency = self.shared.settings().latency;
        Delay((!latency.is_zero()).then(|| Box::pin(tokio::time::sleep(latency))))
    }

    /// Splits the data from `from` into frames until it ends.
    async fn read(
        &self,
        mut from: OwnedReadHalf,
        length: fn(&[u8]) -> Option<usize>,
        queue: mpsc::UnboundedSender<Frame>,
    ) {
        let room = Arc::new(Semaphore::new(ROOM as usize));
        let mut bytes = Vec::new();
        while bytes.len() <= LONGEST && from.read_buf(&mut bytes).await.is_ok_and(|count| count > 0)
        {
            while let Some(length) = length(&bytes) {
                let rest = bytes.split_off(length);
                let bytes = std::mem::replace(&mut bytes, rest);
                let takes = u32::try_from(length + FRAME).unwrap_or(ROOM).min(ROOM);
                let frame = Frame {
                    bytes,
                    delay: self.delay(),
                    _room: Arc::clone(&room).acquire_many_owned(takes).await.ok(),
                };
                let _ = queue.send(frame);
            }
        }
    }

    /// Forwards requests to the server.
    async fn requests(&self, from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let read = async move {
            tokio::select! {
                () = self.read(from, resp::request_length, queue) => {}
                () = self.is_gone() => {}
            }
            self.gone.send_replace(true);
        };
        let write = async move {
            while let Some(frame) = queued.recv().await {
                if !self.forward(frame.arrive().await, &mut to).await {
                    break;
                }
            }
            let _ = to.shutdown().await;
        };
        tokio::join!(read, write);
    }

    /// Applies the rules to one request. Returns whether later requests may follow.
    async fn forward(&self, request: Vec<u8>, to: &mut OwnedWriteHalf) -> bool {
        let arguments = resp::arguments(&request);
        if arguments.is_empty() {
            // The server does not reply to an empty request either.
            return self.write(to, &request).await.is_ok();
        }
        let action = self.shared.decide(&arguments);
        let at_once = action.at_once.then(|| self.delay());
        self.slots().expect(&arguments, action.reply, at_once);
        self.more.notify_one();
        match action.request {
            RequestAction::Forward => {}
            RequestAction::Hold(gate) => gate.opened().await,
            RequestAction::Skip => return true,
            RequestAction::Cut => return false,
            RequestAction::Freeze => {
                self.is_gone().await;
                return false;
            }
        }
        self.write(to, &request).await.is_ok()
    }

    /// Forwards replies to the client until the server closes the connection. The server also does
    /// so after it has served a client that has closed its sending side.
    async fn replies(&self, from: OwnedReadHalf, client: &mut Option<OwnedWriteHalf>) {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let read = self.read(from, resp::reply_length, queue);
        let write = async {
            loop {
                self.send_immediate_replies(client).await;
                tokio::select! {
                    frame = queued.recv() => match frame {
                        Some(frame) => self.deliver(frame.arrive().await, client).await,
                        None => return,
                    },
                    () = self.more.notified() => {}
                }
            }
        };
        tokio::join!(read, write);
    }

    async fn send_immediate_replies(&self, client: &mut Option<OwnedWriteHalf>) {
        // A closure, because a lock in the head of the loop would be held during the whole
        // iteration.
        let next = || self.slots().next_at_once();
        while let Some((delay, action)) = next() {
            delay.arrive().await;
            self.apply_reply_action(action, &[], client).await;
        }
    }

    async fn deliver(&self, received: Vec<u8>, client: &mut Option<OwnedWriteHalf>) {
        // Before the request that the server has replied to, there may be requests that it never
        // got.
        self.send_immediate_replies(client).await;
        let kind = self.slots().classify(&received);
        match kind {
            Received::Reply(action) => self.apply_reply_action(action, &received, client).await,
            Received::Message if self.shared.settings().loses_messages => {}
            Received::Message | Received::Unsolicited => {
                self.send_to_client(&received, client).await
            }
        }
    }

    /// Applies `action` to one reply.
    async fn apply_reply_action(
        &self,
        action: ReplyAction,
        reply: &[u8],
        client: &mut Option<OwnedWriteHalf>,
    ) {
        let (action, reply) = match action {
            ReplyAction::Replace(instead, then) => {
                self.send_to_client(&instead, client).await;
                (*then, &[][..])
            }
            action => (action, reply),
        };
        match action {
            ReplyAction::Pass | ReplyAction::Replace(..) => {}
            ReplyAction::Hold(gate) => tokio::select! {
                biased;
                () = gate.opened() => {}
                () = self.is_gone() => *client = None,
            },
            ReplyAction::Stall => {
                self.is_gone().await;
                *client = None;
            }
            ReplyAction::Cut => self.close_client(client),
        }
        self.send_to_client(reply, client).await;
    }

    /// Writes to the client, if it is still connected.
    async fn send_to_client(&self, reply: &[u8], client: &mut Option<OwnedWriteHalf>) {
        if let Some(to) = client
            && self.write(to, reply).await.is_err()
        {
            self.close_client(client);
        }
    }

    async fn write(&self, to: &mut OwnedWriteHalf, bytes: &[u8]) -> io::Result<()> {
        let Some(slice) = self.shared.settings().slice else {
            return to.write_all(bytes).await;
        };
        for piece in bytes.chunks(slice) {
            to.write_all(piece).await?;
            // Gives the other side time to read this piece alone.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
