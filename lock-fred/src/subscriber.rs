//! Subscriptions with fred.
//!
//! fred drops the server's confirmations, and treats a rejection as the reply to the oldest pending
//! request. So a numbered `PING` follows each command, and the next reply shows the outcome: it is
//! either the number of that `PING` or the server's rejection.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use fred::clients::Client;
use fred::error::Error;
use fred::interfaces::{ClientLike, EventInterface, PubsubInterface};
use fred::types::Message;
use fred::types::config::Options;
use futures_util::future::{BoxFuture, FutureExt, join_all};
use futures_util::stream::{self, StreamExt};
use lock_redis_core::{
    ChannelKind, Confirmation, Connection, Event, Failure, FailureKind, Reply, Subscriber,
    Subscription, async_trait,
};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::{Mutex, watch};

use crate::connection::{FredConnection, closed, failure, send, to_reply};

/// A connection for subscriptions.
pub(crate) struct FredSubscriber {
    connection: FredConnection,
    channels: ChannelKind,
    pings: AtomicU64,
    /// A request that fred still waits for, because it has dropped the reply. See
    /// [`confirmed`](Self::confirmed).
    spare: Mutex<Option<PendingReply>>,
    /// Whether replies are matched with the wrong requests, which makes the connection unusable.
    is_shifted: AtomicBool,
}

/// A reply that has not arrived yet.
type PendingReply = BoxFuture<'static, Result<Reply, Failure>>;

/// A channel without messages.
const UNUSED_CHANNEL: &str = "fencelock:unused";

impl FredSubscriber {
    pub(crate) fn start(connection: FredConnection, channels: ChannelKind) -> Subscription {
        let state = (connection.client.message_rx(), connection.ended.clone());
        let events = stream::unfold(state, |mut state| async move {
            let event = next_event(&mut state.0, &state.1).await?;
            Some((event, state))
        });
        let subscriber = Self {
            connection,
            channels,
            pings: AtomicU64::new(0),
            spare: Mutex::default(),
            is_shifted: AtomicBool::new(false),
        };
        (Box::new(subscriber), events.boxed())
    }

    fn client(&self) -> &Client {
        &self.connection.client
    }

    fn check(&self) -> Result<(), Failure> {
        if self.is_shifted.load(Ordering::Relaxed) {
            return Err(unexpected("SUNSUBSCRIBE"));
        }
        Ok(())
    }

    async fn subscribe_plain(&self, channels: &[String]) -> Result<Confirmation, Failure> {
        let sent = self.client().subscribe(channels.to_vec());
        self.confirmed(Box::pin(sent)).await
    }

    /// fred returns the confirmation of `SSUBSCRIBE` if it does not know that the command
    /// subscribes.
    async fn subscribe_sharded(&self, channel: &str) -> Result<Confirmation, Failure> {
        match self.connection.send(&["SSUBSCRIBE", channel]).await {
            Ok(Reply::List(parts)) if confirms(&parts, channel) => Ok(Confirmation::Confirmed),
            Ok(_) => Err(unexpected("SSUBSCRIBE")),
            Err(refusal) if refusal.is_server_error() => Ok(Confirmation::Rejected(refusal)),
            Err(failure) => Err(failure),
        }
    }

