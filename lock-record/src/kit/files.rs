//! A size limit for the files that kube and object_store read. They have none, and would read
//! `/dev/zero` until the memory is full.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

/// A kubeconfig file with thousands of clusters is about a tenth of this size.
const MAX_BYTES: u64 = 64 << 20;

/// Rejects a huge file, or an endless device. This function does blocking I/O.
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
    #[cfg(unix)]
    {
        use std::io::{IsTerminal as _, Read as _};
        use std::os::unix::fs::FileTypeExt as _;

        if metadata.file_type().is_char_device() || metadata.file_type().is_block_device() {
            let device = fs::File::open(path)?;
            if !device.is_terminal() {
                return io::copy(&mut device.take(MAX_BYTES + 1), &mut io::sink());
            }
        }
    }
    Ok(metadata.len())
}
