//! The responses of members, and when they count as failures.

use crate::types::error::BackendError;

/// The response of a member to a request or to a batch.
pub(super) trait Answer: Send + 'static {
    /// The error, if the request has failed.
    fn error(&self) -> Option<&BackendError>;
}

impl<T: Send + 'static> Answer for Result<T, BackendError> {
    fn error(&self) -> Option<&BackendError> {
        self.as_ref().err()
    }
}

/// A batch has failed only if all of its requests have.
impl<T: Answer> Answer for Vec<T> {
    fn error(&self) -> Option<&BackendError> {
        let has_failed = self.iter().all(|answer| answer.error().is_some());
        self.first().filter(|_| has_failed)?.error()
    }
}
