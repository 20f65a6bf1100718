//! Certificates for tests.

use std::fmt;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};

/// A CA that no client trusts by default.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    /// Creates a CA.
    ///
    /// # Panics
    ///
    /// If the system has no source of randomness.
    #[must_use]
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("a certificate without names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(DnType::CommonName, "fencelock tests");
        let key = KeyPair::generate().expect("a key can be made");
        Self(CertifiedIssuer::self_signed(params, key).expect("a CA can sign itself"))
    }

    /// The certificate of the CA as PEM. Clients must be told to trust it.
    #[must_use]
    pub fn certificate(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate for a server at localhost.
    #[must_use]
    pub fn localhost(&self) -> Identity {
        self.issue(&["localhost", "127.0.0.1"], 2000..4000)
    }

    /// Issues a certificate for a server with another name.
    #[must_use]
    pub fn elsewhere(&self) -> Identity {
        self.named("elsewhere.invalid")
    }

    /// Issues a certificate for a server with this name, and without an address.
    #[must_use]
    pub fn named(&self, name: &str) -> Identity {
        self.issue(&[name], 2000..4000)
    }

    /// Issues a certificate for a server at localhost that expired years ago.
    #[must_use]
    pub fn expired(&self) -> Identity {
        self.issue(&["localhost"], 2000..2001)
    }

    /// The certificate of a server that is its own CA, as `openssl req -x509` makes it.
    ///
    /// # Panics
    ///
    /// If a name is invalid.
    #[must_use]
    pub fn self_signed(names: &[&str]) -> Identity {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("host names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key can be made");
        let certificate = params.self_signed(&key).expect("a key can sign").pem();
        Identity {
            authority: certificate.clone(),
            certificate,
            key: key.serialize_pem(),
        }
    }

    fn issue(&self, names: &[&str], years: std::ops::Range<i32>) -> Identity {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("host names");
        params.not_before = date_time_ymd(years.start, 1, 1);
        params.not_after = date_time_ymd(years.end, 1, 1);
        let key = KeyPair::generate().expect("a key can be made");
        let certificate = params.signed_by(&key, &self.0).expect("a CA can sign");
        Identity {
            authority: self.certificate(),
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        }
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authority")
    }
}

/// The certificate and the key of a server: see
/// [`RedisOptions::with_tls`](super::RedisOptions::with_tls).
#[derive(Clone)]
pub struct Identity {
    authority: String,
    certificate: String,
    key: String,
}

impl Identity {
    /// The certificate as PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The private key as PEM.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Writes the CA's certificate, the server's certificate and its key into files, and
    /// returns their paths.
    pub(super) fn write_to(&self, directory: &Path) -> [PathBuf; 3] {
        [
            ("authority", &self.authority),
            ("certificate", &self.certificate),
            ("key", &self.key),
        ]
        .map(|(name, text)| {
            let file = directory.join(name);
            std::fs::write(&file, text).expect("a file can be written");
            file
        })
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Identity")
    }
}
