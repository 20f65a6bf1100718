//! TLS with rustls.

use std::io;
use std::sync::Arc;

use lock_core::backend::kit::read_credentials_file;
use lock_tls::{Settings, Verification};
use tokio_rustls::TlsConnector;

use crate::url::{Mode, Security};
use crate::wire::Stream;

pub(crate) struct Tls(TlsConnector);

impl Tls {
    pub(crate) fn load(security: &Security) -> Result<Self, String> {
        let read = |name, path: &Option<String>| {
            let content = path.as_ref().map(read_credentials_file).transpose();
            content.map_err(|error| format!("cannot read the file of {name}: {error}"))
        };
        let settings = Settings {
            verification: match (security.mode, &security.ca) {
                (Mode::Preferred, None) => Verification::None,
                (Mode::VerifyIdentity, _) | (_, None) => Verification::Full,
                (_, Some(_)) => Verification::Authority,
            },
            authorities: read("ssl-ca", &security.ca)?,
            identity: read("ssl-cert", &security.cert)?.zip(read("ssl-key", &security.key)?),
        };
        Ok(Self(Arc::new(settings.client_config()?).into()))
    }

    pub(crate) async fn wrap(
        &self,
        host: &str,
        stream: Box<dyn Stream>,
    ) -> io::Result<Box<dyn Stream>> {
        let name = host.to_owned().try_into().map_err(io::Error::other)?;
        Ok(Box::new(self.0.connect(name, stream).await?))
    }
}
