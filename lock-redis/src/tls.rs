//! TLS for the connections of redis-rs.
//!
//! This crate performs the handshake, and passes the stream to redis-rs. It enables no TLS feature
//! of redis-rs, because Cargo would apply that feature to the application's own clients too.

use std::fmt;

use lock_redis_core::{Address, Endpoint, Failure, FailureKind};
use lock_tls::Connector;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::client::{RedisRs, socket};
use crate::connection::failure;

/// The certificates for [`with_certificates`](crate::RedisBackendBuilder::with_certificates).
#[derive(Debug, Clone)]
pub struct TlsCertificates {
    /// The client certificate, if the server requires one.
    pub client_tls: Option<ClientTlsConfig>,
    /// The CA certificates as PEM, which replace the system's CAs.
    pub root_cert: Option<Vec<u8>>,
}

/// The client certificate in [`TlsCertificates`]. `Debug` omits its contents.
#[derive(Clone)]
pub struct ClientTlsConfig {
    /// The certificate chain as PEM.
    pub client_cert: Vec<u8>,
    /// The private key as PEM or DER.
    pub client_key: Vec<u8>,
}

impl fmt::Debug for ClientTlsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTlsConfig").finish_non_exhaustive()
    }
}

impl RedisRs {
    pub(crate) const fn with_certificates(certificates: TlsCertificates) -> Self {
        Self {
            certificates: Some(certificates),
            template: None,
        }
    }
}

/// Opens an encrypted connection. Returns `None` without TLS, and for the application's client,
/// whose TLS settings only redis-rs can read.
pub(crate) async fn connect(
    library: &RedisRs,
    server: &Endpoint,
) -> Result<Option<impl AsyncRead + AsyncWrite + Unpin + Send + use<>>, Failure> {
    let (true, Address::Tcp(host, port), None) = (server.tls, &server.address, &library.template)
    else {
        return Ok(None);
    };
    let connector = connector(library, server)?;
    let name = server.host_name.as_ref().unwrap_or(host);
    let socket = socket(host, *port).await?;
    let stream = connector.wrap(name, socket).await;
    let stream = stream.map_err(|error| failure(&error.into()))?;
    // The buffers of rustls would make each future that holds the stream large.
    Ok(Some(Box::new(stream)))
}

/// Uses the builder's certificates, or else those of the URL or the system.
fn connector(library: &RedisRs, server: &Endpoint) -> Result<Connector, Failure> {
    let config = match library.certificates.clone() {
        Some(certificates) => lock_tls::Settings {
            authorities: certificates.root_cert,
            identity: certificates
                .client_tls
                .map(|pair| (pair.client_cert, pair.client_key)),
            ..lock_tls::Settings::default()
        }
        .client_config(),
        None => server.read_tls_files()?.client_config(),
    };
    let config = config.map_err(|advice| Failure::new(FailureKind::Config, advice))?;
    Ok(config.into())
}
