//! The password file of libpq. Each line is `host:port:database:user:password`, and `*` matches
//! anything.

use std::fs;

use lock_core::backend::kit::{read_credentials_file, warn};

use super::os_user;

/// The name of such a file. It is read for each connection.
pub(crate) struct PasswordFile(pub(crate) String);

impl PasswordFile {
    /// The password of the first line that matches.
    pub(crate) fn find(
        &self,
        host: &str,
        port: u16,
        database: Option<&str>,
        user: Option<&str>,
    ) -> Option<Vec<u8>> {
        let user = user.map_or_else(os_user, str::to_owned);
        let wanted = [host, &port.to_string(), database.unwrap_or(&user), &user];
        find(&self.read()?, wanted).map(String::into_bytes)
    }

    fn read(&self) -> Option<String> {
        // Reading a pipe would block all connections.
        let metadata = fs::metadata(&self.0).ok().filter(fs::Metadata::is_file)?;
        #[cfg(unix)]
        let is_private = std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077 == 0;
        #[cfg(not(unix))]
        let is_private = metadata.is_file();
        if !is_private {
            let file = &self.0;
            warn(&format!(
                "the password file {file} is ignored until you run `chmod 600` on it"
            ));
            return None;
        }
        Some(String::from_utf8_lossy(&read_credentials_file(&self.0).ok()?).into_owned())
    }
}

fn find(text: &str, wanted: [&str; 4]) -> Option<String> {
    let lines = text.trim_start_matches('\u{feff}').lines();
    lines
        .filter(|line| !line.starts_with('#'))
        .find_map(|line| {
            let mut fields = fields(line).into_iter();
            let matches = |wanted: &&str| {
                // A line for `localhost` is also for Unix sockets.
                let is_socket = |field: &str| field == "localhost" && wanted.starts_with('/');
                fields
                    .next()
                    .is_some_and(|it| it == "*" || it == *wanted || is_socket(&it))
            };
            wanted.iter().all(matches).then(|| fields.next())?
        })
}

/// A backslash escapes the next character.
fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut field, mut characters) = (Vec::new(), String::new(), line.chars());
    while let Some(character) = characters.next() {
        match character {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            _ => field.push(character),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_matches_has_the_password() {
        let text = "\u{feff}db:5432:shop:app:a\\:b\\\\\r\n#*:*:*:*:comment\r\n\r\nshort:*\n\
                    localhost:*:*:app:local\n\\:\\:1:*:*:*:six\n*:*:*:app:any";
        let find = |host, user| find(text, [host, "5432", "shop", user]);
        assert_eq!(find("db", "app").unwrap(), "a:b\\");
        assert_eq!(find("/run/postgresql", "app").unwrap(), "local");
        assert_eq!(find("::1", "cron").unwrap(), "six");
        assert_eq!(find("short", "app").unwrap(), "any");
        assert_eq!(find("db", "cron"), None);
    }
}
