//! The store's response to a renewal or a release.

/// Whether an entry belongs to the owner of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Ownership {
    /// The entry belongs to the owner. In the response to a release: it did, and has been deleted.
    Held,
    /// There is no entry.
    Absent,
    /// The entry belongs to another owner.
    Taken,
}
