//! The TLS parameters of a URL: those that name certificate files, and those with which other
//! libraries turn TLS on. If the latter were ignored, the password would go over the network as
//! plain text.

use std::fmt;

use url::Url;

/// A file that a URL names.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsFile {
    /// The name of the parameter. Errors show it instead of the path, because a URL for another
    /// library may have a secret in `key`.
    pub parameter: &'static str,
    /// The path of the file.
    pub path: String,
}

/// Omits the path.
impl fmt::Debug for TlsFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.parameter)
    }
}

/// The certificate files that apply to a connection.
#[derive(Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CAs to trust.
    pub cacert: Option<TlsFile>,
    /// Whether the system's CAs are trusted too. redis-py adds its file to them, and `redis-cli`
    /// replaces them.
    pub keeps_system_cas: bool,
    /// The client certificate.
    pub cert: Option<TlsFile>,
    /// The private key of the client certificate.
    pub key: Option<TlsFile>,
}

impl TlsFiles {
    /// Whether the URL names no file.
    pub(crate) const fn is_empty(&self) -> bool {
        self.cacert.is_none() && self.cert.is_none() && self.key.is_none()
    }
}

/// The paths in a URL, under our names and under those of redis-py and Celery.
#[derive(Default)]
pub(super) struct FileParameters {
    cacert: Option<String>,
    cert: Option<String>,
    key: Option<String>,
    ssl_ca_certs: Option<String>,
    ssl_certfile: Option<String>,
    ssl_keyfile: Option<String>,
}

impl FileParameters {
    /// Where the value of a parameter belongs. `name` is in lower case and without underscores.
    pub(super) fn slot(&mut self, name: &str) -> Option<&mut Option<String>> {
        match name {
            "cacert" => Some(&mut self.cacert),
            "cert" => Some(&mut self.cert),
            "key" => Some(&mut self.key),
            "sslcacerts" => Some(&mut self.ssl_ca_certs),
            "sslcertfile" => Some(&mut self.ssl_certfile),
            "sslkeyfile" => Some(&mut self.ssl_keyfile),
            _ => None,
        }
    }

    /// Our names take precedence, so that one URL can have different paths for both libraries.
    pub(super) fn into_files(self) -> TlsFiles {
        let file = |parameter, path: Option<String>| path.map(|path| TlsFile { parameter, path });
        let python_cert = file("ssl_certfile", self.ssl_certfile);
        // Without `ssl_keyfile`, redis-py reads the key from the file of the certificate.
        let python_key = file("ssl_keyfile", self.ssl_keyfile).or_else(|| python_cert.clone());
        let python_cacert = file("ssl_ca_certs", self.ssl_ca_certs);
        TlsFiles {
            keeps_system_cas: self.cacert.is_none(),
            cacert: file("cacert", self.cacert).or(python_cacert),
            cert: file("cert", self.cert).or(python_cert),
            key: file("key", self.key).or(python_key),
        }
    }
}

/// Parameters that turn TLS on or off, in lower case and without separators.
const SWITCHES: [&str; 16] = [
    "ssl",
    "tls",
    "usessl",
    "usetls",
    "enablessl",
    "enabletls",
    "sslenabled",
    "tlsenabled",
    "sslmode",
    "tlsmode",
    "starttls",
    "secure",
    "encrypt",
    "encrypted",
    "encryption",
    "scheme",
];

/// Parameters that enable TLS, but whose opposite value does not disable it for all servers.
const DEMANDS: [&str; 4] = ["requiressl", "requiretls", "sentinelssl", "sentineltls"];

/// The values with which a switch turns TLS off. The last two are for `scheme`.
const OFF: [&str; 9] = [
    "false", "0", "no", "off", "none", "disable", "disabled", "tcp", "redis",
];

/// Whether the parameter turns TLS on or off in another library.
pub(super) fn is_switch(name: &str) -> bool {
    let name = without_separators(name);
    SWITCHES.contains(&&*name) || DEMANDS.contains(&&*name)
}

fn without_separators(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-', '.'], "")
}

/// Whether a switch turns TLS on, or the URL has a setting for TLS and no switch turns it off.
pub(super) fn asks_for_tls(url: &Url) -> bool {
    let (mut is_off, mut has_setting) = (false, false);
    for (name, value) in url.query_pairs() {
        let name = without_separators(&name);
        let says_off = OFF.iter().any(|off| value.eq_ignore_ascii_case(off));
        if DEMANDS.contains(&&*name) && !says_off && !value.is_empty() {
            return true;
        } else if !SWITCHES.contains(&&*name) {
            has_setting |= is_setting(&name) && !value.is_empty();
        } else if says_off {
            is_off = true;
        } else {
            return true;
        }
    }
    has_setting && !is_off
}

/// Whether the parameter has an effect only with TLS, such as `ssl_cert_reqs` or `cacert`.
fn is_setting(name: &str) -> bool {
    let starts = [
        "ssl",
        "tls",
        "cafile",
        "capath",
        "sentinelssl",
        "sentineltls",
    ];
    starts.iter().any(|start| name.starts_with(start)) || name.contains("cert")
}
