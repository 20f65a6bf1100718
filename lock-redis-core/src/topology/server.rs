//! Connecting to a single server, or to a primary behind Sentinel.

use std::fmt;
use std::sync::Arc;

use futures_util::{StreamExt, TryFutureExt as _};
use lock_core::backend::BackendError;
use lock_core::backend::kit::boxed;

use super::sentinel::{Sentinels, Switch};
use crate::connect::dial::{Connected, connect, subscriber};
use crate::connect::endpoint::Endpoint;
use crate::driver::{ChannelKind, Subscription};
use crate::errors::failure::Failure;
use crate::errors::{cannot_connect, no_connection_within};

/// A single server, or a primary behind Sentinel.
#[derive(Clone)]
pub(crate) enum Server {
    Endpoint(Box<Endpoint>),
    Sentinels(Arc<Sentinels>),
}

impl Server {
    /// Connects within the connect timeout. The connection must be replaced once the returned
    /// `Switch` has happened.
    pub(crate) async fn connect(&self) -> Result<(Connected, Option<Switch>), BackendError> {
        let server = self.authenticated().await?;
        let connecting = async {
            match self {
                Self::Endpoint(_) => Ok((connect(&server).await?, None)),
                Self::Sentinels(sentinels) => {
                    let (connected, switch) = sentinels.connect(&server).await?;
                    Ok((connected, Some(switch)))
                }
            }
        };
        self.in_time(boxed(connecting)).await
    }

    /// Opens a connection for subscriptions within the connect timeout. Its event stream ends when
    /// the sentinels report another primary.
    pub(super) async fn subscriber(
        &self,
        channels: ChannelKind,
    ) -> Result<Subscription, BackendError> {
        let server = self.authenticated().await?;
        let connecting = async {
            match self {
                Self::Endpoint(_) => subscriber(&server, channels).await,
                Self::Sentinels(sentinels) => {
                    // Reuse the resolved address, because another DNS lookup may take too long.
                    let ((_, primary), switch) = sentinels.connect(&server).await?;
                    let (subscriber, events) = subscriber(&primary, channels).await?;
                    Ok((subscriber, events.take_until(switch.happened()).boxed()))
                }
            }
        };
        self.in_time(boxed(connecting)).await
    }

    /// How to connect to the server. Behind Sentinel the address is not the server's.
    pub(crate) fn endpoint(&self) -> &Endpoint {
        match self {
            Self::Endpoint(endpoint) => endpoint,
            Self::Sentinels(sentinels) => sentinels.primary(),
        }
    }

    /// How to connect, with the credentials that the application returns now.
    async fn authenticated(&self) -> Result<Endpoint, BackendError> {
        let authenticated = self.endpoint().authenticated().await;
        authenticated.map_err(|failure| cannot_connect(&self.to_string(), &failure))
    }

    async fn in_time<T>(
        &self,
        connecting: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, BackendError> {
        let endpoint = self.endpoint();
        let connecting = connecting.map_err(|failure| cannot_connect(&self.to_string(), &failure));
        let timed_out =
            |limit| no_connection_within(self, limit).with_advice(endpoint.scheme_advice());
        let login = endpoint.login_timeout.run(connecting, timed_out);
        endpoint.login_pauses.run(self, login).await
    }
}

/// Host and port.
impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Endpoint(endpoint) => write!(f, "{}", endpoint.address),
            Self::Sentinels(sentinels) => write!(f, "{sentinels}"),
        }
    }
}
