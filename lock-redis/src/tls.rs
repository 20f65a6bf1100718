//! TLS with redis-rs. It reads the CAs of the system itself, and lets rustls choose the
//! crypto provider.

use redis::{ErrorKind, RedisResult};

/// Fails if rustls would panic.
pub(crate) fn check_provider() -> RedisResult<()> {
    lock_tls::check_default_provider()
        .map_err(|advice| (ErrorKind::InvalidClientConfig, advice).into())
}
