//! The TLS handshake, for the stores that open their own sockets.

use std::sync::Arc;
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{Advice, Settings};

/// Adds TLS to open connections.
pub struct Connector(TlsConnector);

impl Connector {
    /// Creates a connector that offers `protocols`, such as `h2`, to the server with ALPN.
    ///
    /// # Errors
    ///
    /// The same as those of [`Settings::client_config`].
    pub fn new(settings: &Settings, protocols: &[&str]) -> Result<Self, Advice> {
        let mut config = settings.client_config()?;
        config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().into()).collect();
        Ok(Self(Arc::new(config).into()))
    }

    /// Performs the handshake over `stream`. `host` is the name or address of the server.
    ///
    /// # Errors
    ///
    /// If `host` is not a valid name, the handshake fails, or the certificate is not accepted.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes `stream`.
    pub async fn wrap<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let name = host.to_owned().try_into().map_err(io::Error::other)?;
        self.0.connect(name, stream).await
    }
}

impl From<rustls::ClientConfig> for Connector {
    fn from(config: rustls::ClientConfig) -> Self {
        Self(Arc::new(config).into())
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}
