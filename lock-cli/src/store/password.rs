//! The file of `--password-file`.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use fencelock::backend::kit::read_credentials_file;

/// User and password.
pub(crate) type Credentials = (String, String);

/// The password file of this process. It is set after the first read.
static OPENED: OnceLock<PasswordFile> = OnceLock::new();

/// Whether the password that was read last ends in white space, which an editor does not show.
static ENDS_IN_SPACE: AtomicBool = AtomicBool::new(false);

/// A password file, which is read again for each connection.
#[derive(Clone)]
pub(crate) struct PasswordFile {
    pub(crate) path: PathBuf,
    /// The contents of a pipe, such as `<(pass show redis)`, which can be read only once.
    pub(crate) piped: Option<Credentials>,
}

impl PasswordFile {
    /// Reads the file, unless this process has done so before.
    pub(crate) async fn open(path: PathBuf) -> io::Result<&'static Self> {
        if let Some(file) = Self::opened() {
            return Ok(file);
        }
        let is_file = path.is_file();
        let mut file = Self { path, piped: None };
        let credentials = file.clone().read().await?;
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

    /// A hint for an authentication error: the file's path, and whether the password ends in a
    /// space.
    pub(crate) fn describe(&self) -> String {
        let space = match ENDS_IN_SPACE.load(Ordering::Relaxed) {
            true => ", and ends in a space",
            false => "",
        };
        format!("the password was read from {}{space}", self.path.display())
    }

    pub(crate) async fn read(self) -> io::Result<Credentials> {
        match self.piped {
            Some(credentials) => Ok(credentials),
            // The file system may block.
            None => tokio::task::spawn_blocking(move || read_credentials(&self.path)).await?,
        }
    }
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
    Ok((user, password))
}

/// Parses a user name and a password on separate lines, or a single line with the password of the
/// URL's user. Trailing blank lines are ignored. Other spaces and quotes are part of the password.
fn parse(bytes: &[u8]) -> Result<Credentials, &'static str> {
    let text = decode(bytes).ok_or("the file is not valid text: save it as UTF-8")?;
    let text = text.replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).map(str::to_owned);
    let first = lines.next().unwrap_or_default();
    match lines.find(|line| !line.trim().is_empty()) {
        Some(password) => Ok((first, password)),
        None if first.is_empty() => Err("the file is empty"),
        None => Ok((String::new(), first)),
    }
}

/// UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes.
fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let units: Vec<_> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok()?,
    };
    Some(text)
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
        assert!(parse(b"p\xe4ssword").unwrap_err().contains("UTF-8"));
    }
}
