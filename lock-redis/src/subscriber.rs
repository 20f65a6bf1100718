//! Subscriptions with redis-rs.

use std::collections::VecDeque;
use std::iter::once;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use lock_core::backend::kit::boxed;
use lock_redis_core::{
    ChannelKind, Confirmation, Endpoint, Event, Failure, FailureKind, Subscriber, Subscription,
    async_trait,
};
use redis::aio::{MultiplexedConnection, PubSubSink};
use redis::{AsyncConnectionConfig, PushInfo, PushKind, RedisResult, Value};
use tokio::sync::{broadcast, watch};

use crate::client::{RedisRs, connect_for_pubsub, connect_for_pushes};
use crate::connection::failure;
use crate::io_task::RunningIo;

/// How many unread events are buffered.
const MAX_EVENTS: usize = 1024;

/// A connection for subscriptions.
pub(crate) struct RedisSubscriber {
    connection: Pushing,
    response_timeout: Duration,
    /// `None` if redis-rs runs its own task.
    _io: Option<RunningIo>,
}

enum Pushing {
    /// Over RESP2.
    PubSub(PubSubSink),
    /// Over RESP3, where subscriptions are commands like any other.
    Multiplexed(MultiplexedConnection, ChannelKind, Unsubscribing),
}

/// The channels of each `SUNSUBSCRIBE` that the server has yet to confirm, oldest first.
type Unsubscribing = watch::Sender<VecDeque<String>>;

impl RedisSubscriber {
    pub(crate) async fn over_resp2(
        library: &RedisRs,
        server: &Endpoint,
    ) -> Result<Subscription, Failure> {
        let connection = connect_for_pubsub(library, server)
            .await
            .map_err(|failure| {
                // redis-rs also returns this error if the server is full. The password is known to
                // be correct.
                if failure.kind() == FailureKind::Auth {
                    Failure::new(FailureKind::NotSent, "the server rejected the connection")
                } else {
                    failure
                }
            });
        let (sink, messages) = connection?.split();
        let subscriber = Self {
            connection: Pushing::PubSub(sink),
            response_timeout: server.response_timeout,
            _io: None,
        };
        // Check that there is a server behind the address. The user may lack the permission for
        // this.
        match subscriber.ping().await {
            Err(failure) if !failure.is_server_error() => return Err(failure),
            _ => {}
        }
        let event = |message: redis::Msg| {
            let text = String::from_utf8_lossy(message.get_payload_bytes());
            Event::Message(message.get_channel_name().to_owned(), text.into_owned())
        };
        Ok((Box::new(subscriber), messages.map(event).boxed()))
    }

    pub(crate) async fn over_resp3(
        library: &RedisRs,
        server: &Endpoint,
        config: AsyncConnectionConfig,
        channels: ChannelKind,
    ) -> Result<Subscription, Failure> {
        // `None` means that the connection is unusable.
        let (sender, events) = broadcast::channel::<Option<Event>>(MAX_EVENTS);
        let unsubscribing = Unsubscribing::default();
        let ours = unsubscribing.clone();
        let config = config.set_push_sender(move |push: PushInfo| {
            let text = |index: usize| match push.data.get(index) {
                Some(Value::BulkString(text)) => String::from_utf8_lossy(text).into_owned(),
                _ => String::new(),
            };
            let channel = text(0);
            let confirm = |channels: &mut VecDeque<String>| {
                channels.front() == Some(&channel) && channels.pop_front().is_some()
            };
            let event = match push.kind {
                PushKind::Message | PushKind::SMessage => Some(Event::Message(channel, text(1))),
                // If we did not request this, the slot has moved. redis-rs 1.8.1 treats this push
                // as the reply to its oldest request, so all later replies would be matched with
                // the wrong requests.
                PushKind::SUnsubscribe if !ours.send_if_modified(confirm) => None,
                PushKind::Disconnection => None,
                _ => return Ok(()),
            };
            sender.send(event).map(drop)
        });
        let (connection, _io) = connect_for_pushes(library, server, config).await?;
        let subscriber = Self {
            connection: Pushing::Multiplexed(connection, channels, unsubscribing),
            response_timeout: server.response_timeout,
            _io,
        };
        let events = stream::unfold(events, |mut events| async move {
            // An event that was overwritten may have been the end of a subscription.
            let event = events.recv().await.ok().flatten()?;
            Some((event, events))
        });
        Ok((Box::new(subscriber), events.boxed()))
    }

