//! TLS. The files are read for each connection, so that certificates can be rotated.

use std::io;
use std::sync::Arc;

use lock_core::backend::kit::read_credentials_file;
use lock_core::{BackendError, BackendErrorKind};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::url::TlsFiles;

pub(super) struct Tls(TlsConnector);

impl Tls {
    pub(super) fn load(files: &TlsFiles) -> Result<Self, BackendError> {
        let invalid = |why: String| BackendError::new(BackendErrorKind::Invalid, why);
        // Without the path: a key may have been given in its place.
        let read = |name: &str, path: &Option<String>| {
            let read = path.as_ref().map(read_credentials_file).transpose();
            read.map_err(|error| invalid(format!("cannot read the file of `{name}`: {error}")))
        };
        let settings = lock_tls::Settings {
            authorities: read("cacert", &files.cacert)?,
            identity: read("cert", &files.cert)?.zip(read("key", &files.key)?),
            ..lock_tls::Settings::default()
        };
        let config = settings.client_config();
        let mut config = config.map_err(|advice| invalid(advice.into()))?;
        config.alpn_protocols = vec![b"h2".into()];
        Ok(Self(Arc::new(config).into()))
    }

    pub(super) async fn wrap(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        self.0.connect(name, stream).await
    }
}
