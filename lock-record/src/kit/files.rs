//! Checks the size of a file before a client library reads it without a size limit.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, IsTerminal as _, Read as _};
use std::path::Path;

/// A kubeconfig file with thousands of clusters is about a tenth of this size.
const MAX_BYTES: u64 = 64 << 20;

/// Checks the size of a file before a store's client library reads it without a limit. Rejects a
/// huge file, or an endless device such as `/dev/zero`. This function does blocking I/O.
///
/// A pipe or a terminal always passes the check, because reading it would consume the input that
/// the client library needs. A file that cannot be read passes too, because the client library
/// reports that error if it needs the file.
///
/// # Errors
///
/// If the file has more than 64 MiB. The error does not name the path.
pub fn check_file_size(path: impl AsRef<Path>) -> io::Result<()> {
    if size(path.as_ref()).is_ok_and(|bytes| bytes > MAX_BYTES) {
        let message = "it is larger than 64 MiB";
        return Err(io::Error::new(ErrorKind::FileTooLarge, message));
    }
    Ok(())
}

/// The size of a file. A device is read to measure it, up to just beyond the limit.
fn size(path: &Path) -> io::Result<u64> {
    let metadata = fs::metadata(path)?;
    if !is_device(&metadata) {
        return Ok(metadata.len());
    }
    let device = File::open(path)?;
    if device.is_terminal() {
        return Ok(0);
    }
    io::copy(&mut device.take(MAX_BYTES + 1), &mut io::sink())
}

#[cfg(unix)]
fn is_device(metadata: &Metadata) -> bool {
    use std::os::unix::fs::FileTypeExt as _;

    metadata.file_type().is_char_device() || metadata.file_type().is_block_device()
}

#[cfg(not(unix))]
const fn is_device(_: &Metadata) -> bool {
    false
}
