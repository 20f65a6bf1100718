//! What to connect to, and the connection to one server.

pub(crate) mod connection;
pub(crate) mod credentials;
pub(crate) mod endpoint;
pub(crate) mod repetition;
pub(crate) mod resolver;
pub(crate) mod runtimes;
pub(crate) mod server_url;
pub(crate) mod settings;
pub(crate) mod silence;
