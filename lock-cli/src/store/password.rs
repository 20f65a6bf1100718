//! The file of `--password-file`.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use encoding_rs::UTF_8;
use fencelock::backend::kit::{UrlParts, lock, read_credentials_file};
use percent_encoding::percent_decode_str;

/// User and password.
pub(crate) type Credentials = (String, String);

/// The password file of this process. It is set after the first read.
static OPENED: OnceLock<PasswordFile> = OnceLock::new();

/// Whether the password that was read last ends in white space, which an editor does not show.
static ENDS_IN_SPACE: AtomicBool = AtomicBool::new(false);

/// The user that was read last, or an empty string. In a file with another layout than expected,
/// that line is the password.
static USER: Mutex<String> = Mutex::new(String::new());

/// PostgreSQL truncates the name of a user to 63 bytes, at the start of a character.
const MIN_TRUNCATED_LENGTH: usize = 60;

/// A password file, which is read again for each connection.
#[derive(Clone)]
pub(crate) struct PasswordFile {
    pub(crate) path: PathBuf,
    /// The contents of a pipe, such as `<(pass show redis)`, which can be read only once.
    pub(crate) piped: Option<Credentials>,
}

impl PasswordFile {
    /// Reads the file, unless this process has done so before. Only this first read compares the
    /// file's user with those of `urls`, because a rotation can change the user.
    pub(crate) async fn open(path: PathBuf, urls: &[String]) -> io::Result<&'static Self> {
        if let Some(file) = Self::opened() {
            return Ok(file);
        }
        let is_file = path.is_file();
        let mut file = Self { path, piped: None };
        let credentials = file.clone().read().await?;
        let (user, _) = &credentials;
        let words = urls.iter().flat_map(|text| text.split_whitespace());
        if !user.is_empty() && words.filter_map(user_in).any(|other| other != *user) {
            return Err(io::Error::other(format!(
                "{} has two lines, so its first line is taken as the user, but the URL names \
                 another user: keep only the password in the file, or remove the user from the URL",
                file.path.display()
            )));
        }
        file.piped = (!is_file).then_some(credentials);
        Ok(file.install())
    }

    /// Registers this as the password file of the process.
    pub(crate) fn install(self) -> &'static Self {
        OPENED.get_or_init(|| self)
    }

    pub(crate) fn opened() -> Option<&'static Self> {
        OPENED.get()
    }

    /// A hint for an authentication error: the file's path, whether it has named the user, and
    /// whether the password ends in a space.
    pub(crate) fn describe(&self) -> String {
        let space = match ENDS_IN_SPACE.load(Ordering::Relaxed) {
            true => ", and ends in a space",
            false => "",
        };
        let user = match lock(&USER).is_empty() {
            true => "",
            false => "; the first line of that file was taken as the user",
        };
        format!(
            "the password was read from {}{space}{user}",
            self.path.display()
        )
    }

    pub(crate) async fn read(self) -> io::Result<Credentials> {
        match self.piped {
            Some(credentials) => Ok(credentials),
            // The file system may block.
            None => tokio::task::spawn_blocking(move || read_credentials(&self.path)).await?,
        }
    }
}

/// The user in a URL, or in a setting such as `user=app`.
fn user_in(word: &str) -> Option<String> {
    let word = word.trim_matches(['"', '\'']);
    if let Some(user) = word.strip_prefix("user=") {
        return Some(user.trim_start_matches('\'').to_owned());
    }
    let url = UrlParts::split(word.trim_start_matches("jdbc:"));
    let parameter = url.parameters().find(|(name, _)| *name == "user");
    let user = match parameter {
        Some((_, user)) => user,
        None => url.credentials?.split(':').next()?,
    };
    let user = percent_decode_str(user).decode_utf8_lossy();
    (!user.is_empty()).then(|| user.into_owned())
}

/// Removes the user of the password file from a message. PostgreSQL and its poolers quote the name
/// of a user that they reject.
pub(crate) fn hide_user(text: &str) -> String {
    let user = lock(&USER).clone();
    // These are no secrets, and a key or the table often has the same name as the user.
    let is_public = user == "fencelock" || std::env::args_os().any(|argument| argument == *user);
    match user.is_empty() || is_public {
        true => text.to_owned(),
        false => hide(&user, text),
    }
}

