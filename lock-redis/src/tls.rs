//! TLS with redis-rs. It reads the CAs of the system itself, and lets rustls choose the crypto
//! provider. Where its settings are not enough, we perform the handshake.

use lock_redis_core::{Address, Endpoint};
use lock_tls::{Advice, Connector};
use redis::{ErrorKind, RedisError, RedisResult};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::client::{Settings, socket};

/// A connection after its handshake.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Prevents rustls from panicking because it has no default provider.
pub(crate) fn ensure_provider() -> RedisResult<()> {
    lock_tls::ensure_default_provider().map_err(invalid)
}

/// Connects with the certificate files in the URL, because redis-rs cannot add a CA to those of the
/// system. Returns `None` if no file applies.
pub(crate) async fn with_url_files(
    server: &Endpoint<Settings>,
) -> RedisResult<Option<Box<dyn Stream>>> {
    if server.library.certificates.is_some() {
        return Ok(None);
    }
    let files = server.read_tls_files();
    if files.is_empty() {
        return Ok(None);
    }
    handshake(server, files.client_config().map_err(invalid)?.into()).await
}

async fn handshake(
    server: &Endpoint<Settings>,
    connector: Connector,
) -> RedisResult<Option<Box<dyn Stream>>> {
    let Address::Tcp(host, port) = &server.address else {
        return Ok(None);
    };
    let name = server.host_name.as_ref().unwrap_or(host);
    let stream = connector.wrap(name, socket(host, *port).await?).await?;
    Ok(Some(Box::new(stream)))
}

fn invalid(advice: Advice) -> RedisError {
    (ErrorKind::InvalidClientConfig, advice).into()
}
