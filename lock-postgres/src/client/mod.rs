//! Connections through tokio-postgres.

mod answers;
mod connection;
mod connector;
mod direct;
mod hosts;
mod pooled;
mod pooler;
mod tls;
mod writable;

pub(crate) use self::answers::{failure, query};
pub(crate) use self::connector::Connector;
