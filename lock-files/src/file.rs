//! Reading and writing one file under its file lock.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::thread;

use lock_core::backend::{BackendError, BackendErrorKind};

use crate::error::{conflict, failed, of_kind};
use crate::os;

/// The size of a file is a multiple of this. So most writes need no new space on the disk.
const BLOCK: usize = 4096;

/// The maximum size of a file, which is enough for 15,000 holders.
const MAX_SIZE: usize = 8 << 20;

/// How many times the file lock is tried without sleeping. A process holds it for microseconds.
const SPINS: usize = 8;

/// A file with its file lock. Dropping it unlocks it.
pub(crate) struct LockedFile<'a> {
    file: File,
    path: &'a Path,
    size: usize,
    /// Whether the file has several hard links, as after a backup that uses them.
    pub(crate) is_linked: bool,
}

/// Opens the file at `path`. Returns `None` if there is none.
pub(crate) fn open(path: &Path) -> Result<Option<File>, BackendError> {
    open_with(os::open_options().read(true).write(true), path)
}

/// Like [`open`], and also works on a read-only mount.
pub(crate) fn open_to_read(path: &Path) -> Result<Option<File>, BackendError> {
    open_with(os::open_options().read(true), path)
}

fn open_with(options: &OpenOptions, path: &Path) -> Result<Option<File>, BackendError> {
    let error = match options.open(path) {
        Ok(file) => return Ok(Some(file)),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => error,
    };
    Err(match fs::symlink_metadata(path) {
        Ok(found) if found.is_symlink() => conflict("a symbolic link", path),
        Ok(found) if !found.is_file() => conflict("something that is not a regular file", path),
        // Another user has just created the file, and has not shared it with the group yet.
        Ok(found) if found.len() == 0 && error.kind() == ErrorKind::PermissionDenied => {
            of_kind(BackendErrorKind::Transient, "open", path, error)
        }
        _ => failed("open", path, error),
    })
}

impl<'a> LockedFile<'a> {
    /// Locks `file`, which was opened at `path`. Returns `None` if the caller must open it again:
    /// another process has its file lock, or has deleted it.
    pub(crate) fn lock(file: File, path: &'a Path) -> Result<Option<Self>, BackendError> {
        for _ in 0..SPINS {
            match file.try_lock() {
                Ok(()) => {
                    return Self {
                        file,
                        path,
                        size: 0,
                        is_linked: false,
                    }
                    .checked();
                }
                Err(TryLockError::WouldBlock) => thread::yield_now(),
                Err(TryLockError::Error(error)) => return Err(failed("lock", path, error)),
            }
        }
        Ok(None)
    }

    fn checked(mut self) -> Result<Option<Self>, BackendError> {
        let path = self.path;
        let found = self.file.metadata();
        let found = found.map_err(|error| failed("read", path, error))?;
        self.size = usize::try_from(found.len()).unwrap_or(usize::MAX);
        match os::names(&found) {
            // A grant in a deleted file would exclude no other process.
            0 => Ok(None),
            _ if !found.is_file() => Err(conflict("something that is not a regular file", path)),
            _ if self.size > MAX_SIZE => Err(conflict("a file of another program", path)),
            names => {
                self.is_linked = names > 1;
                Ok(Some(self))
            }
        }
    }

    pub(crate) fn read(&mut self) -> Result<Vec<u8>, BackendError> {
        let mut bytes = vec![0; self.size];
        let read = self.file.read_exact(&mut bytes);
        read.map_err(|error| failed("read", self.path, error))?;
        // Without a header, a hard link might lead to another program's file.
        if self.is_linked && bytes.iter().all(|byte| matches!(byte, b' ' | 0)) {
            return Err(conflict("a blank file with several hard links", self.path));
        }
        Ok(bytes)
    }

    /// Replaces the content with `text`, and pads its last block with spaces.
    pub(crate) fn write(&mut self, text: String) -> Result<(), BackendError> {
        let mut bytes = text.into_bytes();
        let size = bytes.len().next_multiple_of(BLOCK);
        if size > MAX_SIZE {
            let path = self.path.display();
            let message = format!("{path} has no room for more holders and waiters");
            return Err(BackendError::transient(message));
        }
        // Grow the file first, so that a full disk causes an error before any lock has changed.
        if let Some(missing @ 1..) = size.checked_sub(self.size) {
            let grown = self.write_at(self.size, &b" ".repeat(missing));
            grown.map_err(|error| failed("write", self.path, error))?;
        }
        bytes.append(&mut b" ".repeat(size.saturating_sub(bytes.len())));
        let written = self.write_at(0, &bytes);
        written.map_err(|error| of_kind(BackendErrorKind::Unknown, "write", self.path, error))?;
        if size < self.size {
            // Readers ignore the rest anyway.
            let _ = self.file.set_len(size as u64);
        }
        self.size = size;
        Ok(())
    }

    fn write_at(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.file.seek(SeekFrom::Start(offset as u64))?;
        self.file.write_all(bytes)
    }
}

impl Drop for LockedFile<'_> {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread has just forked shares the file lock.
        let _ = self.file.unlock();
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    fn new_file() -> tempfile::TempPath {
        tempfile::NamedTempFile::new().unwrap().into_temp_path()
    }

    #[test]
    fn a_file_that_is_deleted_between_opening_and_locking_is_not_used() {
        let path = new_file();
        let file = open(&path).unwrap().unwrap();
        fs::remove_file(&path).unwrap();
        assert!(LockedFile::lock(file, &path).unwrap().is_none());
    }

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_file_locked() {
        let path = new_file();
        let lock = || LockedFile::lock(open(&path).unwrap().unwrap(), &path).unwrap();
        let locked = lock().unwrap();
        let _copy = locked.file.try_clone().unwrap();
        assert!(lock().is_none());
        drop(locked);
        assert!(lock().is_some());
    }
}
