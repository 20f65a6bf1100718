//! Verifies a server's certificate against CAs that the user provided, or skips that check.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::Verification;

#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) verification: Verification,
    pub(crate) authorities: RootCertStore,
    /// The certificates that the user provided. A server may present one of them as its own.
    pub(crate) named: Vec<CertificateDer<'static>>,
    /// Whether a server that presents one of `named` is accepted under any host name. The
    /// handshake's signature proves that it has the key of exactly that certificate.
    pub(crate) pins_named: bool,
    pub(crate) provider: Arc<CryptoProvider>,
}

impl Verifier {
    /// rustls cannot read the key in an X.509 version 1 certificate, which many servers have.
    fn skips_signature(&self, certificate: &CertificateDer<'_>) -> bool {
        self.verification == Verification::None && ParsedCertificate::try_from(certificate).is_err()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.verification.needs_authorities() {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(own)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        let verify = |authorities: &RootCertStore, chain: &[CertificateDer<'_>]| {
            verify_server_cert_signed_by_trust_anchor(&parsed, authorities, chain, now, algorithms)
        };
        let is_named = self.named.contains(own);
        if is_named {
            // The user trusts this very certificate, so its issuer does not matter. Without any CA,
            // rustls checks the validity period, and then fails with `UnknownIssuer`. It fails with
            // `Other` if the certificate is marked as a CA, as those of `openssl req -x509` are.
            match verify(&RootCertStore::empty(), &[]) {
                Err(Error::InvalidCertificate(
                    CertificateError::Other(_) | CertificateError::UnknownIssuer,
                )) => {}
                checked => checked?,
            }
        } else {
            verify(&self.authorities, intermediates)?;
        }
        let is_pinned = self.pins_named && is_named;
        if self.verification == Verification::Full && !is_pinned {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.skips_signature(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.skips_signature(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

#[cfg(test)]
#[cfg(all(unix, feature = "ring"))]
mod tests;