    /// Waits for the server's response, which may be a rejection.
    async fn answer<T>(
        &self,
        request: impl Future<Output = RedisResult<T>> + Send,
    ) -> Result<Confirmation, Failure> {
        match tokio::time::timeout(self.response_timeout, boxed(request)).await {
            Ok(Ok(_)) => Ok(Confirmation::Confirmed),
            Ok(Err(error)) => match failure(&error) {
                refusal if refusal.is_server_error() => Ok(Confirmation::Rejected(refusal)),
                failure => Err(failure),
            },
            Err(_) => Err(Failure::new(FailureKind::Timeout, "no response")),
        }
    }

    /// Sends a command for one channel.
    async fn send(
        &self,
        connection: &MultiplexedConnection,
        command: &str,
        channel: &str,
    ) -> Result<Confirmation, Failure> {
        let mut cmd = redis::cmd(command);
        cmd.arg(channel);
        let sent = async { cmd.query_async::<Value>(&mut connection.clone()).await };
        self.answer(sent).await
    }
}

#[async_trait]
impl Subscriber for RedisSubscriber {
    async fn subscribe(&self, channels: &[String]) -> Result<Vec<Confirmation>, Failure> {
        match &self.connection {
            Pushing::PubSub(sink) => {
                let together = self.answer(sink.clone().subscribe(channels)).await?;
                if matches!(together, Confirmation::Confirmed) {
                    return Ok(vec![Confirmation::Confirmed; channels.len()]);
                }
                // A rejection is for one channel, but the server does not say which.
                let mut results = Vec::with_capacity(channels.len());
                for channel in channels {
                    results.push(self.answer(sink.clone().subscribe(channel)).await?);
                }
                Ok(results)
            }
            // One command for each channel: redis-rs expects one reply to a command, and the server
            // sends one for each channel.
            Pushing::Multiplexed(connection, kind, _) => {
                let command = match kind {
                    ChannelKind::Plain => "SUBSCRIBE",
                    ChannelKind::Sharded => "SSUBSCRIBE",
                };
                let sent = channels
                    .iter()
                    .map(|channel| self.send(connection, command, channel));
                join_all(sent.map(boxed)).await.into_iter().collect()
            }
        }
    }

    async fn unsubscribe(&self, channels: &[String]) -> Result<Vec<Confirmation>, Failure> {
        match &self.connection {
            Pushing::PubSub(sink) => {
                let confirmation = self.answer(sink.clone().unsubscribe(channels)).await?;
                Ok(vec![confirmation; channels.len()])
            }
            Pushing::Multiplexed(connection, ChannelKind::Plain, _) => {
                let sent = channels
                    .iter()
                    .map(|channel| self.send(connection, "UNSUBSCRIBE", channel));
                join_all(sent.map(boxed)).await.into_iter().collect()
            }
            Pushing::Multiplexed(connection, ChannelKind::Sharded, unsubscribing) => {
                let confirmed = unsubscribe_sharded(connection.clone(), unsubscribing, channels);
                match self.answer(confirmed).await? {
                    Confirmation::Rejected(failure) => Err(failure),
                    confirmed => Ok(vec![confirmed; channels.len()]),
                }
            }
        }
    }

    async fn ping(&self) -> Result<Confirmation, Failure> {
        match &self.connection {
            Pushing::PubSub(sink) => {
                let mut sink = sink.clone();
                let pong = async { sink.ping::<Value>().await?.extract_error() };
                self.answer(pong).await
            }
            Pushing::Multiplexed(connection, ..) => {
                let ping = redis::cmd("PING");
                let pong = async { ping.query_async::<Value>(&mut connection.clone()).await };
                self.answer(pong).await
            }
        }
    }
}

/// Returns when the server has confirmed that all these subscriptions have ended. After an error,
/// more replies may follow, and the connection is unusable.
///
/// Some versions of redis-rs treat the confirmation of `SUNSUBSCRIBE` as the reply to their oldest
/// request, and others never do. All of them pass it to the push sender, and drop the replies that
/// they do not expect.
///
/// So redis-rs is told to expect one reply: the response to a first `SUNSUBSCRIBE`, which may be a
/// rejection, or else the response to a `PING`. The last confirmation shows that no further reply
/// is pending.
async fn unsubscribe_sharded(
    mut connection: MultiplexedConnection,
    unsubscribing: &Unsubscribing,
    channels: &[String],
) -> RedisResult<()> {
    let Some(first) = channels.first() else {
        return Ok(());
    };
    let mut commands = redis::pipe();
    commands.cmd("SUNSUBSCRIBE").arg(first).cmd("PING");
    for channel in channels {
        commands.cmd("SUNSUBSCRIBE").arg(channel);
    }
    unsubscribing.send_replace(once(first).chain(channels).cloned().collect());
    let reply = connection.send_packed_commands(&commands, 0, 1).await?;
    Value::Array(reply).extract_error()?;
    // This cannot fail while the sender is borrowed.
    drop(unsubscribing.subscribe().wait_for(VecDeque::is_empty).await);
    Ok(())
}
