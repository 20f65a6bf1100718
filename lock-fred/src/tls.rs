//! TLS with fred.

use fred::types::config::{Config, TlsConnector, TlsHostMapping};
use lock_redis_core::{Endpoint, Failure, FailureKind};

use crate::client::Fred;

impl Fred {
    pub(crate) const fn with_certificates(certificates: TlsConnector) -> Self {
        Self {
            certificates: Some(certificates),
            template: None,
        }
    }
}

/// The application's certificates, or else those of the URL or the system.
pub(crate) fn connector(library: &Fred, server: &Endpoint) -> Result<TlsConnector, Failure> {
    if let Some(certificates) = &library.certificates {
        return Ok(certificates.clone());
    }
    let config = server.read_tls_files()?.client_config();
    let config = config.map_err(|advice| Failure::new(FailureKind::Config, advice))?;
    Ok(config.into())
}

/// The name that a server's certificate must have, if it differs from the host. This is the name in
/// the settings of the application's client, or the one to which those settings map the address.
pub(crate) fn server_name(config: &Config, host: &str, port: u16) -> Option<String> {
    let tls = config.tls.as_ref()?;
    let known = config.server.hosts();
    let mut same = known
        .iter()
        .filter(|server| *server.host == *host && server.port == port);
    if let Some(name) = same.find_map(|server| server.tls_server_name.as_ref()) {
        return Some(name.to_string());
    }
    let address = host.parse().ok()?;
    // It is not known which node reported this one. All nodes belong to one cluster.
    let first = known.first()?.host.to_string();
    match &tls.hostnames {
        TlsHostMapping::None => None,
        TlsHostMapping::DefaultHost => Some(first),
        TlsHostMapping::Custom(names) => names.map(&address, &first),
    }
}
