//! The credentials that the application's client sends to its sentinels.
//!
//! fred has fields for these credentials only with its feature `sentinel-auth`. Any crate of the
//! program can enable that feature, but this code can access the fields only if our own feature of
//! that name is enabled too. Otherwise this code reads the credentials from fred's `Debug` output,
//! because a backend that cannot query the sentinels grants no lock.

use fred::types::config::{Config, ServerConfig};

/// User and password.
type Credentials = (Option<String>, Option<String>);

/// The separate credentials for sentinels. Without fields for them, fred sends the primary's.
pub(crate) fn of(config: &Config) -> Credentials {
    #[cfg(feature = "sentinel-auth")]
    if let ServerConfig::Sentinel {
        username, password, ..
    } = &config.server
    {
        return (username.clone(), password.clone());
    }
    let of_primary = || (config.username.clone(), config.password.clone());
    from_debug_output(config.server.clone()).unwrap_or_else(of_primary)
}

/// `None` if fred has no such fields.
fn from_debug_output(mut server: ServerConfig) -> Option<Credentials> {
    // These fields are printed first, and could contain the field names that are searched for.
    if let ServerConfig::Sentinel {
        hosts,
        service_name,
        ..
    } = &mut server
    {
        hosts.clear();
        service_name.clear();
    }
    let output = format!("{server:?}");
    let (username, rest) = field(&output, "username: ")?;
    let (password, _) = field(rest, "password: ")?;
    Some((username, password))
}

/// The first `Option<String>` that follows `name`, and the output after it.
fn field<'a>(output: &'a str, name: &str) -> Option<(Option<String>, &'a str)> {
    let (_, value) = output.split_once(name)?;
    if let Some(rest) = value.strip_prefix("None") {
        return Some((None, rest));
    }
    let mut escaped = value.strip_prefix("Some(\"")?.chars();
    let mut text = String::new();
    loop {
        text.push(match escaped.next()? {
            '"' => return Some((Some(text), escaped.as_str())),
            '\\' => match escaped.next()? {
                '0' => '\0',
                't' => '\t',
                'r' => '\r',
                'n' => '\n',
                'u' => {
                    let (code, rest) = escaped.as_str().strip_prefix('{')?.split_once('}')?;
                    escaped = rest.chars();
                    char::from_u32(u32::from_str_radix(code, 16).ok()?)?
                }
                literal => literal,
            },
            plain => plain,
        });
    }
}

#[cfg(all(test, feature = "sentinel-auth"))]
mod tests {
    use fred::types::config::Server;

    use super::*;

    #[test]
    fn the_debug_output_has_the_same_credentials_as_the_fields() {
        let misleading = "username: None, password: Some(\"x\")";
        let texts = [
            "",
            "pw",
            "\"'\\u{41}\\",
            "\0\t\r\n\u{7f}\u{301}\u{e9}",
            misleading,
        ];
        let values = texts.map(|text| Some(text.to_owned()));
        let values = values.iter().chain([&None]);
        for username in values.clone() {
            for password in values.clone() {
                let server = ServerConfig::Sentinel {
                    hosts: vec![Server::new(misleading, 1)],
                    service_name: misleading.to_owned(),
                    username: username.clone(),
                    password: password.clone(),
                };
                let expected = (username.clone(), password.clone());
                assert_eq!(from_debug_output(server), Some(expected));
            }
        }
    }
}
