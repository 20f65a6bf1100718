//! What a URL says about TLS.

use super::Reader;
use super::syntax::Pairs;

/// The values of `sslmode`, from the weakest to the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Mode {
    /// The mode that a value of `sslmode` names.
    pub(super) fn of_sslmode(value: &[u8]) -> Option<Self> {
        match value.to_ascii_lowercase().as_slice() {
            b"disable" => Some(Self::Disable),
            b"allow" => Some(Self::Allow),
            b"prefer" => Some(Self::Prefer),
            b"require" => Some(Self::Require),
            b"verify-ca" => Some(Self::VerifyCa),
            b"verify-full" => Some(Self::VerifyFull),
            _ => None,
        }
    }

    /// The mode that a value of `ssl` names.
    pub(super) fn of_ssl(value: &[u8]) -> Option<Self> {
        Self::of_sslmode(sslmode_for_ssl(str::from_utf8(value).ok()?).as_bytes())
    }
}

/// Translates a value of `ssl`, which JDBC and Node.js write in place of `sslmode`.
pub(super) fn sslmode_for_ssl(value: &str) -> &str {
    match value {
        "true" | "1" | "" => "verify-full",
        "false" | "0" => "disable",
        mode => mode,
    }
}

/// If `ssl` is repeated, the strictest value wins. For `sslmode` the last one wins, as in libpq.
pub(super) fn keep_strictest_ssl(parameters: &mut Pairs) {
    let values = parameters.iter().filter(|(name, _)| name == "ssl");
    let strictest = values.filter_map(|(_, value)| Mode::of_ssl(value)).max();
    parameters.retain(|(name, value)| name != "ssl" || Mode::of_ssl(value) == strictest);
}

/// The TLS mode, and the names of the certificate and key files.
#[derive(Clone)]
pub(crate) struct Security {
    pub(crate) mode: Mode,
    /// The file of the CAs. `None` for the system's CAs.
    pub(crate) authorities: Option<String>,
    pub(crate) certificate: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) binds_channel: bool,
}

impl Security {
    pub(super) fn read(reader: &Reader) -> Result<Self, String> {
        let file = |name| reader.get(name).map(str::to_owned);
        let trusts_system = reader.get("sslrootcert") == Some("system");
        let name = reader.get("sslmode").unwrap_or("prefer");
        let mode = match Mode::of_sslmode(name.as_bytes()) {
            Some(Mode::Disable) => Mode::Disable,
            // libpq allows no weaker mode with the system's CAs.
            _ if trusts_system => Mode::VerifyFull,
            Some(mode) => mode,
            None => {
                let modes = "disable, allow, prefer, require, verify-ca or verify-full";
                return Err(format!("sslmode and PGSSLMODE must be {modes}"));
            }
        };
        let is_weak = matches!(mode, Mode::Allow | Mode::Prefer);
        if is_weak && reader.get("sslnegotiation") == Some("direct") {
            return Err("sslnegotiation=direct needs sslmode=require".to_owned());
        }
        if mode != Mode::Disable && reader.has("sslcert") != reader.has("sslkey") {
            return Err("a client certificate needs both sslcert and sslkey".to_owned());
        }
        Ok(Self {
            mode,
            authorities: file("sslrootcert").filter(|_| !trusts_system),
            certificate: file("sslcert"),
            key: file("sslkey"),
            binds_channel: reader.get("channel_binding") == Some("require"),
        })
    }

    pub(crate) fn is_disabled(&self) -> bool {
        self.mode == Mode::Disable
    }

    /// Whether a program without TLS support may connect unencrypted.
    pub(crate) fn is_optional(&self) -> bool {
        matches!(self.mode, Mode::Allow | Mode::Prefer) && !self.has_files() && !self.binds_channel
    }

    pub(crate) const fn has_files(&self) -> bool {
        self.authorities.is_some() || self.certificate.is_some() || self.key.is_some()
    }
}
