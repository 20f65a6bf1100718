//! The traits that the store requires from a client library. They are implemented for
//! tokio-postgres and sqlx.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::BackendError;
use lock_core::backend::force::{Finding, Verdict};

use crate::error::Failure;
use crate::request::Request;
use crate::row::Row;

/// A callback for each notification on a connection, with the sender's process ID and the payload.
pub(crate) type OnMessage = Box<dyn FnMut(i64, &str) + Send>;

/// Outside lock operations, a second login starts concurrently once the first has hung for this
/// long, unless the URL has a `connect_timeout`.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long opening a connection may take, unless the URL has a `connect_timeout`. A server that is
/// suspended while idle needs several seconds to resume. The limit grows after a timeout.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Opens connections to one database. `Display` prints the hosts, without secrets.
#[async_trait]
pub(crate) trait Driver: Display + Send + Sync + 'static {
    /// Opens a connection on the current runtime, to a server that accepts writes.
    async fn open(&self, on_message: OnMessage) -> Result<Box<dyn Connection>, BackendError>;

    /// A second login starts concurrently once the first has hung for this long, as it can at a
    /// proxy during a failover.
    fn connect_timeout(&self) -> Duration {
        CONNECT_TIMEOUT
    }

    /// Tests the connection to each host, if there are several.
    async fn diagnose_hosts(&self) -> Vec<Finding> {
        Vec::new()
    }

    /// Reports whether the connections are encrypted, or need no encryption.
    fn diagnose_tls(&self) -> Finding {
        let (text, advice) = (
            "encryption depends on the settings of the \
            application's client",
            "check its sslmode",
        );
        Finding::new("tls", Verdict::Unknown, text, advice)
    }
}

/// An open connection. Several requests can use it at the same time. Dropping it closes it.
#[async_trait]
pub(crate) trait Connection: Send + Sync {
    /// Runs one statement without secrets.
    async fn query(&self, text: &str) -> Result<Vec<Row>, Failure>;

    /// Runs statements without secrets, in one transaction.
    async fn execute(&self, text: &str) -> Result<(), Failure>;

    /// Runs a call in a transaction of its own, and [verifies](Request::verify) the reply.
    async fn call(&self, call: Call) -> Result<Vec<Row>, Failure>;

    /// Tests whether [calls by name](Call::is_by_name) work. If not, the connection must be closed.
    async fn accepts_names(&self) -> bool {
        true
    }

    /// Whether the connection works although a caller has waited in vain for this time, because its
    /// call had to wait for earlier requests.
    fn is_on_time(&self, _waited: Duration) -> bool {
        false
    }

    /// An estimate of how long a new call waits until it is sent, if the connection has `load`
    /// other calls.
    fn expected_wait(&self, _load: usize) -> Duration {
        Duration::ZERO
    }

    /// Whether the next reply can be expected to belong to the next request.
    fn is_in_step(&self) -> bool;

    fn is_closed(&self) -> bool;

    /// Waits until the connection is closed.
    async fn closed(&self);

    /// Whether the connection is known to go directly to the server, and not to a pooler. It then
    /// has a dedicated session, with a timeout for waiting on row locks.
    fn is_direct(&self) -> bool {
        false
    }

    /// Whether the connection is direct, and its user had permission to call the advisory lock
    /// functions at login.
    fn has_advisory_locks(&self) -> bool {
        false
    }
}

/// A request, and how to send it if the connection is not direct.
pub(crate) struct Call {
    pub(crate) request: Arc<Request>,
    /// Whether it goes ahead of the other calls that wait for the connection.
    pub(crate) is_renewal: bool,
    /// Whether it runs a prepared statement, and can share a request. Otherwise its whole text is
    /// sent alone.
    pub(crate) is_by_name: bool,
}
