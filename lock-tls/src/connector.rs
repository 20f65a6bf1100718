//! The TLS handshake, for the stores that open their own sockets.

use std::sync::Arc;
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{Advice, Settings};

/// Encrypts open connections.
pub struct Connector(TlsConnector);

impl Connector {
    /// A connector that offers `protocols` to the server with ALPN, such as `h2`.
    ///
    /// # Errors
    ///
    /// Those of [`Settings::client_config`].
    pub fn new(settings: &Settings, protocols: &[&str]) -> Result<Self, Advice> {
        let mut config = settings.client_config()?;
        config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().into()).collect();
        Ok(Self(Arc::new(config).into()))
    }

    /// Runs the handshake over `stream`, which leads to the server with the name or address `host`.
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

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}
