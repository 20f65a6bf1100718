//! Connections through tokio-postgres.

mod answers;
mod connection;
mod connector;
mod hosts;
mod pooler;
mod serial;
mod tls;

pub(crate) use self::answers::{failure, query};
pub(crate) use self::connector::Connector;
