//! URLs of the form `scheme://name/path?option=value`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use lock_core::backend::BackendError;
use lock_core::backend::kit::{UrlParts, invalid_url, misplaced_password, parse_duration};

/// The percent-decoded parts of a store's URL. `Debug` omits the values of the options, which may
/// contain a secret.
#[derive(Clone)]
pub struct Url {
    /// The scheme, in lowercase.
    pub scheme: String,
    /// The part between `://` and the path, such as a bucket or a namespace.
    pub name: String,
    /// The path, without leading and trailing slashes.
    pub path: String,
    /// The option `margin`: see [`RecordBackend::with_margin`](crate::RecordBackend::with_margin).
    pub margin: Option<Duration>,
    options: BTreeMap<String, String>,
}

impl Url {
    /// Parses `url`. Its query may contain the option `margin`, and the options named in `allowed`.
    ///
    /// # Errors
    ///
    /// If the URL is malformed, contains credentials, or has an unknown or invalid option. Errors
    /// never quote the URL, which may contain a misplaced secret.
    pub fn parse(url: &str, allowed: &[&str]) -> Result<Self, BackendError> {
        let parts = UrlParts::split(url);
        if !parts.has_authority || parts.scheme.is_empty() {
            return Err(invalid_url("write :// after the scheme"));
        }
        if url.contains('#') || parts.credentials.is_some() || parts.path.contains('@') {
            return Err(invalid_url(
                "this store's URL takes no credentials and no fragment: write @ as %40 and # as \
                 %23",
            ));
        }
        if misplaced_password::is_in_address(parts) {
            return Err(invalid_url("it has a password, and this store takes none"));
        }
        let mut options = BTreeMap::new();
        for (name, value) in parts.parameters() {
            if name != "margin" && !allowed.contains(&name) {
                let allowed = allowed.join(", ");
                return Err(invalid_url(format!(
                    "unknown option: the valid options are {allowed} and margin"
                )));
            }
            if value.is_empty() || options.insert(name.to_owned(), decode(value)?).is_some() {
                return Err(invalid_url(format!("{name} needs exactly one value")));
            }
        }
        let margin = options.get("margin").map(|text| parse_duration(text));
        let no_duration = |_| invalid_url("margin must be a duration, such as 5s");
        Ok(Self {
            scheme: parts.scheme.to_ascii_lowercase(),
            name: decode(parts.hosts)?,
            path: decode(parts.path.trim_matches('/'))?,
            margin: margin.transpose().map_err(no_duration)?,
            options,
        })
    }

    /// Returns the value of the query parameter `name`, or `None` if the URL does not have it.
    #[must_use]
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }
}

impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Url")
            .field("scheme", &self.scheme)
            .field("name", &self.name)
            .field("path", &self.path)
            .field("margin", &self.margin)
            .field("options", &self.options.keys())
            .finish()
    }
}

fn decode(text: &str) -> Result<String, BackendError> {
    let text = UrlParts::decode(text).ok();
    let text = text.filter(|text| !text.contains(char::is_control));
    text.ok_or_else(|| invalid_url("it must be UTF-8 without control characters"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ambiguous_margin_is_rejected() {
        let margin = |text| Url::parse(&format!("s3://b?margin={text}"), &[]).map(|url| url.margin);
        assert_eq!(margin("1m%2030s").unwrap(), Some(Duration::from_secs(90)));
        for text in ["2M", "1%2030m", "5"] {
            assert!(margin(text).is_err(), "{text}");
        }
    }
}
