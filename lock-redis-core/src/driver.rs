//! What a Redis client library must provide: connections to single servers, for commands and for
//! subscriptions.
//!
//! Reconnecting, clusters, Sentinel and waiting for free locks are built on these traits, once for
//! all libraries. All methods return `impl Future + Send` because the backends' futures must be
//! `Send`.

use futures_util::stream::BoxStream;

use crate::connect::endpoint::Endpoint;
use crate::errors::failure::Failure;
use crate::reply::Reply;

/// An adapter for a Redis client library, such as redis-rs or fred. It only opens connections to
/// individual servers, because this crate handles Sentinel and cluster itself.
pub trait Client: Send + Sync + 'static {
    /// Library-specific connection settings that an [`Endpoint`] does not cover, such as
    /// certificates.
    type Settings: Clone + Default + Send + Sync + 'static;
    /// A connection for commands.
    type Connection: Connection;
    /// A connection for subscriptions.
    type Subscriber: Subscriber;

    /// The feature of `fencelock` that enables this library, for error messages.
    const FEATURE: &'static str;

    /// Whether the library was built with TLS.
    const HAS_TLS: bool;

    /// Whether the application provided certificates.
    fn has_certificates(settings: &Self::Settings) -> bool;

    /// Whether the library can connect to the address of `server` but verify its certificate
    /// against a different [`host_name`](Endpoint::host_name). False if the application has already
    /// chosen the name to verify.
    fn can_verify_other_name(_server: &Endpoint<Self::Settings>) -> bool {
        Self::HAS_TLS
    }

    /// Opens a connection for commands. It never reconnects, and never sends a command twice.
    fn connect(
        server: &Endpoint<Self::Settings>,
    ) -> impl Future<Output = Result<Self::Connection, Failure>> + Send;

    /// Opens a connection for subscriptions, and returns it with a stream of the server's messages.
    /// The stream ends when the connection closes.
    fn subscriber(
        server: &Endpoint<Self::Settings>,
        channels: ChannelKind,
    ) -> impl Future<Output = Result<(Self::Subscriber, BoxStream<'static, Event>), Failure>> + Send;
}

/// An open connection to one server. Dropping it closes it.
///
/// Once the library has noticed that a connection is closed, requests on it fail with
/// [`FailureKind::NotSent`](crate::FailureKind::NotSent).
pub trait Connection: Send + Sync + 'static {
    /// Whether the library has noticed that the connection is closed. This does no I/O.
    fn is_closed(&self) -> bool;

    /// Sends one command: its name and its arguments.
    fn send(&self, command: &[&str]) -> impl Future<Output = Result<Reply, Failure>> + Send;

    /// Sends the commands as a pipeline, with no other command in between, and returns a result for
    /// each.
    ///
    /// # Errors
    ///
    /// If there is no result for any of the commands.
    fn send_all(
        &self,
        commands: &[Vec<&str>],
    ) -> impl Future<Output = Result<Vec<Result<Reply, Failure>>, Failure>> + Send;
}

/// An open connection for subscriptions. Dropping it closes it.
///
/// In a nested `Result` from these methods, an outer error means that the connection is unusable,
/// and an inner error means that the server rejected the command. Calls never overlap: each starts
/// after the previous one has returned.
pub trait Subscriber: Send + Sync + 'static {
    /// Subscribes to channels, and returns when the server has confirmed or rejected each
    /// subscription.
    fn subscribe(
        &self,
        channels: &[String],
    ) -> impl Future<Output = Result<Vec<Result<(), Failure>>, Failure>> + Send;

    /// Unsubscribes from channels, and returns when the server has confirmed or rejected each
    /// request.
    fn unsubscribe(
        &self,
        channels: &[String],
    ) -> impl Future<Output = Result<Vec<Result<(), Failure>>, Failure>> + Send;

    /// Sends `PING`, and returns when the server has responded.
    fn ping(&self) -> impl Future<Output = Result<Result<(), Failure>, Failure>> + Send;
}

/// The kind of a Pub/Sub channel, which determines the command that subscribes to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChannelKind {
    /// `SUBSCRIBE`: messages reach every server.
    Plain,
    /// `SSUBSCRIBE`: messages reach only the servers of the channel's slot.
    Sharded,
}

/// An event on a connection for subscriptions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A channel, and the text of a message on it.
    Message(String, String),
    /// Messages were dropped because too many arrived at the same time.
    Missed,
}
