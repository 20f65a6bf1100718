//! Sending commands with fred, and what its errors mean.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use fred::bytes::Bytes;
use fred::clients::{Client, WithOptions};
use fred::error::{Error, ErrorKind};
use fred::interfaces::ClientLike;
use fred::types::{ClusterHash, CustomCommand, Resp3Frame, Value};
use futures_util::future::{BoxFuture, join_all};
use lock_core::backend::kit::AbortOnDrop;
use lock_redis_core::{
    Connection, Failure, FailureKind, Replies, Reply, async_trait, unless_all_failed,
};
use tokio::sync::watch;
use tokio::task::coop::unconstrained;

/// A fred client that never reconnects. It therefore never resends anything, and stops when its
/// connection closes.
pub(crate) struct FredConnection {
    pub(crate) client: WithOptions<Client>,
    requests: Requests,
    /// Locked for writing while a pipeline is passed to the client, so that no other command gets
    /// in between. Poisoning does not matter: the error of a poisoned lock holds the guard too.
    gate: RwLock<()>,
    /// Its sender is dropped when the connection has ended.
    pub(crate) ended: watch::Receiver<()>,
    _driver: AbortOnDrop,
}

#[async_trait]
impl Connection for FredConnection {
    fn is_closed(&self) -> bool {
        self.ended.has_changed().is_err()
    }

    async fn send(&self, command: &[&str]) -> Result<Reply, Failure> {
        hold_while_handing_over(self.request(command), || self.gate.read()).await
    }

    async fn send_all(&self, commands: &[Vec<&str>]) -> Result<Replies, Failure> {
        // A task that has used up its tokio budget would not pass a command to the client in its
        // first poll. After that, `join_all` polls many futures in the order of their wake-ups.
        let request = |command| unconstrained(self.request(command));
        let sent = join_all(commands.iter().map(Vec::as_slice).map(request));
        unless_all_failed(hold_while_handing_over(sent, || self.gate.write()).await)
    }
}

impl FredConnection {
    pub(crate) fn new(
        client: WithOptions<Client>,
        ended: watch::Receiver<()>,
        driver: AbortOnDrop,
    ) -> Self {
        Self {
            client,
            requests: Requests::default(),
            gate: RwLock::default(),
            ended,
            _driver: driver,
        }
    }

    /// The gate must be held when this is polled for the first time.
    async fn request(&self, command: &[&str]) -> Result<Reply, Failure> {
        if self.is_closed() {
            let text = "the connection was closed";
            return Err(Failure::new(FailureKind::NotSent, text));
        }
        let pending = self.requests.begin();
        let sent = self.while_open(send(&self.client, command)).await;
        let frame = sent.map_err(|error| {
            // fred closes a connection on this error, and returns the reply to one request for all
            // of them.
            if pending.is_alone() && error.details().starts_with("CLUSTERDOWN ") {
                Failure::new(FailureKind::ServerError, error.details())
            } else {
                failure(&error)
            }
        })?;
        pending.finish();
        to_reply(frame)
    }

    /// A disconnected client queues commands and never returns a result, so this also returns when
    /// the connection closes.
    pub(crate) async fn while_open<T>(
        &self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            result = request => result,
            () = closed(&self.ended) => Err(Error::new(ErrorKind::IO, "Connection closed.")),
        }
    }
}

/// Returns when the connection has ended.
pub(crate) async fn closed(ended: &watch::Receiver<()>) {
    let mut ended = ended.clone();
    while ended.changed().await.is_ok() {}
}

/// Holds the guard that `lock` returns while `sent` is polled for the first time, which hands its
/// commands to the client.
async fn hold_while_handing_over<F: Future, G>(sent: F, lock: impl FnOnce() -> G) -> F::Output {
    let (mut sent, mut lock) = (pin!(sent), Some(lock));
    poll_fn(move |context| {
        let _guard = lock.take().map(|lock| lock());
        sent.as_mut().poll(context)
    })
    .await
}

/// Counts requests without a reply. Replies come in order.
#[derive(Default)]
struct Requests {
    pending: AtomicUsize,
    /// Requests that the caller abandoned. Their replies may still arrive.
    abandoned: AtomicUsize,
    /// How many abandoned requests were sent before a request that has its reply, and so have got
    /// their replies too.
    settled: AtomicUsize,
}

impl Requests {
    /// Must be called before the request is sent.
    fn begin(&self) -> PendingRequest<'_> {
        self.pending.fetch_add(1, Ordering::SeqCst);
        PendingRequest {
            requests: self,
            abandoned_before: self.abandoned.load(Ordering::SeqCst),
            is_finished: false,
        }
    }
}

/// A request without a reply.
struct PendingRequest<'a> {
    requests: &'a Requests,
    abandoned_before: usize,
    is_finished: bool,
}

impl PendingRequest<'_> {
    /// Whether no other reply can arrive.
    fn is_alone(&self) -> bool {
        let Requests {
            pending,
            abandoned,
            settled,
        } = self.requests;
        pending.load(Ordering::SeqCst) == 1
            && abandoned.load(Ordering::SeqCst) == settled.load(Ordering::SeqCst)
    }

    fn finish(mut self) {
        let settled = &self.requests.settled;
        settled.fetch_max(self.abandoned_before, Ordering::SeqCst);
        self.is_finished = true;
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            self.requests.abandoned.fetch_add(1, Ordering::SeqCst);
        }
        self.requests.pending.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Sends a command and returns its reply as a frame, which distinguishes the server's errors from
