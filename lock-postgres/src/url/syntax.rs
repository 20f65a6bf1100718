//! The two ways to write the settings of a connection: a URL, and `host=db user=app`.

use lock_core::backend::kit::misplaced_password;
use percent_encoding::percent_decode_str;

/// Names and values, in the order of the text. A password need not be UTF-8.
pub(super) type Pairs = Vec<(String, Vec<u8>)>;

/// An error message that never quotes the input.
pub(super) type Advice = &'static str;

#[derive(Default)]
pub(super) struct Parts {
    /// The settings before the `?` of a URL.
    pub(super) address: Pairs,
    pub(super) parameters: Pairs,
}

/// `is_known` tells whether a name is that of a parameter.
pub(super) fn split(text: &str, is_known: impl Fn(&str) -> bool) -> Result<Parts, Advice> {
    // A URL from a file ends with a newline. In the other form, a last space may be escaped.
    let url = text.trim();
    let url = url.trim_prefix("jdbc:").split_once("://");
    // In `postgresql+psycopg2://`, the second word names a client library.
    let is_ours =
        |scheme: &str| matches!(scheme.split('+').next(), Some("postgres" | "postgresql"));
    match url {
        Some((scheme, rest)) if is_ours(scheme) => split_url(rest, is_known),
        _ => Ok(Parts {
            parameters: split_words(text)?,
            ..Parts::default()
        }),
    }
}

fn split_url(url: &str, is_known: impl Fn(&str) -> bool) -> Result<Parts, Advice> {
    let mut parts = Parts::default();
    let mut add = |name: &str, value: Vec<u8>| parts.address.push((name.to_owned(), value));
    // A password may contain `?` and `/`, and a parameter may contain `@`.
    let has_parameter = |text: &str| {
        let first = text
            .split_once('?')
            .and_then(|(_, rest)| rest.split_once('='));
        first.is_some_and(|(name, _)| is_known(name))
    };
    let (user, rest) = url
        .split_once('@')
        .filter(|(it, _)| !has_parameter(it))
        .unwrap_or(("", url));
    if misplaced_password::is_in_credentials(user) {
        return Err(
            "the password seems to come after the wrong separator character: write \
             postgres://user:password@host/database",
        );
    }
    let (user, password) = user.split_once(':').unwrap_or((user, ""));
    add("user", decode(user));
    add("password", decode(password));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
    // `team@prod` is the name of a database, but `z@db/shop` is the end of a password and the rest
    // of its URL.
    let has_rest_of_url = database
        .split_once('@')
        .is_some_and(|(_, after)| after.contains('/'));
    if hosts.contains('@') || has_rest_of_url {
        return Err(
            "write each `@` of the password as `%40`, as in postgres://user:pass%40word@host/database",
        );
    }
    add("dbname", decode(database));
    let hosts = hosts.split(',').map(host_and_port);
    let (hosts, ports): (Vec<_>, Vec<_>) =
        hosts.collect::<Result<Vec<_>, _>>()?.into_iter().unzip();
    add("host", decode(&hosts.join(",")));
    // As in libpq, several hosts without ports have the default port, and not that of `PGPORT`.
    add("port", decode(&ports.join(",")));
    parts.address.retain(|(_, value)| !value.is_empty());
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').ok_or("a parameter has no `=`")?;
        let name = String::from_utf8_lossy(&decode(name)).into_owned();
        // Form encoding writes `+` for a space.
        let has_plus = name == "options" && value.starts_with("-c+");
        let value = if has_plus {
            &value.replace('+', " ")
        } else {
            value
        };
        parts.parameters.push((name, decode(value)));
    }
    Ok(parts)
}

fn host_and_port(text: &str) -> Result<(&str, &str), Advice> {
    let Some(rest) = text.strip_prefix('[') else {
        return Ok(text.split_once(':').unwrap_or((text, "")));
    };
    let host = rest.strip_suffix(']').map(|host| (host, ""));
    host.or(rest.split_once("]:"))
        .ok_or("write an IPv6 address as `[::1]:5432`")
}

fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

/// A value may be in single quotes, and a backslash escapes the next character.
fn split_words(text: &str) -> Result<Pairs, Advice> {
    let no_url = "write postgres://user@host/database, or host=.. dbname=..";
    let (mut pairs, mut rest) = (Pairs::new(), text.trim_start());
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=').ok_or(no_url)?;
        let name = name.trim_end();
        if name.contains(|c: char| c.is_whitespace() || c == ':') {
            return Err(no_url);
        }
        let after = after.trim_start();
        let (is_quoted, mut value) = (after.starts_with('\''), String::new());
        let mut characters = after.trim_prefix('\'').chars();
        loop {
            match characters.next() {
                None if is_quoted => return Err("a quote is not closed"),
                None => break,
                Some('\\') => value.extend(characters.next()),
                Some('\'') if is_quoted => break,
                Some(c) if c.is_whitespace() && !is_quoted => break,
                Some(c) => value.push(c),
            }
        }
        pairs.push((name.to_owned(), value.into_bytes()));
        rest = characters.as_str().trim_start();
    }
    if pairs.is_empty() {
        return Err(no_url);
    }
    Ok(pairs)
}