    async fn unsubscribe_sharded(&self, channel: &str) -> Result<Confirmation, Failure> {
        let sent = Box::pin(self.client().sunsubscribe(channel.to_owned()));
        let sent = self.connection.while_open(sent).await;
        sent.map_err(|error| failure(&error))?;
        let (number, pong) = self.numbered_ping();
        match self.received(pong).await {
            Ok(pong) if number_of(&pong) == Some(number) => Ok(Confirmation::Confirmed),
            Ok(_) => Err(unexpected("PING")),
            Err(refusal) if refusal.is_server_error() => {
                // The reply to the PING is still pending, and fred will match it with another
                // request.
                self.is_shifted.store(true, Ordering::Relaxed);
                Ok(Confirmation::Rejected(refusal))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Returns the server's response to `sent`, a command without a reply of its own.
    ///
    /// There is always one request whose reply fred has dropped. A numbered `PING` is sent after
    /// `sent`. Either its number or the rejection arrives in place of the dropped reply.
    async fn confirmed(
        &self,
        sent: BoxFuture<'_, Result<(), Error>>,
    ) -> Result<Confirmation, Failure> {
        let mut spare = self.spare.lock().await;
        if spare.is_none() {
            let dropped = self.send(&["UNSUBSCRIBE", UNUSED_CHANNEL]);
            if let Confirmation::Rejected(refusal) = self.settle(&mut spare, dropped).await? {
                return Ok(Confirmation::Rejected(refusal));
            }
        }
        let first = spare.take().ok_or_else(|| unexpected("PING"))?;
        let sent = self.connection.while_open(sent).await;
        sent.map_err(|error| failure(&error))?;
        self.settle(&mut spare, first).await
    }

    /// Sends the `PING` and waits for what arrives in place of the reply to `first`. The request
    /// that is then left without a reply becomes the new spare.
    async fn settle(
        &self,
        spare: &mut Option<PendingReply>,
        first: PendingReply,
    ) -> Result<Confirmation, Failure> {
        let (number, second) = self.numbered_ping();
        let refusal = match self.received(first).await {
            Ok(pong) if number_of(&pong) == Some(number) => {
                *spare = Some(second);
                return Ok(Confirmation::Confirmed);
            }
            Err(refusal) if refusal.is_server_error() => refusal,
            Ok(_) => return Err(unexpected("PING")),
            Err(failure) => return Err(failure),
        };
        // The server may have rejected the PING instead. In that case it rejects the next one too,
        // which leaves one more request without a reply.
        let (next, third) = self.numbered_ping();
        match self.received(second).await {
            Ok(pong) if number_of(&pong) == Some(number) => {
                let pong = self.received(third).await?;
                if number_of(&pong) != Some(next) {
                    return Err(unexpected("PING"));
                }
            }
            Err(refusal) if refusal.is_server_error() => *spare = Some(third),
            Ok(_) => return Err(unexpected("PING")),
            Err(failure) => return Err(failure),
        }
        Ok(Confirmation::Rejected(refusal))
    }

    fn numbered_ping(&self) -> (u64, PendingReply) {
        let number = self.pings.fetch_add(1, Ordering::Relaxed);
        (number, self.send(&["PING", &number.to_string()]))
    }

    /// Sends a command immediately. Its reply has no timeout.
    fn send(&self, command: &[&str]) -> PendingReply {
        let options = Options {
            timeout: None,
            ..self.connection.client.options().clone()
        };
        let client = self.client().with_options(&options);
        let command: Vec<_> = command.iter().map(|word| (*word).to_owned()).collect();
        let mut pending: PendingReply = Box::pin(async move {
            let words: Vec<_> = command.iter().map(String::as_str).collect();
            let sent = send(&client, &words).await;
            sent.map_err(|error| failure(&error)).and_then(to_reply)
        });
        // It is sent when it is polled for the first time.
        match pending.as_mut().now_or_never() {
            Some(reply) => Box::pin(std::future::ready(reply)),
            None => pending,
        }
    }

    async fn received(&self, pending: PendingReply) -> Result<Reply, Failure> {
        let received = async {
            tokio::select! {
                biased;
                reply = pending => reply,
                () = closed(&self.connection.ended) => Err(Failure::new(
                    FailureKind::Disconnected,
                    "the connection was closed",
                )),
            }
        };
        let timeout = self.connection.client.options().timeout.unwrap_or_default();
        match tokio::time::timeout(timeout, received).await {
            Ok(reply) => reply,
            Err(_) => Err(Failure::new(FailureKind::Timeout, "no response")),
        }
    }
}

#[async_trait]
impl Subscriber for FredSubscriber {
    async fn subscribe(&self, channels: &[String]) -> Result<Vec<Confirmation>, Failure> {
        self.check()?;
        if self.channels == ChannelKind::Sharded {
            let sent = channels
                .iter()
                .map(|channel| self.subscribe_sharded(channel));
            return join_all(sent).await.into_iter().collect();
        }
        if let Confirmation::Confirmed = self.subscribe_plain(channels).await? {
            return Ok(vec![Confirmation::Confirmed; channels.len()]);
        }
        // A rejection is for one channel, but the server does not say which.
        let mut results = Vec::with_capacity(channels.len());
        for channel in channels {
            results.push(self.subscribe_plain(std::slice::from_ref(channel)).await?);
        }
        Ok(results)
    }

    async fn unsubscribe(&self, channels: &[String]) -> Result<Vec<Confirmation>, Failure> {
        self.check()?;
        if self.channels == ChannelKind::Sharded {
            let mut results = Vec::with_capacity(channels.len());
            for channel in channels {
                results.push(self.unsubscribe_sharded(channel).await?);
            }
            return Ok(results);
        }
        let sent = self.client().unsubscribe(channels.to_vec());
        let confirmation = self.confirmed(Box::pin(sent)).await?;
        Ok(vec![confirmation; channels.len()])
    }

    async fn ping(&self) -> Result<Confirmation, Failure> {
        self.check()?;
        let mut spare = self.spare.lock().await;
        let (number, mut pong) = self.numbered_ping();
        // The reply arrives in place of the one that fred has dropped, if there is one.
        if let Some(first) = spare.take() {
            *spare = Some(std::mem::replace(&mut pong, first));
        }
        match self.received(pong).await {
            Ok(pong) if number_of(&pong) == Some(number) => Ok(Confirmation::Confirmed),
            Ok(_) => Err(unexpected("PING")),
            Err(refusal) if refusal.is_server_error() => Ok(Confirmation::Rejected(refusal)),
            Err(failure) => Err(failure),
        }
    }
}

async fn next_event(
    messages: &mut broadcast::Receiver<Message>,
    ended: &watch::Receiver<()>,
) -> Option<Event> {
    tokio::select! {
        biased;
        message = messages.recv() => match message {
            Ok(message) => {
                let text = message.value.into_string().unwrap_or_default();
                Some(Event::Message(message.channel.to_string(), text))
            }
            Err(RecvError::Lagged(_)) => Some(Event::Missed),
            Err(RecvError::Closed) => None,
        },
        () = closed(ended) => None,
    }
}

/// Whether this confirms a subscription to `channel`.
fn confirms(parts: &[Reply], channel: &str) -> bool {
    matches!(parts, [_, Reply::Text(named), _] if named == channel.as_bytes())
}

/// The number of the `PING` that this is the reply to. Over RESP2, a connection with subscriptions
/// replies with a list.
fn number_of(pong: &Reply) -> Option<u64> {
    let text = match pong {
        Reply::Text(text) => text,
        Reply::List(parts) => match parts.last() {
            Some(Reply::Text(text)) => text,
            _ => return None,
        },
        _ => return None,
    };
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn unexpected(command: &str) -> Failure {
    let text = format!("unexpected reply to {command}");
    Failure::new(FailureKind::Disconnected, text)
}
