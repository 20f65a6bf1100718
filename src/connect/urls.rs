//! Finds the URLs in a text from an environment variable, a file or a command line.

/// Opening and closing quotes. Word processors and chat programs write the curved ones.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('‘', '’')];

/// The URLs in `text`, without spaces and quotes around them, and with their schemes in lower case.
/// An empty text is one empty URL.
pub(super) fn split(text: &str) -> Vec<String> {
    let text = trim(text);
    // In `"a" "b"`, the first and the last quote are not a pair.
    let text = match quoted(text) {
        Some((inner, quote)) if !inner.contains(quote) => inner,
        _ => text,
    };
    let mut urls: Vec<String> = Vec::new();
    for line in text.split(['\n', '\r']).map(trim) {
        for (index, word) in line.split_inclusive(is_blank).enumerate() {
            // The path of a socket can have spaces too.
            match urls.last_mut() {
                Some(url) if index > 0 && !begins_url(word) => url.push_str(word),
                _ => urls.push(word.to_owned()),
            }
        }
    }
    if urls.is_empty() {
        urls.push(String::new());
    }
    urls.iter().map(|url| clean(url)).collect()
}

/// The scheme of `url`, if it has one. `unix:/path` is a URL, and JDBC has a scheme of two words.
pub(super) fn scheme(url: &str) -> Option<&str> {
    let (scheme, _) = url.split_once(":/")?;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.');
    let last = scheme.trim_prefix("jdbc:");
    (!last.is_empty() && last.chars().all(is_allowed)).then_some(scheme)
}

/// Whether `text` begins with a setting, as `host=db user=app` does.
pub(super) fn is_settings(text: &str) -> bool {
    let name = text.split_once('=').map(|(name, _)| name);
    name.is_some_and(|name| {
        name.trim_end()
            .chars()
            .all(|c| c.is_ascii_lowercase() || c == '_')
    })
}

/// Whether `text` has settings, and `setting` among them, such as `host=`.
pub(super) fn has_setting(text: &str, setting: &str) -> bool {
    let mut names = text
        .rsplit('=')
        .skip(1)
        .filter_map(|it| it.split_whitespace().next_back());
    is_settings(text) && names.any(|name| setting.strip_suffix('=') == Some(name))
}

/// Whether another URL follows a comma, a semicolon or a pipe. A store would mistake it for the
/// name of a database or of a socket, and print it with its password.
pub(super) fn is_list(url: &str) -> bool {
    // Celery writes `sentinel://a;sentinel://b` for one deployment.
    let is_sentinel = |url| scheme(url).is_some_and(|scheme| scheme.ends_with("sentinel"));
    url.match_indices([',', ';', '|'])
        .any(|(index, separator)| {
            let rest = url.split_at(index).1.trim_start_matches(separator);
            begins_url(rest) && !(separator == ";" && is_sentinel(url) && is_sentinel(rest))
        })
}

/// Whether `url` ends like an item of a list.
pub(super) fn ends_with_separator(url: &str) -> bool {
    url.ends_with([',', ';'])
}

fn begins_url(word: &str) -> bool {
    scheme(word.trim_start_matches(QUOTES.map(|(opening, _)| opening))).is_some()
}

fn clean(url: &str) -> String {
    let url = trim(url);
    let mut url = quoted(url).map_or(url, |(inner, _)| trim(inner)).to_owned();
    let length = scheme(&url).map_or(0, str::len);
    if let Some(scheme) = url.get_mut(..length) {
        scheme.make_ascii_lowercase();
    }
    url
}

/// The text between a pair of quotes, and the closing one.
fn quoted(text: &str) -> Option<(&str, char)> {
    QUOTES.iter().find_map(|&(opening, closing)| {
        Some((text.strip_prefix(opening)?.strip_suffix(closing)?, closing))
    })
}

fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// A byte order mark and a zero-width space are as invisible as a space.
const fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_stands_around_a_url_is_removed() {
        for text in [
            "redis://:Pw@Host",
            " redis://:Pw@Host\t\r\n\r\n",
            "\u{feff}redis://:Pw@Host\u{a0}\u{200b}",
            "\u{feff}\"redis://:Pw@Host\"\r\n",
            "' REDIS://:Pw@Host '",
            "“Redis://:Pw@Host”",
        ] {
            assert_eq!(split(text), ["redis://:Pw@Host"], "{text:?}");
        }
    }

    #[test]
    fn blanks_and_line_ends_separate_urls() {
        for text in [
            "redis://a unix:/b postgres://c",
            "redis://a  \t unix:/b\r\n\r\nPostgres://c\n",
            "\"redis://a unix:/b postgres://c\"",
            "\"redis://a\" 'unix:/b' \"postgres://c\"",
        ] {
            let urls = ["redis://a", "unix:/b", "postgres://c"];
            assert_eq!(split(text), urls, "{text:?}");
        }
        // A URL parser would drop the newline, and connect to the host `ab`.
        assert_eq!(split("redis://a\nb"), ["redis://a", "b"]);
    }

    #[test]
    fn blanks_and_quotes_inside_a_url_stay() {
        let socket = "redis+unix:///my  files/redis";
        assert_eq!(split(socket), [socket]);
        let several = format!("\"{socket}\" redis://a");
        assert_eq!(split(&several), [socket, "redis://a"]);
        assert_eq!(split("redis://h?pass=a'"), ["redis://h?pass=a'"]);
        assert_eq!(split("'redis://h?pass=a''"), ["redis://h?pass=a'"]);
    }

    #[test]
    fn an_empty_text_is_one_empty_url() {
        for text in ["", " \n", "\"\"", "\u{feff}' '"] {
            assert_eq!(split(text), [""], "{text:?}");
        }
    }

    #[test]
    fn hosts_with_commas_are_no_list_of_urls() {
        assert!(is_list("postgres://a/db,postgres://app:secret@b/db"));
        assert!(is_list("redis://a;redis://b"));
        assert!(is_list("redis+unix:///socket|redis://:secret@b"));
        assert!(is_list("sentinel://a?name=m;redis://b?password=secret"));
        assert!(!is_list("redis-cluster://a:1,b:2/0"));
        assert!(!is_list("sentinel://a;sentinel://b"));
    }
}
