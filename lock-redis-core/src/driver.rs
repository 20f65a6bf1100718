//! What a Redis client library must provide: connections to single servers, for commands and for
//! subscriptions.
//!
//! Reconnecting, clusters, Sentinel and waiting for free locks are built on these traits, once for
//! all libraries. All methods return `impl Future + Send` because the backends' futures must be
//! `Send`.

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use crate::connect::endpoint::{Address, Endpoint};
use crate::errors::failure::Failure;
use crate::reply::Reply;

/// A Redis client library, reduced to connections to single servers.
pub trait Client: Send + Sync + 'static {
    /// What the library needs to connect besides what an [`Endpoint`] says, such as certificates.
    type Settings: Clone + Default + Send + Sync + 'static;
    /// A connection for commands.
    type Connection: Connection;
    /// A connection for subscriptions.
    type Subscriber: Subscriber;

    /// The feature of `fencelock` that enables this library, for error messages.
    const FEATURE: &'static str;

    /// Whether the library was built with TLS.
    const HAS_TLS: bool;

    /// Whether the application gave certificates.
    fn has_certificates(settings: &Self::Settings) -> bool;

    /// Whether the library would connect to the address of `server`, and verify its certificate for
    /// another [`host_name`](Endpoint::host_name). False if the application has chosen that name.
    fn can_verify_other_name(_server: &Endpoint<Self::Settings>) -> bool {
        Self::HAS_TLS
    }

    /// Opens a connection for commands. It never reconnects, and never sends a command twice.
    fn connect(
        server: &Endpoint<Self::Settings>,
    ) -> impl Future<Output = Result<Self::Connection, Failure>> + Send;

    /// Opens a connection for subscriptions, and returns what the server sends over it. The stream
    /// ends with the connection.
    fn subscriber(
        server: &Endpoint<Self::Settings>,
        channels: ChannelKind,
    ) -> impl Future<Output = Result<(Self::Subscriber, BoxStream<'static, Event>), Failure>> + Send;
}

/// An open connection to one server. Dropping it closes it.
///
/// Once the library has noticed that a connection has ended, requests over it fail with
/// [`FailureKind::NotSent`](crate::FailureKind::NotSent).
pub trait Connection: Send + Sync + 'static {
    /// Sends one command: its name and its arguments.
    fn send(&self, command: &[&str]) -> impl Future<Output = Result<Reply, Failure>> + Send;

    /// Sends commands directly one after the other, with no other command in between, and returns a
    /// result for each.
    ///
    /// # Errors
    ///
    /// If nothing is known about any of them.
    fn send_all(
        &self,
        commands: &[Vec<&str>],
    ) -> impl Future<Output = Result<Vec<Result<Reply, Failure>>, Failure>> + Send;
}

/// A connection that the application opened and maintains.
pub trait ExternalConnection: Send + Sync + 'static {
    /// Sends one command: its name and its arguments.
    fn send<'a>(&'a self, command: &'a [&'a str]) -> BoxFuture<'a, Result<Reply, Failure>>;
}

/// A client that the application has passed in, and that reconnects by itself.
pub trait ApplicationClient: ExternalConnection {
    /// Whether the client would send a command now, and not queue it.
    fn is_connected(&self) -> bool;

    /// The primary that the client has connected to, as its sentinel named it. `None` without
    /// Sentinel.
    fn primary(&self) -> Option<Address>;
}

/// An open connection for subscriptions. Dropping it closes it.
///
/// Outer errors mean that the connection is of no use any more. Inner errors are the server's
/// refusals. A call begins only after the previous one has returned.
pub trait Subscriber: Send + Sync + 'static {
    /// Returns when the server has confirmed or refused each subscription.
    fn subscribe(
        &self,
        channels: &[String],
    ) -> impl Future<Output = Result<Vec<Result<(), Failure>>, Failure>> + Send;

    /// Returns when the server has confirmed or refused the end of each subscription.
    fn unsubscribe(
        &self,
        channels: &[String],
    ) -> impl Future<Output = Result<Vec<Result<(), Failure>>, Failure>> + Send;

    /// Returns when the server has answered.
    fn ping(&self) -> impl Future<Output = Result<Result<(), Failure>, Failure>> + Send;
}

/// Which command subscribes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChannelKind {
    /// `SUBSCRIBE`: messages reach every server.
    Plain,
    /// `SSUBSCRIBE`: messages stay with the servers of the channel's slot.
    Sharded,
}

/// What a server sends over a connection for subscriptions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A channel, and the text of a message on it.
    Message(String, String),
    /// Messages were lost because too many came at once.
    Missed,
}
