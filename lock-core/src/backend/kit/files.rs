//! Reads the credential files that settings refer to.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

const MAX_BYTES: u64 = 4 << 20;

/// Reads a file with a password, a key or certificates. It blocks.
///
/// # Errors
///
/// If the file cannot be read, or has more than 4 MiB. The error does not name the path.
pub fn read_credentials_file(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::open(path)?.take(MAX_BYTES + 1), Vec::new());
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        return Err(io::Error::new(
            ErrorKind::FileTooLarge,
            "it is larger than 4 MiB",
        ));
    }
    Ok(bytes)
}
