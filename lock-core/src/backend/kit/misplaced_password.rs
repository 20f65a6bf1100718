//! Finds a `password=..` that follows a wrong separator in a URL.
//!
//! Other clients separate their settings with commas, semicolons or spaces. A URL parser reads such
//! a setting as a part of a host, a user or a path. Those appear in errors, logs and DNS queries,
//! so each store rejects the URL first.

use percent_encoding::percent_decode_str;

use super::{UrlParts, invalid_url};
use crate::types::error::BackendError;

/// The suffixes of the setting names that clients use for a password.
const NAMES: [&str; 3] = ["password", "passwd", "pwd"];

/// Whether `text` contains a setting such as `password=..`. It may be percent-encoded.
#[must_use]
pub fn is_in(text: &str) -> bool {
    let text = percent_decode_str(text).decode_utf8_lossy();
    let text = text.to_ascii_lowercase();
    let mut before_equals_signs = text.rsplit('=').skip(1).map(str::trim_end);
    before_equals_signs.any(|before| NAMES.iter().any(|name| before.ends_with(name)))
}

/// Like [`is_in`], for the text before the `@` of a URL, where a correctly placed password may
/// contain anything.
///
/// If a misplaced password contains an `@`, the real host is in this text, and the end of the
/// password would become the host. The function detects this case by a port or another `@` before
/// the `password=..` setting.
#[must_use]
pub fn is_in_credentials(credentials: &str) -> bool {
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let follows_port = credentials.split(':').skip(1).any(|text| {
        let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
        rest.len() < text.len() && !rest.starts_with(char::is_alphabetic) && is_in(rest)
    });
    let follows_host = password.split('@').skip(1).any(is_in);
    is_in(user) || follows_port || follows_host
}

/// Whether a URL has a misplaced password before its parameters.
#[must_use]
pub fn is_in_address(url: UrlParts<'_>) -> bool {
    url.credentials.is_some_and(is_in_credentials) || is_in(url.hosts) || is_in(url.path)
}

/// The error for such a URL. `advice` shows the correct form.
#[must_use]
pub fn error(advice: &str) -> BackendError {
    invalid_url(format!("wrong separator before the password: {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_found_in_each_spelling() {
        for text in ["a,password=x", "Pwd = x", "a=b;sslPasswd%3Dx"] {
            assert!(is_in(text), "{text}");
        }
        for text in ["password", "user=password", "passwords=1", "/etc/passwd"] {
            assert!(!is_in(text), "{text}");
        }
    }

    #[test]
    fn a_password_in_its_place_may_look_like_a_setting() {
        for credentials in ["app:password=", ":a,pwd=b", "app:1pwd=", "app:pwd=@x"] {
            assert!(!is_in_credentials(credentials), "{credentials}");
        }
        for credentials in ["db;pwd=a", "[::1]:1,password=a", "app:x@db/shop;pwd=a"] {
            assert!(is_in_credentials(credentials), "{credentials}");
        }
    }
}
