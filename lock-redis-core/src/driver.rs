//! What a Redis client library must provide: connections to single servers, for commands and for
//! subscriptions.
//!
//! Reconnecting, clusters, Sentinel and waiting for free locks are built on these traits. They are
//! used only as trait objects, so this crate is compiled once for all libraries. That costs one
//! allocation for each request.

use std::panic::RefUnwindSafe;

use async_trait::async_trait;
use futures_util::stream::BoxStream;

use crate::connect::endpoint::Endpoint;
use crate::errors::failure::Failure;
use crate::reply::{Replies, Reply};

/// An adapter for a Redis client library, such as redis-rs or fred, with the settings that an
/// [`Endpoint`] does not cover. It only opens connections to individual servers, because this crate
/// handles Sentinel and cluster itself.
#[async_trait]
pub trait Client: Send + Sync + RefUnwindSafe + 'static {
    /// The feature of `fencelock` that enables this library, for error messages.
    fn feature(&self) -> &'static str;

    /// Whether the library was built with TLS.
    fn has_tls(&self) -> bool;

    /// Whether the application provided certificates.
    fn has_certificates(&self) -> bool {
        false
    }

    /// Whether the library can connect to the address of `server` but verify its certificate
    /// against a different [`host_name`](Endpoint::host_name). False if the application has already
    /// chosen the name to verify.
    fn can_verify_other_name(&self, _server: &Endpoint) -> bool {
        self.has_tls()
    }

    /// Where the credentials for sentinels belong, if not in a URL.
    fn sentinel_credentials_advice(&self) -> Option<&'static str> {
        None
    }

    /// Opens a connection for commands. It never reconnects, and never sends a command twice.
    async fn connect(&self, server: &Endpoint) -> Result<Box<dyn Connection>, Failure>;

    /// Opens a connection for subscriptions.
    async fn subscriber(
        &self,
        server: &Endpoint,
        channels: ChannelKind,
    ) -> Result<Subscription, Failure>;
}

/// An open connection to one server. Dropping it closes it.
///
/// Once the library has noticed that a connection is closed, requests on it fail with
/// [`FailureKind::NotSent`](crate::FailureKind::NotSent).
#[async_trait]
pub trait Connection: Send + Sync + 'static {
    /// Whether the library has noticed that the connection is closed. This does no I/O.
    fn is_closed(&self) -> bool;

    /// Sends one command: its name and its arguments.
    async fn send(&self, command: &[&str]) -> Result<Reply, Failure>;

    /// Sends the commands as a pipeline, with no other command in between.
    ///
    /// # Errors
    ///
    /// If there is no result for any of the commands.
    async fn send_all(&self, commands: &[Vec<&str>]) -> Result<Replies, Failure>;
}

/// A connection for subscriptions, and a stream of the server's messages. The stream ends when the
/// connection closes.
pub type Subscription = (Box<dyn Subscriber>, BoxStream<'static, Event>);

/// An open connection for subscriptions. Dropping it closes it.
///
/// After an error from these methods, the connection is unusable. Calls never overlap: each starts
/// after the previous one has returned.
#[async_trait]
pub trait Subscriber: Send + Sync + 'static {
    /// Subscribes to channels, and returns the server's response for each.
    async fn subscribe(&self, channels: &[String]) -> Result<Vec<Confirmation>, Failure>;

    /// Unsubscribes from channels, and returns the server's response for each.
    async fn unsubscribe(&self, channels: &[String]) -> Result<Vec<Confirmation>, Failure>;

    /// Sends `PING`, and returns the server's response.
    async fn ping(&self) -> Result<Confirmation, Failure>;
}

/// The server's response to a command on a connection for subscriptions.
#[derive(Debug, Clone)]
pub enum Confirmation {
    /// The server has run the command.
    Confirmed,
    /// The server has returned this error. The connection still works.
    Rejected(Failure),
}

impl Confirmation {
    /// Returns a rejection as an error.
    pub(crate) fn into_result(self) -> Result<(), Failure> {
        match self {
            Self::Confirmed => Ok(()),
            Self::Rejected(failure) => Err(failure),
        }
    }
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
