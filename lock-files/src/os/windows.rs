//! The calls that differ between systems, on Windows. `unix.rs` describes them.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf, Prefix};
use std::time::Duration;

const FILE_FLAG_OPEN_REPARSE_POINT: u32 = 0x0020_0000;

pub(crate) fn open_options() -> OpenOptions {
    let mut options = File::options();
    options.custom_flags(FILE_FLAG_OPEN_REPARSE_POINT);
    options
}

/// The standard library does not expose the link count on Windows, so no file is ever deleted.
pub(crate) fn names(_: &Metadata) -> u64 {
    1
}

/// Directories and files inherit the permissions of their parent.
pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

pub(crate) fn is_writable_by_all(_: &Metadata) -> bool {
    false
}

pub(crate) fn share_with_group(_: &File, _: &Metadata) -> io::Result<()> {
    Ok(())
}

/// NTFS writes the name of a file together with the file.
pub(crate) fn sync_directory(_: &Path) -> io::Result<()> {
    Ok(())
}

/// The path of `file:///C:/locks` is `/C:/locks`.
pub(crate) fn path_of(bytes: Vec<u8>) -> Option<PathBuf> {
    Some(String::from_utf8(bytes).ok()?.strip_prefix('/')?.into())
}

/// The canonical path on a network drive names its server.
pub(crate) fn network_file_system(path: &Path) -> io::Result<Option<String>> {
    let path = fs::canonicalize(path)?;
    let is_shared = matches!(
        path.components().next(),
        Some(Component::Prefix(prefix)) if matches!(prefix.kind(), Prefix::VerbatimUNC(..))
    );
    Ok(is_shared.then(|| "SMB".to_owned()))
}

/// Without unsafe code, the wall clock is the only clock that processes share on Windows.
pub(crate) fn boot() -> io::Result<Option<(String, i128)>> {
    Ok(None)
}

pub(crate) fn since_boot() -> Option<Duration> {
    None
}
