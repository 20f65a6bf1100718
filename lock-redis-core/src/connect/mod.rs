//! What to connect to, and how to open one connection.

pub(crate) mod addresses;
#[cfg(feature = "tls")]
mod certificates;
pub(crate) mod dial;
pub(crate) mod endpoint;
pub(crate) mod server_url;
pub(crate) mod settings;
