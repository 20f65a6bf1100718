//! The strict mode, in which a slow machine neither excuses a failure nor shortens a case.

/// Whether the environment variable `FENCELOCK_STRICT` turns the strict mode on.
pub(crate) fn is_strict() -> bool {
    std::env::var_os("FENCELOCK_STRICT").is_some_and(|value| !value.is_empty() && value != "0")
}
