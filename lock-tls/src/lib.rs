//! The TLS settings that the stores of fencelock share. This API can change in any version.
//!
//! By default, a connection verifies the server's certificate against the system's CAs. It uses the
//! first available of these crypto providers:
//!
//! 1. the one that the program has installed as the default of rustls,
//! 2. aws-lc-rs, if any crate of the program enables it, because it has post-quantum key exchange,
//! 3. ring, if any crate enables it, as the feature `ring` does.
//!
//! Installing a provider affects the connections of other libraries, so this crate installs one
//! only where rustls would otherwise panic: see [`ensure_default_provider`].

mod advice;
mod connector;
mod files;
mod verifier;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

pub use crate::advice::Remedies;
pub use crate::connector::Connector;
pub use crate::files::UrlFiles;
use crate::verifier::Verifier;

/// An error message that says why TLS cannot be used, and what the user can do.
pub type Advice = &'static str;

const NO_PROVIDER: Advice = "TLS needs a crypto provider: enable the feature `tls` of fencelock, \
    or `tls-ring` of the store's crate, or install one with `CryptoProvider::install_default`";

/// Returns the default rustls configuration. This loads the system's CAs, and skips those that
/// cannot be read.
///
/// # Errors
///
/// If there is no usable crypto provider.
pub fn client_config() -> Result<ClientConfig, Advice> {
    Settings::default().client_config()
}

/// How the server's certificate is verified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verification {
    /// Verify the CA and the host name.
    #[default]
    Full,
    /// Verify only the CA.
    Authority,
    /// Verify only that the server has the certificate's private key. Channel binding relies on
    /// this.
    Key,
    /// Verify nothing. Use this only for a connection that would otherwise be unencrypted.
    None,
}

impl Verification {
    const fn needs_authorities(self) -> bool {
        matches!(self, Self::Full | Self::Authority)
    }
}

/// The certificates that a configuration trusts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trust {
    /// The system's CAs.
    System,
    /// The certificates in the user's file.
    File,
    /// Like `File`, but a server that presents one of these certificates needs no host name in it.
    Pinned,
    /// Like `Pinned`, and the system's CAs.
    SystemAndPinned,
}

/// The TLS settings of a connection, including the user's own certificates.
#[derive(Default)]
pub struct Settings {
    /// How the server's certificate is verified.
    pub verification: Verification,
    /// The CA certificates as PEM, which replace the system's CAs.
    pub authorities: Option<Vec<u8>>,
    /// The client's certificate as PEM, and its key as PEM or DER.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl Settings {
    /// Builds a rustls configuration from these settings.
    ///
    /// # Errors
    ///
    /// If there is no usable crypto provider, or a certificate or the key cannot be read.
    pub fn client_config(&self) -> Result<ClientConfig, Advice> {
        self.build(match self.authorities {
            Some(_) => Trust::File,
            None => Trust::System,
        })
    }

    fn build(&self, trust: Trust) -> Result<ClientConfig, Advice> {
        let provider = CryptoProvider::get_default().cloned();
        let provider = provider.or_else(|| built_in().next().map(Arc::new));
        let provider = provider.ok_or(NO_PROVIDER)?;
        let mut authorities = RootCertStore::empty();
        let named = self.authorities.as_deref().map(certificates);
        let named = named.map(|it| it.ok_or("the CA file contains no PEM certificate"));
        let named = named.transpose()?.unwrap_or_default();
        authorities.add_parsable_certificates(named.iter().cloned());
        let trusts_system = matches!(trust, Trust::System | Trust::SystemAndPinned);
        if trusts_system && self.verification.needs_authorities() {
            authorities.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|_| "the crypto provider supports no usable TLS version")?;
        let builder = if named.is_empty() && self.verification == Verification::Full {
            builder.with_root_certificates(authorities)
        } else {
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(Verifier {
                    verification: self.verification,
                    authorities,
                    named,
                    pins_named: matches!(trust, Trust::Pinned | Trust::SystemAndPinned),
                    provider,
                }))
        };
        let Some((certificate, key)) = &self.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let chain = certificates(certificate).ok_or("the client's certificate is not PEM")?;
        let pem = PrivateKeyDer::from_pem_slice(without_bom(key));
        let key = pem.or_else(|_| PrivateKeyDer::try_from(key.clone()));
        let key = key.map_err(|_| "the client's key is neither PEM nor DER, or it is encrypted")?;
        let config = builder.with_client_auth_cert(chain, key);
        config.map_err(|_| {
            "the client's certificate must match its key, and be of X.509 version 3: to create a \
             version 3 certificate, pass `-extfile` to `openssl x509 -req`"
        })
    }
}

/// Omits the private key.
impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings")
            .field("verification", &self.verification)
            .finish_non_exhaustive()
    }
}

/// Parses PEM certificates. Returns `None` if there are none, or if one is malformed.
fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let all = CertificateDer::pem_slice_iter(without_bom(pem)).collect::<Result<Vec<_>, _>>();
    all.ok().filter(|all| !all.is_empty())
}

fn without_bom(text: &[u8]) -> &[u8] {
    text.trim_prefix("\u{feff}".as_bytes())
}

/// Installs a default crypto provider for rustls, unless the program has already installed one. It
/// prefers `aws-lc-rs` to `ring`. Call this before using a client library that accepts no TLS
/// settings and relies on the default provider.
///
/// Without this call, rustls installs a default provider itself only if exactly one of its features
/// `ring` and `aws-lc-rs` is enabled, and panics if both are. Any dependency of the program can
/// enable the second feature.
///
/// # Errors
///
/// If rustls was built without a provider, and none is installed.
pub fn ensure_default_provider() -> Result<(), Advice> {
    if CryptoProvider::get_default().is_none() {
        // Another thread may have installed one meanwhile.
        let _ = built_in().next().ok_or(NO_PROVIDER)?.install_default();
    }
    Ok(())
}

/// The providers that rustls was built with, the preferred one first.
#[allow(
    deprecated,
    reason = "ring has no post-quantum algorithms, but builds with a C compiler alone"
)]
#[allow(
    clippy::useless_conversion,
    clippy::wildcard_imports,
    unused_imports,
    reason = "depends on the features of rustls"
)]
fn built_in() -> impl Iterator<Item = CryptoProvider> {
    // If rustls has a module `ring` or `aws_lc_rs`, this import hides the empty one in this file.
    use rustls::crypto::*;
    let providers: [Option<CryptoProvider>; 2] = [
        aws_lc_rs::default_provider().into(),
        ring::default_provider().into(),
    ];
    providers.into_iter().flatten()
}

#[allow(dead_code, reason = "depends on the features of rustls")]
mod ring {
    pub(super) const fn default_provider() -> Option<super::CryptoProvider> {
        None
    }
}

#[allow(unused_imports, reason = "depends on the features of rustls")]
mod aws_lc_rs {
    pub(super) use super::ring::default_provider;
}

#[cfg(test)]
#[cfg(feature = "ring")]
mod tests {
    use super::*;

    /// One test, because a process can install only one provider.
    #[test]
    fn a_built_in_provider_is_used_until_the_program_installs_one() {
        let suites = || {
            let config = client_config().unwrap();
            config.crypto_provider().cipher_suites.len()
        };
        assert!(suites() > 1);
        assert!(CryptoProvider::get_default().is_none());

        let mut own = built_in().next().unwrap();
        own.cipher_suites.truncate(1);
        own.install_default().unwrap();
        assert_eq!(ensure_default_provider(), Ok(()));
        assert_eq!(suites(), 1);
    }
}