/// fred's.
/// The future is boxed, because fred's has 20 kB.
pub(crate) fn send<'a>(
    client: &'a WithOptions<Client>,
    command: &[&str],
) -> BoxFuture<'a, Result<Resp3Frame, Error>> {
    let (name, args) = command.split_first().unwrap_or((&"", &[]));
    // fred's routing is not used.
    let name = CustomCommand::new((*name).to_owned(), ClusterHash::FirstKey, false);
    // All arguments are slices of one allocation. fred would allocate twice for each argument.
    let (text, mut start) = (Bytes::from(args.concat()), 0_usize);
    let value = |word: &&str| {
        let end = start.saturating_add(word.len());
        Value::Bytes(text.slice(std::mem::replace(&mut start, end)..end))
    };
    let args: Vec<_> = args.iter().map(value).collect();
    Box::pin(client.custom_raw(name, args))
}

pub(crate) fn to_reply(frame: Resp3Frame) -> Result<Reply, Failure> {
    match frame {
        Resp3Frame::SimpleError { data, .. } => Err(Failure::new(FailureKind::ServerError, &*data)),
        Resp3Frame::BlobError { data, .. } => {
            let text = String::from_utf8_lossy(&data);
            Err(Failure::new(FailureKind::ServerError, text))
        }
        frame => Ok(value(frame)),
    }
}

fn value(frame: Resp3Frame) -> Reply {
    match frame {
        Resp3Frame::Number { data, .. } => Reply::Number(data),
        Resp3Frame::BlobString { data, .. }
        | Resp3Frame::SimpleString { data, .. }
        | Resp3Frame::VerbatimString { data, .. } => Reply::Text(data.into()),
        Resp3Frame::Array { data, .. } | Resp3Frame::Push { data, .. } => {
            Reply::List(data.into_iter().map(value).collect())
        }
        Resp3Frame::Map { data, .. } => {
            let parts = data.into_iter().flat_map(|(key, field)| [key, field]);
            Reply::List(parts.map(value).collect())
        }
        Resp3Frame::Null => Reply::Nil,
        _ => Reply::Other,
    }
}

/// Converts a fred error into the failure of a request. Server errors are not among these, because
/// they arrive as frames.
pub(crate) fn failure(error: &Error) -> Failure {
    let kind = match error.kind() {
        ErrorKind::Timeout => FailureKind::Timeout,
        // Rejected immediately, or still waiting to be sent when the client stopped.
        ErrorKind::Canceled | ErrorKind::Backpressure => FailureKind::NotSent,
        ErrorKind::Unknown if NEVER_SENT.contains(&error.details()) => FailureKind::NotSent,
        // fred returns these for all requests in flight when a connection closes. If the server's
        // reply to one request closes it (CLUSTERDOWN, or NOAUTH with some settings), all other
        // requests get that reply too.
        ErrorKind::IO
        | ErrorKind::Protocol
        | ErrorKind::Cluster
        | ErrorKind::Auth
        | ErrorKind::Unknown => FailureKind::Disconnected,
        _ => FailureKind::Protocol,
    };
    described(kind, error)
}

/// fred's texts for requests that it could not queue or route.
const NEVER_SENT: [&str; 3] = [
    "Client is not initialized.",
    "Failed to send command to router.",
    "Failed to route command.",
];

/// Converts a fred error into the failure of a connection attempt. Here fred returns server errors
/// as its own, starting with the code.
pub(crate) fn connect_failure(error: &Error) -> Failure {
    let code = error.details().split(' ').next().unwrap_or_default();
    let is_code = code.len() > 1 && code.bytes().all(|byte| byte.is_ascii_uppercase());
    let kind = match error.kind() {
        _ if is_code => FailureKind::ServerError,
        ErrorKind::Auth => FailureKind::Auth,
        ErrorKind::Config | ErrorKind::Url => FailureKind::Config,
        _ if error.details().contains(INVALID_CERTIFICATE) => FailureKind::Config,
        _ if error.details().contains("ConnectionRefused") => FailureKind::NotSent,
        _ => FailureKind::Disconnected,
    };
    described(kind, error)
}

/// The start of the `Debug` output of the rustls error, which fred uses as its message.
const INVALID_CERTIFICATE: &str = "InvalidCertificate(";

fn described(kind: FailureKind, error: &Error) -> Failure {
    let failure = Failure::new(kind, readable(error.details()));
    if *error.kind() == ErrorKind::IO {
        failure.with_source(error.clone())
    } else {
        failure
    }
}

/// Extracts the message from an OS or rustls error, which fred formats with `Debug`.
fn readable(details: &str) -> String {
    if let Some((_, variant)) = details.split_once(INVALID_CERTIFICATE) {
        // rustls wraps the errors of its certificate parser.
        let variant = variant.trim_start_matches("Other(OtherError(");
        let name = variant.split(|c: char| !c.is_alphabetic()).next();
        let name = name.unwrap_or_default();
        let name = name.trim_suffix("Context");
        let mut words = String::from("invalid peer certificate:");
        for letter in name.chars() {
            if letter.is_uppercase() {
                words.push(' ');
            }
            words.extend(letter.to_lowercase());
        }
        return words;
    }
    let message = details.split_once("message: \"");
    let message = message.and_then(|(_, message)| message.split_once('"'));
    message.map_or(details, |(message, _)| message).to_owned()
}

#[cfg(test)]
mod tests;
