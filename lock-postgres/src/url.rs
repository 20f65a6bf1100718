//! Reading the URL of a database.

use std::error::Error as _;

use lock_core::{BackendError, BackendErrorKind};
use tokio_postgres::config::Host;
use tokio_postgres::{Config, Error};

/// Reads a URL, or settings such as `host=db user=app`.
pub(crate) fn parse(url: &str) -> Result<Config, BackendError> {
    let invalid = |why: &str| {
        let text = format!("the URL of the database is invalid{why}");
        BackendError::new(BackendErrorKind::Invalid, text)
    };
    // The client does not know these modes. Our connections check certificates and names in all.
    let known = ["verify-full", "verify-ca"]
        .iter()
        .fold(url.to_owned(), |url, mode| {
            url.replace(&format!("sslmode={mode}"), "sslmode=require")
        });
    let config: Config = known.parse().map_err(|error: Error| {
        // A part of a password that is not escaped is taken for a parameter, which the error names.
        let parameters = url.split_once('?').map_or("", |(_, parameters)| parameters);
        let is_safe = !parameters.contains('@') && !url.contains("password");
        let cause = error.source().filter(|_| is_safe);
        invalid(&cause.map_or_else(String::new, |cause| format!(": {cause}")))
    })?;
    let hosts = config.get_hosts();
    if hosts.is_empty() && config.get_hostaddrs().is_empty() {
        return Err(invalid(": it has no host"));
    }
    let is_password = |host: &Host| matches!(host, Host::Tcp(name) if name.contains('@'));
    if hosts.iter().any(is_password) {
        return Err(invalid(": write each `@` of the password as `%40`"));
    }
    // The server would repeat these in an error, with the password of the second URL.
    let texts = [config.get_dbname(), config.get_options()];
    if texts.iter().flatten().any(|text| text.contains("://")) {
        return Err(invalid(": put a blank between two URLs"));
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_url_names_the_parameter_and_no_password() {
        let error = |url| parse(url).unwrap_err().to_string();
        assert!(error("postgres://h/db?sslrootcert=x").contains("sslrootcert"));
        assert!(!error("postgres://app:s3@x?cret=1@h/db").contains("cret"));
        assert!(!error("host=h password=s3 cret").contains("cret"));
        assert!(!error("postgres://app:s3@cret@h/db").contains("cret"));
        assert!(error("postgres://app@h/db|redis://:s3cret@r").contains("two URLs"));
        assert!(!error("postgres://app@h/db|redis://:s3cret@r").contains("cret"));
        assert!(error("postgres://app@h/db?options=x|redis://:s3cret@r").contains("two URLs"));
        assert!(error("postgres:///db").contains("no host"));
    }
}
