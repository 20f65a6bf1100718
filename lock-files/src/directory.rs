//! Checks that the directory of the locks is safe to use, and names the files in it.

use std::fs::{self, File, Metadata};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::backend::kit::warn;
use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind, LockKey};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use crate::error::{failed, of_kind};
use crate::os;

/// The characters that must be encoded in the path of a URL.
const RESERVED_IN_PATH: &AsciiSet = &CONTROLS.add(b' ').add(b'#').add(b'%').add(b'?');

#[derive(Debug)]
pub(crate) struct Directory {
    /// An absolute path.
    pub(crate) path: PathBuf,
    allows_network: bool,
    is_checked: AtomicBool,
    warning: Once,
}

impl Directory {
    pub(crate) const fn new(path: PathBuf, allows_network: bool) -> Self {
        Self {
            path,
            allows_network,
            is_checked: AtomicBool::new(false),
            warning: Once::new(),
        }
    }

    /// Returns whether the directory is missing, and warns once. For calls that must not create it:
    /// if root made the call, root would own the directory.
    pub(crate) fn warn_if_missing(&self) -> bool {
        let is_missing =
            !self.is_checked.load(Ordering::Relaxed) && matches!(self.path.try_exists(), Ok(false));
        if is_missing {
            let path = self.path.display();
            self.warning.call_once(|| {
                warn(&format!(
                    "the directory {path} is missing, so it has no locks"
                ))
            });
        }
        is_missing
    }

    /// Calls [`prepare`](Self::prepare), unless that has succeeded before.
    pub(crate) fn prepare_once(&self) -> Result<(), BackendError> {
        if !self.is_checked.load(Ordering::Relaxed) {
            self.prepare()?;
        }
        Ok(())
    }

    /// Creates the directory if it is missing, and checks that it can hold locks.
    pub(crate) fn prepare(&self) -> Result<Metadata, BackendError> {
        self.create_and_check()
            .map_err(|error| error.with_cause(BackendErrorCause::Directory))
    }

    fn create_and_check(&self) -> Result<Metadata, BackendError> {
        let (path, name) = (&self.path, self.path.display());
        let created = os::create_private_directory(path);
        created.map_err(|error| failed("create the directory", path, error))?;
        let unreadable = |error| failed("read the directory", path, error);
        self.refuse_network(os::network_file_system(path).map_err(unreadable)?)?;
        let found = fs::metadata(path).map_err(unreadable)?;
        if os::is_writable_by_all(&found) {
            return Err(BackendError::permanent(format!(
                "all users can write to {name}, and could delete its locks: use a directory that \
                 only one user can write to, or a group's directory with the mode 2770"
            )));
        }
        self.is_checked.store(true, Ordering::Relaxed);
        Ok(found)
    }

    /// `kind` is the type of the file system, if other machines may use it too.
    fn refuse_network(&self, kind: Option<String>) -> Result<(), BackendError> {
        let Some(kind) = kind.filter(|_| !self.allows_network) else {
            return Ok(());
        };
        let path = percent_encode(self.path.as_os_str().as_encoded_bytes(), RESERVED_IN_PATH);
        Err(BackendError::permanent(format!(
            "{} is on a network file system ({kind}), where two machines can get the same file \
             lock and have different clocks: use a local directory or a server. If only this \
             machine uses it, name it with the URL file://{path}?allow_network=true",
            self.path.display()
        )))
    }

    /// The file of `key`. The name is a hash, so no key can choose a path.
    pub(crate) fn file_of(&self, key: &LockKey) -> PathBuf {
        let hash = sha1_smol::Sha1::from(key.as_str()).digest();
        self.path.join(format!("{hash}.lock"))
    }

    /// The paths of all files that are named like locks.
    pub(crate) fn lock_files(&self) -> Result<impl Iterator<Item = PathBuf>, BackendError> {
        self.files(40, ".lock")
    }

    /// The paths whose name is `digits` hex digits followed by `ending`.
    pub(crate) fn files(
        &self,
        digits: usize,
        ending: &'static str,
    ) -> Result<impl Iterator<Item = PathBuf>, BackendError> {
        let entries = fs::read_dir(&self.path);
        let entries = entries.map_err(|error| failed("read the directory", &self.path, error))?;
        Ok(entries.flatten().filter_map(move |entry| {
            let name = entry.file_name();
            is_hex(name.to_str()?.strip_suffix(ending)?, digits).then(|| entry.path())
        }))
    }

    /// Creates the file at `path`. Returns `None` if it exists.
    pub(crate) fn create(&self, path: &Path) -> Result<Option<File>, BackendError> {
        // The directory may have been deleted, or replaced.
        let directory = self.prepare()?;
        let mut options = os::open_options();
        let file = match options.read(true).write(true).create_new(true).open(path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(None),
            created => created.map_err(|error| failed("create", path, error))?,
        };
        os::share_with_group(&file, &directory).map_err(|error| failed("share", path, error))?;
        Ok(Some(file))
    }

    /// Waits until the file at `path` and its name are synced to disk.
    pub(crate) fn sync(&self, path: &Path) -> Result<(), BackendError> {
        let file = os::open_options().write(true).open(path);
        let synced = file.and_then(|file| file.sync_data());
        let synced = synced.and_then(|()| os::sync_directory(&self.path));
        synced.map_err(|error| of_kind(BackendErrorKind::Unknown, "sync", path, error))
    }
}

pub(crate) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_file_system_is_refused_with_the_reason_unless_it_is_allowed() {
        let nfs = |allows| Directory::new("/nas".into(), allows).refuse_network(Some("NFS".into()));
        let error = nfs(false).unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent);
        assert!(error.to_string().contains("(NFS), where two machines"));
        nfs(true).unwrap();
    }

    /// The user of `fencelock --local` has no URL to which a parameter could be added.
    #[cfg(unix)]
    #[test]
    fn the_error_for_a_network_file_system_has_the_whole_url_that_allows_it() {
        let path = std::path::PathBuf::from("/nas/a b?%41/.local");
        let directory = Directory::new(path.clone(), false);
        let error = directory.refuse_network(Some("NFS".into())).unwrap_err();
        let text = error.to_string();
        let url = text.rsplit(' ').next().unwrap();
        assert_eq!(crate::url::parse(url).unwrap(), (path, true));
    }
}
