//! TLS with redis-rs. It reads the CAs of the system itself, and lets rustls choose the crypto
//! provider. Where its settings are not enough, we perform the handshake.

use lock_redis_core::{Address, Endpoint};
use lock_tls::{Advice, Connector, UrlFiles};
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

/// Connects with the certificate files in the URL, because redis-rs can neither pin a certificate
/// nor add a CA to those of the system. Returns `None` if no file applies.
pub(crate) async fn with_url_files(
    server: &Endpoint<Settings>,
) -> RedisResult<Option<Box<dyn Stream>>> {
    if server.library.certificates.is_some() {
        return Ok(None);
    }
    let files = read_files(server)?;
    if files.is_empty() {
        return Ok(None);
    }
    handshake(server, files.client_config().map_err(invalid)?.into()).await
}

/// Like [`with_url_files`], but also connects if the certificate has the name of another host, such
/// as a sentinel. The pub/sub connection of redis-rs would connect to that host.
pub(crate) async fn for_pubsub(
    server: &Endpoint<Settings>,
) -> RedisResult<Option<Box<dyn Stream>>> {
    let name = server.host_name.as_ref();
    if !name.is_some_and(|name| server.certificate_names.contains(name)) {
        return with_url_files(server).await;
    }
    let config = match server.library.certificates.clone() {
        Some(certificates) => lock_tls::Settings {
            authorities: certificates.root_cert,
            identity: certificates
                .client_tls
                .map(|pair| (pair.client_cert, pair.client_key)),
            ..lock_tls::Settings::default()
        }
        .client_config(),
        None => read_files(server)?.client_config(),
    };
    handshake(server, config.map_err(invalid)?.into()).await
}

/// lock-redis-core has just checked the files, and reports the details if one is unusable.
fn read_files(server: &Endpoint<Settings>) -> RedisResult<UrlFiles> {
    let files = server.read_tls_files();
    files.map_err(|_| invalid("a certificate file of the URL has become unusable"))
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
