//! What to connect to, and the connection to one server.

pub(crate) mod addresses;
pub(crate) mod connection;
pub(crate) mod endpoint;
pub(crate) mod repetition;
pub(crate) mod server_url;
pub(crate) mod settings;
