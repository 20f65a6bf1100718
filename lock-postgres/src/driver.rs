//! What the store needs of a client library. tokio-postgres and sqlx provide it.

use std::fmt::Display;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::BackendError;
use lock_core::backend::force::{Finding, Verdict};

use crate::error::Failure;
use crate::statement::{Argument, Text};

/// Gets the messages that a connection listens to: the sender's process, and the payload.
pub(crate) type OnMessage = Box<dyn FnMut(i64, &str) + Send>;

/// Outside the calls for a lock, another login starts after this time beside one that hangs, unless
/// the URL has a `connect_timeout`.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long opening a connection may take, unless the URL has a `connect_timeout`. A server that
/// sleeps while it is not used needs several seconds. The limit grows after a timeout.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Opens connections to one database. It displays the hosts, without secrets.
#[async_trait]
pub(crate) trait Driver: Display + Send + Sync + 'static {
    /// Opens a connection on the current runtime, to a server that accepts writes.
    async fn open(&self, on_message: OnMessage) -> Result<Box<dyn Connection>, BackendError>;

    /// After this time, another login starts beside one that hangs, as at a proxy in a failover.
    fn connect_timeout(&self) -> Duration {
        CONNECT_TIMEOUT
    }

    /// Whether a connection sends a request before the last one has its answer. If not,
    /// [`Connection::query`] also takes several statements, and sends them as one request.
    fn pipelines(&self) -> bool {
        true
    }

    /// Connects to each of several hosts.
    async fn diagnose_hosts(&self) -> Vec<Finding> {
        Vec::new()
    }

    /// Whether the connections are encrypted, or need not be.
    fn diagnose_tls(&self) -> Finding {
        let (text, advice) = ("the application's client decides", "check its sslmode");
        Finding::new("tls", Verdict::Unknown, text, advice)
    }
}

/// An open connection. Several requests can use it at the same time. Dropping it closes it.
#[async_trait]
pub(crate) trait Connection: Send + Sync {
    /// Runs one statement. Its text may contain an owner, and is not logged.
    async fn query(&self, text: &str) -> Result<Vec<Row>, Failure>;

    /// Runs statements without secrets, in one transaction.
    async fn execute(&self, text: &str) -> Result<(), Failure>;

    /// Without pipelining, waits for the answers to all earlier requests, also dropped ones.
    async fn idle(&self) {}

    /// Without pipelining, whether the next answer is not overdue, judged by the last round trip.
    fn is_on_time(&self) -> bool {
        false
    }

    fn is_closed(&self) -> bool;

    /// Waits until the connection is closed.
    async fn closed(&self);

    /// The connection, if it is known to lead to the server itself and not to a pooler.
    fn as_direct(&self) -> Option<&dyn Direct>;
}

/// A connection with a session of its own, which limits its waits for rows.
#[async_trait]
pub(crate) trait Direct: Send + Sync {
    /// Whether the user had the permission for the functions of advisory locks at the login.
    fn has_advisory_locks(&self) -> bool;

    /// Runs a statement that the session keeps, so that the server gets only the arguments.
    async fn run(&self, text: &Text, arguments: &[Argument]) -> Result<Vec<Row>, Failure>;
}

/// A row of an answer.
pub(crate) struct Row(pub(crate) Vec<Value>);

pub(crate) enum Value {
    /// Also a value of a type that this crate does not read.
    Null,
    /// Also a boolean.
    Number(i64),
    /// Also a text.
    Bytes(Vec<u8>),
}

impl Row {
    pub(crate) fn number(&self, column: usize) -> Option<i64> {
        match self.0.get(column)? {
            Value::Number(number) => Some(*number),
            _ => None,
        }
    }

    /// 0 for null and for a negative number.
    pub(crate) fn unsigned(&self, column: usize) -> u64 {
        u64::try_from(self.number(column).unwrap_or_default()).unwrap_or_default()
    }

    pub(crate) fn is_true(&self, column: usize) -> bool {
        self.number(column) == Some(1)
    }

    pub(crate) fn bytes(&self, column: usize) -> Option<&[u8]> {
        match self.0.get(column)? {
            Value::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    pub(crate) fn text(&self, column: usize) -> Option<&str> {
        std::str::from_utf8(self.bytes(column)?).ok()
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self::Number(flag.into())
    }
}

impl From<i32> for Value {
    fn from(number: i32) -> Self {
        Self::Number(number.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Bytes(text.into_bytes())
    }
}