/// Replaces `user` between quotes, or as the word after a colon. Elsewhere, the same letters are an
/// ordinary word, or part of a key.
fn hide(user: &str, mut text: &str) -> String {
    const QUOTES: [char; 4] = ['"', '\'', '«', '»'];
    let mut hidden = String::new();
    while let Some(character) = text.chars().next() {
        let pairs = text.chars().zip(user.chars());
        let common = pairs.take_while(|(left, right)| left == right);
        let length = common.map(|(character, _)| character.len_utf8()).sum();
        let (_, rest) = text.split_at(length);
        let is_quoted = hidden.trim_end().ends_with(QUOTES);
        let follows_colon = hidden.ends_with(": ");
        let is_whole = length == user.len()
            && ((is_quoted && rest.trim_start_matches([' ', '\\']).starts_with(QUOTES))
                || (follows_colon && !rest.starts_with(char::is_alphanumeric)));
        let is_truncated = (is_quoted || follows_colon) && length >= MIN_TRUNCATED_LENGTH;
        if is_whole || is_truncated {
            hidden.push_str("<the first line of the password file>");
            text = rest;
        } else {
            hidden.push(character);
            (_, text) = text.split_at(character.len_utf8());
        }
    }
    hidden
}

fn read_credentials(file: &Path) -> io::Result<Credentials> {
    let failed = |why: &dyn Display| {
        let mut file = file.to_string_lossy();
        if file.contains("://") {
            // Do not print the URL, because it may contain the password.
            file = "a URL (expected a file path)".into();
        }
        io::Error::other(format!("cannot read a password from {file}: {why}"))
    };
    let bytes = read_credentials_file(file).map_err(|error| failed(&error))?;
    let (user, password) = parse(&bytes).map_err(|why| failed(&why))?;
    ENDS_IN_SPACE.store(password.ends_with(char::is_whitespace), Ordering::Relaxed);
    lock(&USER).clone_from(&user);
    Ok((user, password))
}

/// Parses a user name and a password on separate lines, or a single line with the password of the
/// URL's user. Trailing blank lines are ignored. Other spaces and quotes are part of the password.
fn parse(bytes: &[u8]) -> Result<Credentials, &'static str> {
    // A byte order mark can select UTF-16, which Windows PowerShell writes.
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        return Err("the file is not valid text: save it as UTF-8");
    }
    let text = text.replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).map(str::to_owned);
    let first = lines.next().unwrap_or_default();
    let mut lines = lines.filter(|line| !line.trim().is_empty());
    match lines.next() {
        Some(_) if lines.next().is_some() => Err(
            "the file has more than two lines: keep only the password, or the user and then the \
             password",
        ),
        Some(password) => Ok((first, password)),
        None if first.is_empty() => Err("the file is empty"),
        None => Ok((String::new(), first)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(user: &str, password: &str) -> Result<Credentials, &'static str> {
        Ok((user.to_owned(), password.to_owned()))
    }

    #[test]
    fn a_password_file_has_one_or_two_lines() {
        assert_eq!(parse(b"pass word "), pair("", "pass word "));
        assert_eq!(parse(b"password\n"), pair("", "password"));
        assert_eq!(parse(b"user\r\npassword\r\n"), pair("user", "password"));
        assert_eq!(parse(b""), Err("the file is empty"));
        assert_eq!(parse(b"user\rpassword\r"), pair("user", "password"));
        for file in [
            "word\n\n",
            "word\n  \n",
            "word\r",
            "word\r\r\n\r\n",
            "\nword\n",
        ] {
            assert_eq!(parse(file.as_bytes()), pair("", "word"), "{file:?}");
        }
        assert_eq!(parse(b"user\r\r\nword\n\n"), pair("user", "word"));
        assert_eq!(parse(b"\n\n"), Err("the file is empty"));
    }

    #[test]
    fn a_user_is_hidden_only_where_a_server_names_it() {
        let text = "no such user: lock; role \"lock\" cannot lock \"locks\"";
        let hidden = hide("lock", text).replace("the first line of the password file", "");
        assert_eq!(
            hidden,
            "no such user: <>; role \"<>\" cannot lock \"locks\""
        );
    }

    #[test]
    fn a_key_that_contains_the_user_is_left_alone() {
        let text = "lock \"app:new\" is busy, and so are \"app-2\" and \"shop:app\"";
        assert_eq!(hide("app", text), text);
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_the_password() {
        let text = "\u{feff}pässword\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        let files: [Vec<u8>; 3] = [
            text.into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ];
        for file in files {
            assert_eq!(parse(&file), pair("", "pässword"), "{file:?}");
        }
    }

    #[test]
    fn invalid_text_is_rejected_and_not_repaired() {
        // Latin-1, and UTF-16 with half a code unit or half a surrogate pair.
        for file in [&b"p\xe4ssword"[..], b"\xff\xfep\0w", b"\xff\xfep\0\0\xd8"] {
            assert!(parse(file).unwrap_err().contains("UTF-8"), "{file:?}");
        }
        assert_eq!(parse("\u{fffd}".as_bytes()), pair("", "\u{fffd}"));
    }
}
