//! Connecting to one server, or to the primary that sentinels know.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{BoxStream, FuturesUnordered, StreamExt};
use lock_core::BackendError;

use super::sentinel::{Sentinels, Switch};
use crate::connect::addresses::connect_to_any;
use crate::connect::endpoint::Endpoint;
use crate::driver::{ChannelKind, Client, Event};
use crate::errors::failure::Failure;
use crate::errors::{cannot_connect, no_connection_within};

/// One server, or the primary that sentinels know.
pub(crate) enum Server<C: Client> {
    Endpoint(Box<Endpoint<C::Settings>>),
    Sentinels(Arc<Sentinels<C>>),
}

impl<C: Client> Clone for Server<C> {
    fn clone(&self) -> Self {
        match self {
            Self::Endpoint(endpoint) => Self::Endpoint(endpoint.clone()),
            Self::Sentinels(sentinels) => Self::Sentinels(Arc::clone(sentinels)),
        }
    }
}

/// A connection for subscriptions, and what comes over it.
pub(super) type Subscription<C> = (<C as Client>::Subscriber, BoxStream<'static, Event>);

impl<C: Client> Server<C> {
    /// Connects within the connect timeout. After the switch, the connection must be replaced.
    pub(crate) async fn connect(&self) -> Result<(Connected<C>, Option<Switch>), BackendError> {
        let server = self.authenticated().await?;
        let connecting = async {
            match self {
                Self::Endpoint(_) => Ok((connect::<C>(&server).await?, None)),
                Self::Sentinels(sentinels) => {
                    let (connected, switch) = sentinels.connect(&server).await?;
                    Ok((connected, Some(switch)))
                }
            }
        };
        self.within(server.connect_timeout, connecting).await
    }

    /// Opens a connection for subscriptions within the connect timeout. Its events end when the
    /// sentinels name another primary.
    pub(super) async fn subscriber(
        &self,
        channels: ChannelKind,
    ) -> Result<Subscription<C>, BackendError> {
        let server = self.authenticated().await?;
        let connecting = async {
            match self {
                Self::Endpoint(_) => subscriber::<C>(&server, channels).await,
                Self::Sentinels(sentinels) => {
                    // With its address: the next lookup of its name may take too long.
                    let ((_, primary), switch) = sentinels.connect(&server).await?;
                    let (subscriber, events) = subscriber::<C>(&primary, channels).await?;
                    Ok((subscriber, events.take_until(switch.happened()).boxed()))
                }
            }
        };
        self.within(server.connect_timeout, connecting).await
    }

    /// How to connect to the server. Behind Sentinel the address is not the server's.
    pub(super) fn endpoint(&self) -> &Endpoint<C::Settings> {
        match self {
            Self::Endpoint(endpoint) => endpoint,
            Self::Sentinels(sentinels) => sentinels.primary(),
        }
    }

    /// How to connect, with the credentials that the application returns now.
    async fn authenticated(&self) -> Result<Endpoint<C::Settings>, BackendError> {
        let authenticated = self.endpoint().authenticated().await;
        authenticated.map_err(|failure| cannot_connect(&self.to_string(), &failure))
    }

    async fn within<T>(
        &self,
        timeout: Duration,
        connecting: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, BackendError> {
        match tokio::time::timeout(timeout, connecting).await {
            Ok(result) => result.map_err(|failure| cannot_connect(&self.to_string(), &failure)),
            Err(_) => Err(no_connection_within(self, timeout)),
        }
    }
}

/// Host and port.
impl<C: Client> fmt::Display for Server<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Endpoint(endpoint) => write!(f, "{}", endpoint.address),
            Self::Sentinels(sentinels) => write!(f, "{sentinels}"),
        }
    }
}

/// A connection for commands, and the endpoint that was reached.
pub(crate) type Connected<C> = (<C as Client>::Connection, Endpoint<<C as Client>::Settings>);

pub(super) async fn connect<C: Client>(
    endpoint: &Endpoint<C::Settings>,
) -> Result<Connected<C>, Failure> {
    let open = |server: Endpoint<_>| async move { C::connect(&server).await };
    open_any(endpoint, open).await
}

async fn subscriber<C: Client>(
    endpoint: &Endpoint<C::Settings>,
    channels: ChannelKind,
) -> Result<Subscription<C>, Failure> {
    let open = |server: Endpoint<_>| async move { C::subscriber(&server, channels).await };
    let (subscription, _) = open_any(endpoint, open).await?;
    Ok(subscription)
}

/// Opens a connection to an address of the server that answers, with RESP2 if it refuses RESP3, or
/// closes the connection as some proxies do. Also returns the address and the protocol.
async fn open_any<S: Clone, T, F>(
    endpoint: &Endpoint<S>,
    open: impl Fn(Endpoint<S>) -> F,
) -> Result<(T, Endpoint<S>), Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let open = &open;
    let open_one = move |server: Endpoint<S>| async move {
        match open(server.clone()).await {
            // Not after another lookup, which may take longer than the connect timeout.
            Err(failure) if server.may_fall_back && failure.may_speak_resp2() => {
                let server = server.in_resp2();
                let opened = open(server.clone()).await;
                opened.map(|connection| (connection, server))
            }
            opened => opened.map(|connection| (connection, server)),
        }
    };
    // An attempt that takes long may be distant, or may hang. So it goes on, and another one starts
    // beside it, with a new lookup of the name.
    let mut attempts = FuturesUnordered::new();
    let opened = loop {
        attempts.push(connect_to_any(endpoint, open_one));
        if endpoint.connection_wait >= endpoint.connect_timeout {
            break attempts.select_next_some().await;
        }
        let next = attempts.select_next_some();
        if let Ok(opened) = tokio::time::timeout(endpoint.connection_wait, next).await {
            break opened;
        }
    };
    if endpoint.credentials.is_some() {
        opened.map_err(Failure::with_new_credentials)
    } else {
        opened
    }
}
