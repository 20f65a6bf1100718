//! A bearer token from a file that may be rotated.
//!
//! kube can read such a file too, but fails on a final newline, which client-go trims.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use http::HeaderValue;
use kube::config::AuthInfo;
use lock_core::backend::Moment;
use lock_core::backend::kit::{lock, read_credentials_file};

/// The same interval as in kube.
const RELOAD_INTERVAL: Duration = Duration::from_secs(50);

pub(crate) struct TokenFile {
    path: PathBuf,
    /// The `Authorization` header, and when the file was last read.
    cached: Mutex<(HeaderValue, Moment)>,
}

impl TokenFile {
    /// Takes the token file out of `user`, unless kube prefers other credentials of that user.
    pub(crate) fn take_from(user: &mut AuthInfo) -> io::Result<Option<Self>> {
        let has_password = user.username.is_some() && user.password.is_some();
        let is_unused = has_password || user.auth_provider.is_some() || user.token.is_some();
        let Some(path) = user.token_file.take_if(|_| !is_unused).map(PathBuf::from) else {
            return Ok(None);
        };
        // The file takes precedence over a credential plugin.
        user.exec = None;
        let cached = Mutex::new((read_header(&path)?, Moment::now()));
        Ok(Some(Self { path, cached }))
    }

    /// The value of the `Authorization` header. The last token stays in use while the file cannot
    /// be read, because some programs delete it after they have started.
    pub(crate) fn header(&self) -> HeaderValue {
        let mut cached = lock(&self.cached);
        let (header, read_at) = &mut *cached;
        if read_at.elapsed() >= RELOAD_INTERVAL {
            if let Ok(reloaded) = read_header(&self.path) {
                *header = reloaded;
            }
            *read_at = Moment::now();
        }
        header.clone()
    }
}

fn read_header(path: &Path) -> io::Result<HeaderValue> {
    let token = read_credentials_file(path)?;
    let mut header = HeaderValue::from_bytes(&[b"Bearer ", token.trim_ascii()].concat())
        .map_err(|_| io::Error::other("the token has several lines or a control character"))?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::fs;

    use lock_testkit::server::Directory;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_rotated_token_is_reloaded_and_a_deleted_one_stays() {
        let directory = Directory::new();
        let path = directory.path().join("token");
        fs::write(&path, "old").unwrap();
        let mut user = AuthInfo {
            token_file: Some(path.display().to_string()),
            ..AuthInfo::default()
        };
        let file = TokenFile::take_from(&mut user).unwrap().unwrap();
        assert_eq!(file.header(), "Bearer old");

        fs::write(&path, "new\n").unwrap();
        sleep(RELOAD_INTERVAL).await;
        assert_eq!(file.header(), "Bearer new");

        fs::remove_file(&path).unwrap();
        sleep(RELOAD_INTERVAL).await;
        assert_eq!(file.header(), "Bearer new");
        assert!(file.header().is_sensitive());
    }
}
