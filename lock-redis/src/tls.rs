//! TLS with redis-rs. It reads the CAs of the system itself, and lets rustls choose the
//! crypto provider.

use redis::{ErrorKind, RedisResult};

/// Prevents rustls from panicking because it has no default provider.
pub(crate) fn ensure_provider() -> RedisResult<()> {
    lock_tls::ensure_default_provider()
        .map_err(|advice| (ErrorKind::InvalidClientConfig, advice).into())
}
