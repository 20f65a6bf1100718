//! The certificate files that a Redis URL names.

use rustls::ClientConfig;

use crate::{Advice, Settings, Trust};

/// The checked contents of the files.
#[derive(Debug, Default)]
pub struct UrlFiles {
    settings: Settings,
    keeps_system_cas: bool,
}

impl UrlFiles {
    /// Checks the contents of the files. The CAs in `settings` replace those of the system, unless
    /// `keeps_system_cas` is set.
    ///
    /// # Errors
    ///
    /// If there is no usable crypto provider, or a certificate or the key is invalid.
    pub fn new(settings: Settings, keeps_system_cas: bool) -> Result<Self, Advice> {
        // Loading the system's CAs is slow, and the check does not need them.
        settings.build(Trust::File)?;
        Ok(Self {
            settings,
            keeps_system_cas,
        })
    }

    /// Builds a rustls configuration.
    ///
    /// If the server's own certificate is in the CA file, its host name is not checked. Many Redis
    /// servers have a certificate without one, because `redis-cli` never checks it.
    ///
    /// # Errors
    ///
    /// If there is no usable crypto provider.
    pub fn client_config(&self) -> Result<ClientConfig, Advice> {
        let trust = if self.keeps_system_cas || self.settings.authorities.is_none() {
            Trust::SystemAndPinned
        } else {
            Trust::Pinned
        };
        self.settings.build(trust)
    }
}
