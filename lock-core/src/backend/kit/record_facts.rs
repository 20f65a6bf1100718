//! What lock-record tells lock-testkit, which does not depend on it.

use std::time::Duration;

/// Describes a backend on a record store, for the macro `backend_tests!`.
#[derive(Debug, Clone, Copy)]
pub struct RecordFacts {
    /// How much later than its ttl an entry may expire. `None` if the store's clock is not used.
    pub lateness: Option<Duration>,
}
