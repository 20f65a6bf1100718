//! `file:///directory[?allow_network=true]`. Errors never quote the URL.

use std::path::PathBuf;

use lock_core::backend::kit::{UrlParts, misplaced_password};
use lock_core::backend::{BackendError, BackendErrorKind};
use percent_encoding::percent_decode_str;

use crate::os;

/// The directory of a URL, and whether it may be on a network file system.
pub(crate) fn parse(url: &str) -> Result<(PathBuf, bool), BackendError> {
    let parts @ UrlParts { path, query, .. } = UrlParts::split(url.trim());
    if !parts.scheme.eq_ignore_ascii_case("file") {
        return Err(invalid("it does not begin with file://"));
    }
    if !matches!((parts.credentials, parts.hosts), (None, "" | "localhost"))
        || !path.starts_with('/')
    {
        return Err(invalid("the path must be absolute, with no host before it"));
    }
    if path.contains('#') {
        return Err(invalid("a # in the path must be written %23"));
    }
    if misplaced_password::is_in(path) {
        return Err(invalid("it has a password, and this store takes none"));
    }
    let allows_network = match query {
        "" | "allow_network=false" => false,
        "allow_network=true" => true,
        _ => return Err(invalid("the only parameter is allow_network=true")),
    };
    let path = os::path_of(percent_decode_str(path).collect());
    let path = path.filter(|path| path.is_absolute() && path.parent().is_some());
    let path = path.ok_or_else(|| invalid("it names no directory"))?;
    Ok((path, allows_network))
}

fn invalid(why: &str) -> BackendError {
    let message = format!("invalid URL: {why}; write file:///path/of/a/directory");
    BackendError::new(BackendErrorKind::Invalid, message)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_an_absolute_path() {
        for (url, path, allows_network) in [
            ("file:///a/b", "/a/b", false),
            (" file:///a/b%20\r\n", "/a/b ", false),
            ("FILE://localhost/a", "/a", false),
            ("file:/my files/%3F%23%25", "/my files/?#%", false),
            ("file:///a?allow_network=true", "/a", true),
        ] {
            assert_eq!(parse(url).unwrap(), (path.into(), allows_network));
        }
    }

    #[test]
    fn other_urls_are_refused_and_not_repeated() {
        for url in [
            "/secret",
            "redis://secret",
            "file:secret",
            "file://",
            "file:///",
            "file://secret/a",
            "file://localhost.secret/a",
            "file://~/secret",
            "file:///a#secret",
            "file:///a?secret",
        ] {
            let error = parse(url).unwrap_err();
            assert_eq!(error.kind(), BackendErrorKind::Invalid, "{url}");
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}
