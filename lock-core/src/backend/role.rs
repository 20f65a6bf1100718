//! The role and identity that a server reports.

/// The result of [`LockBackend::role`](super::LockBackend::role). The default contains no
/// information.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Role {
    /// Whether the server replicates the entries of another one.
    pub is_replica: bool,
    /// An identifier that no other server has, and that is the same under all names of this one.
    pub server_id: Option<String>,
}

impl Role {
    /// Creates a role from its fields.
    #[must_use]
    pub const fn new(is_replica: bool, server_id: Option<String>) -> Self {
        Self {
            is_replica,
            server_id,
        }
    }
}
