//! URLs of the form `scheme://name/path?option=value`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use lock_core::{BackendError, BackendErrorKind};
use percent_encoding::percent_decode_str;

/// The parts of a URL, without percent-encoding.
#[derive(Debug, Clone)]
pub struct Url {
    /// In small letters.
    pub scheme: String,
    /// What other URLs have as their host.
    pub name: String,
    /// Without slashes at its ends.
    pub path: String,
    /// The option `margin`: see [`RecordBackend::with_margin`](crate::RecordBackend::with_margin).
    pub margin: Option<Duration>,
    options: BTreeMap<String, String>,
}

impl Url {
    /// Splits `url`, which may have the options `allowed` and `margin`.
    ///
    /// # Errors
    ///
    /// If it has another form. No error repeats a part of the URL, which may be a misplaced secret.
    pub fn parse(url: &str, allowed: &[&str]) -> Result<Self, BackendError> {
        let parts = url.split_once("://");
        let (scheme, rest) = parts.ok_or_else(|| invalid_url("write :// after the scheme"))?;
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (name, path) = place.split_once('/').unwrap_or((place, ""));
        if url.contains('#') || place.contains('@') {
            return Err(invalid_url(
                "it takes no credentials and no fragment: write @ as %40 and # as %23",
            ));
        }
        let mut options = BTreeMap::new();
        for option in query.split('&').filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            if name != "margin" && !allowed.contains(&name) {
                let allowed = allowed.join(", ");
                return Err(invalid_url(format!("its options are {allowed} and margin")));
            }
            if value.is_empty() || options.insert(name.to_owned(), decode(value)?).is_some() {
                return Err(invalid_url(format!("{name} needs one value")));
            }
        }
        let margin = options
            .get("margin")
            // humantime panics at one sum of several parts, which needs more characters.
            .map(|it| humantime::parse_duration(if it.len() > 20 { "" } else { it }));
        let no_duration = |_| invalid_url("margin is a duration, such as 5s");
        Ok(Self {
            scheme: scheme.to_ascii_lowercase(),
            name: decode(name)?,
            path: decode(path.trim_matches('/'))?,
            margin: margin.transpose().map_err(no_duration)?,
            options,
        })
    }

    /// The value of an option.
    #[must_use]
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }
}

/// The error for a URL, with the advice `why`.
pub fn invalid_url(why: impl Display) -> BackendError {
    BackendError::new(BackendErrorKind::Invalid, format!("invalid URL: {why}"))
}

fn decode(text: &str) -> Result<String, BackendError> {
    let text = percent_decode_str(text).decode_utf8().ok();
    let text = text.filter(|text| !text.contains(char::is_control));
    let text = text.ok_or_else(|| invalid_url("it must be UTF-8 without control characters"))?;
    Ok(text.into_owned())
}
