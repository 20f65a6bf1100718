//! Converts lock errors into I/O errors, for functions that return [`io::Result`].

use std::io;

use super::LockError;

/// For functions that return [`io::Result`]. The lock error is inside the I/O error, which has this
/// kind:
///
/// | Lock error | Kind |
/// |---|---|
/// | `Busy` | [`WouldBlock`](io::ErrorKind::WouldBlock), as for a busy file lock |
/// | `TimedOut`, `Late` | [`TimedOut`](io::ErrorKind::TimedOut) |
/// | `Invalid` | [`InvalidInput`](io::ErrorKind::InvalidInput) |
/// | `Conflict` | [`AlreadyExists`](io::ErrorKind::AlreadyExists) |
/// | `Unsupported` | [`Unsupported`](io::ErrorKind::Unsupported) |
/// | others | [`Other`](io::ErrorKind::Other) |
impl From<LockError> for io::Error {
    fn from(error: LockError) -> Self {
        let kind = match error {
            LockError::Invalid { .. } => io::ErrorKind::InvalidInput,
            LockError::Busy { .. } => io::ErrorKind::WouldBlock,
            LockError::TimedOut { .. } | LockError::Late { .. } => io::ErrorKind::TimedOut,
            LockError::Conflict { .. } => io::ErrorKind::AlreadyExists,
            LockError::Unsupported { .. } => io::ErrorKind::Unsupported,
            LockError::Backend { .. }
            | LockError::Unknown { .. }
            | LockError::Store { .. }
            | LockError::Lost { .. }
            | LockError::TooManyStarts { .. }
            | LockError::Stopped { .. }
            | LockError::Closed { .. }
            | LockError::NoRuntime { .. }
            | LockError::Entropy { .. } => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::holder::Holder;
    use crate::types::key::LockKey;

    #[test]
    fn an_io_error_keeps_the_lock_error_inside() {
        let key = LockKey::new("a").unwrap();
        let holder = Holder::new();
        for (error, kind) in [
            (LockError::invalid("key", "x"), io::ErrorKind::InvalidInput),
            (
                LockError::Busy {
                    key: key.clone(),
                    holder: holder.clone(),
                    in_this_process: false,
                },
                io::ErrorKind::WouldBlock,
            ),
            (
                LockError::TimedOut {
                    key: key.clone(),
                    waited: Duration::ZERO,
                    holder,
                    in_this_process: false,
                },
                io::ErrorKind::TimedOut,
            ),
            (LockError::Closed { key }, io::ErrorKind::Other),
        ] {
            let text = error.to_string();
            let converted = (|| -> io::Result<()> { Err(error)? })().unwrap_err();
            assert_eq!((converted.kind(), converted.to_string()), (kind, text));
            assert!(
                converted
                    .get_ref()
                    .is_some_and(|inner| inner.is::<LockError>())
            );
        }
    }
}
