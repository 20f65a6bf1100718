//! Runs all suites for a store behind a TCP port, given only its server command and a client.
//!
//! | File | Job |
//! |---|---|
//! | `mod.rs` | the trait that the author of a store implements |
//! | `macros.rs` | finds out which traits the backend implements |
//! | `store.rs` | passes each case to the runner |
//! | `server.rs` | starts, stops and stalls the server |
//! | `fixture.rs` | the `Fixture` and the `Deployment` that are derived from the trait |
//! | `profile.rs` | measures what the store and its hooks can do |
//! | `untested.rs` | which tests do not apply, and what to add for them |

mod fixture;
mod macros;
mod profile;
mod server;
mod store;
mod untested;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lock_core::{BackendError, LockBackend, LockKey};

pub use macros::{Concrete, NoOperator, NoRecordBackend};
pub use store::{Store, Suite};

/// A store whose server is one program that listens on a TCP port. Pass the type to
/// [`backend_tests!`](crate::backend_tests).
///
/// The kit starts the server, and injects all server and network faults itself: restarts, stops,
/// stalls, cut connections, delayed requests and lost replies. Tests that do not disturb the server
/// share one. Each server stops when the test program exits.
///
/// The optional hooks do to the store what no client can do. A hook returns `true` after it has
/// done that. If a hook is missing, the tests that need it do not run, and the last test lists
/// them.
///
/// "Write a backend", the crate documentation of `lock-record`, has a complete example.
pub trait TcpFixture: 'static {
    /// The backend under test. If it implements [`ForceRelease`](lock_core::ForceRelease), that is
    /// tested too. A `RecordBackend` also gets the check of its `RecordStore`, so do not wrap it.
    type Backend: LockBackend;

    /// As [`Fixture::RESOLUTION`](crate::Fixture::RESOLUTION). Default: 1 ms. For a
    /// `RecordBackend`, the kit derives it from the store's timestamps.
    const RESOLUTION: Duration = Duration::from_millis(1);

    /// The command that runs the server on `port` of 127.0.0.1, in the foreground. The kit kills
    /// and pauses that process, so a shell script must end with `exec`.
    ///
    /// The server runs in `directory`, which is empty. This function may put files there, such as a
    /// configuration or a new database. A restart runs the same command with the same files.
    fn command(port: u16, directory: &Path) -> Command;

    /// Creates a client for `port` of 127.0.0.1, which may be that of a proxy. Clients must not
    /// share connections or caches. Set the margin of a `RecordBackend` with a clock to zero.
    ///
    /// # Errors
    ///
    /// A [transient](BackendError::transient) error if the server cannot be reached.
    fn connect(port: u16) -> impl Future<Output = Result<Self::Backend, BackendError>> + Send;

    /// Deletes everything that the store keeps for `key`, without the clients' knowledge.
    fn evict(port: u16, key: &LockKey) -> impl Future<Output = bool> + Send {
        let _ = (port, key);
        async { false }
    }

    /// Expires the entry of `key` as if its ttl had passed. A `RecordBackend` does not need this
    /// hook.
    fn expire(port: u16, key: &LockKey) -> impl Future<Output = bool> + Send {
        let _ = (port, key);
        async { false }
    }

    /// Stores something that is not a lock at `key`, such as the text `data`.
    fn obstruct(port: u16, key: &LockKey) -> impl Future<Output = bool> + Send {
        let _ = (port, key);
        async { false }
    }
}
