//! What a URL says about TLS.

use super::Reader;

/// The values of `sslmode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// The mode, and the names of files.
#[derive(Clone)]
pub(crate) struct Security {
    pub(crate) mode: Mode,
    /// `None` for those of the system.
    pub(crate) authorities: Option<String>,
    pub(crate) certificate: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) binds_channel: bool,
}

impl Security {
    pub(super) fn read(reader: &Reader) -> Result<Self, String> {
        let file = |name| reader.get(name).map(str::to_owned);
        let trusts_system = reader.get("sslrootcert") == Some("system");
        let mode = match reader
            .get("sslmode")
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            Some("disable") => Mode::Disable,
            // libpq has no weaker mode with these authorities.
            _ if trusts_system => Mode::VerifyFull,
            Some("allow") => Mode::Allow,
            None | Some("prefer") => Mode::Prefer,
            Some("require") => Mode::Require,
            Some("verify-ca") => Mode::VerifyCa,
            Some("verify-full") => Mode::VerifyFull,
            Some(_) => {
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

    /// Whether a program without TLS may connect without it.
    pub(crate) fn is_optional(&self) -> bool {
        matches!(self.mode, Mode::Allow | Mode::Prefer) && !self.has_files() && !self.binds_channel
    }

    pub(crate) const fn has_files(&self) -> bool {
        self.authorities.is_some() || self.certificate.is_some() || self.key.is_some()
    }
}
