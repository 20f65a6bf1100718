//! Opening a directory, by its path or by a URL.

use std::path::{Path, PathBuf};

use lock_core::backend::{BackendError, BackendErrorKind};

use crate::backend::FileBackend;
use crate::client::Client;
use crate::directory::Directory;
use crate::url;

/// The settings of a [`FileBackend`].
///
/// | Directory | Result |
/// |---|---|
/// | missing | is created for the calling user, with the mode 0700. `fencelock status`, `list` and `release` only warn. `check` and `watch` create it, so run them as the user of the locks |
/// | of a group, with the mode 2770 | the users of this group share the locks, whatever their umask |
/// | shared by an ACL alone | works only for the first user |
/// | of another user | if root uses it, the files that root leaves there belong to that user |
/// | writable by all users, such as `/tmp` itself | is rejected |
/// | on NFS, SMB, FUSE, 9p, virtiofs or a cluster file system | is rejected, unless the URL has `?allow_network=true` |
#[derive(Debug, Clone)]
#[must_use = "call connect"]
pub struct FileBackendBuilder {
    /// The directory, and whether it may be on a network file system.
    target: Result<(PathBuf, bool), BackendError>,
}

impl FileBackend {
    /// Creates a backend that keeps its locks in `directory`. A missing directory is created, with
    /// access for the current user only.
    ///
    /// # Errors
    ///
    /// [`Invalid`](BackendErrorKind::Invalid) if `directory` is empty or is a URL. The other errors
    /// are the same as for [`FileBackendBuilder::connect`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the directory may or may not have been created.
    ///
    /// ```
    /// # use lock_files::{FileBackend, lock_core::Locks};
    /// # #[fixtures::example(files)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = FileBackend::open("/var/lib/shop/locks").await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub async fn open(directory: impl AsRef<Path>) -> Result<Self, BackendError> {
        // Errors include the directory, and the URL of another store may contain a password.
        if directory.as_ref().to_string_lossy().contains("://") {
            let message = "`open` takes the path of a directory, but got a URL: pass a URL to \
                           `connect` or `builder`";
            return Err(BackendError::new(BackendErrorKind::Invalid, message));
        }
        // The locks must not move when the process changes its working directory.
        let path = std::path::absolute(directory).map_err(|error| {
            let message = format!("invalid directory for locks: {error}");
            BackendError::new(BackendErrorKind::Invalid, message)
        })?;
        let target = Ok((path, false));
        FileBackendBuilder { target }.connect().await
    }

    /// Returns a builder for the directory in a URL: `file:///directory[?allow_network=true]`.
    ///
    /// ```
    /// # use lock_files::{FileBackend, lock_core::Locks};
    /// # #[fixtures::example(files)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backend = FileBackend::builder("file:///var/lib/shop/locks").connect().await?;
    /// let locks = Locks::new(backend);
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn builder(url: impl AsRef<str>) -> FileBackendBuilder {
        let target = url::parse(url.as_ref());
        FileBackendBuilder { target }
    }
}

impl FileBackendBuilder {
    /// Creates the directory if it is missing, and checks that it is safe for locks. Also deletes
    /// the files of old locks if the periodic cleanup is due.
    ///
    /// # Errors
    ///
    /// | Kind | Cause |
    /// |---|---|
    /// | [`Invalid`](BackendErrorKind::Invalid) | the URL is invalid |
    /// | [`Permanent`](BackendErrorKind::Permanent) | the directory cannot be created, all users can write to it, or it is on a network file system |
    /// | [`Transient`](BackendErrorKind::Transient) | the disk is full or fails |
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the directory may or may not have been created.
    pub async fn connect(self) -> Result<FileBackend, BackendError> {
        let backend = self.connect_lazy()?;
        backend.client.directory.prepare()?;
        // A short-lived program would exit before a background sweep finishes.
        #[cfg(unix)]
        if let Some(sweep) = backend.client.sweep_if_due() {
            let _ = sweep.await;
        }
        Ok(backend)
    }

    /// Returns a backend that checks its directory at its first call. A missing directory is
    /// created only by an attempt to acquire a lock, or by a subscription to wake-ups.
    ///
    /// # Errors
    ///
    /// [`Invalid`](BackendErrorKind::Invalid) if the URL is invalid, and
    /// [`Transient`](BackendErrorKind::Transient) if the boot ID cannot be read at the moment.
    pub fn connect_lazy(self) -> Result<FileBackend, BackendError> {
        let (path, allows_network) = self.target?;
        Client::new(Directory::new(path, allows_network)).map(FileBackend::new)
    }
}
