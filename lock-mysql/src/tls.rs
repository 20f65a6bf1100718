//! TLS with rustls.

use lock_core::backend::kit::read_credentials_file;
pub(crate) use lock_tls::Connector as Tls;
use lock_tls::{Settings, Verification};

use crate::url::{Mode, Security};

pub(crate) fn load(security: &Security) -> Result<Tls, String> {
    let read = |name, path: &Option<String>| {
        let content = path.as_ref().map(read_credentials_file).transpose();
        content
            .map_err(|error| format!("cannot read the file in the URL parameter {name}: {error}"))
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
    Ok(Tls::new(&settings, &[])?)
}
