//! Conformance cases for a store behind a network address: silent connections, dead addresses, a
//! failover, a broken node, a restored backup, a new password, a wrong setting, late copies, high
//! latency, slow responses, and limited capacity.
//!
//! A `TcpFixture` gets the topics that need only a server and a client. For the others, or with a
//! [`Fixture`](crate::Fixture) of your own, write a [`Deployment`] that starts your server and
//! connects to a port, and pass it to [`backend_tests!`](crate::backend_tests):
//!
//! ```
//! # use lock_core::BackendError;
//! # use lock_testkit::Scripted as MyBackend;
//! # struct MyServer;
//! # impl MyServer {
//! #     fn start() -> Self { Self }
//! #     fn port(&self) -> u16 { 0 }
//! # }
//! # async fn connect(_: String) -> Result<MyBackend, BackendError> { Ok(MyBackend::honest()) }
//! use lock_testkit::deployment::Deployment;
//!
//! struct OneServer(MyServer);
//!
//! impl Deployment for OneServer {
//!     type Backend = MyBackend;
//!
//!     async fn start() -> Self {
//!         Self(MyServer::start())
//!     }
//!
//!     fn ports(&self) -> Vec<u16> {
//!         vec![self.0.port()]
//!     }
//!
//!     async fn client(&self, ports: &[u16]) -> Result<MyBackend, BackendError> {
//!         connect(format!("mystore://127.0.0.1:{}", ports[0])).await
//!     }
//! }
//!
//! mod one_server {
//!     lock_testkit::backend_tests!(deployment = super::OneServer, only connections, late_copies);
//! }
//! # fn main() {}
//! ```
//!
//! | Topic | The deployment needs |
//! |---|---|
//! | [`connections`], [`interruptions`], [`distance`], [`slowness`], [`silence`] | a client that sends all requests to the ports that it is given |
//! | [`capacity`] | the same, and [`Deployment::WRITES_PER_RENEWAL`] if a renewal is not one write |
//! | [`latency`] | the same, and renewals that take one round trip on a connection that is open |
//! | [`late_copies`] | the same, and requests in which keys and owners are plain text or hex: no TLS |
//! | [`addresses`] | a client that takes more ports than the deployment has |
//! | [`failover`], [`demotion`] | [`Deployment::demote`] |
//! | [`broken_node`] | [`Deployment::unknown_error`], and no TLS |
//! | [`restore`] | [`Deployment::back_up`], [`Deployment::restore`] and [`Deployment::lazy_client`] |
//! | [`misconfiguration`] | [`Deployment::misconfigured_clients`] |
//! | [`passwords`], [`refusals`] | [`Deployment::set_password`] and [`Deployment::client_with_password`] |
//! | [`users`] | [`Deployment::change_user`] and [`Deployment::client_with_user`] |
//!
//! A store can have several deployments, such as one server for most topics, and a primary with a
//! standby for `addresses` and `failover`. A case that needs a capability which the backend does
//! not declare is [not applicable](crate::not_applicable).
//!
//! The cases put a [`TcpProxy`](crate::tcp_proxy::TcpProxy) between the client and each port. They
//! run in real time, and mostly wait: up to a minute each.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use lock_core::{BackendError, LockBackend};

pub mod addresses;
pub mod broken_node;
pub mod capacity;
mod case;
pub mod connections;
pub mod demotion;
pub mod distance;
pub mod failover;
pub(crate) mod held_locks;
pub mod interruptions;
pub mod late_copies;
pub mod latency;
pub mod misconfiguration;
pub mod passwords;
pub mod refusals;
pub mod restore;
mod servers;
pub mod silence;
pub mod slowness;
pub(crate) mod steps;
mod time_limits;
pub mod users;

pub use case::Case;
pub use servers::Servers;
pub use users::{User, UserChange};

/// The servers of a store, on ports of 127.0.0.1. Each case starts its own, and drops them at the
/// end.
///
/// The [module documentation](self) has an example. [`server`](crate::server) helps to start a
/// server process.
pub trait Deployment: Sized + Send + Sync + 'static {
    /// The backend under test.
    type Backend: LockBackend;

    /// The topics that do not apply to the store, each with the reason. Default: none.
    const TOPIC_GAPS: &'static [(&'static str, &'static str)] = &[];

    /// Whether a request costs the store milliseconds of CPU time. The cases in [`late_copies`],
    /// which have many clients, then run one at a time. Default: `false`.
    const HAS_COSTLY_REQUESTS: bool = false;

    /// How many round trips one operation takes, for the cases in [`slowness`]. Default: 1. A
    /// `RecordBackend` needs 4.
    const ROUND_TRIPS: u32 = 1;

    /// How often the client writes to its sockets to renew one lock, for the case in [`capacity`].
    /// [`TcpProxy::writes`](crate::tcp_proxy::TcpProxy::writes) counts that. Default: 1.
    const WRITES_PER_RENEWAL: u32 = 1;

    /// Whether fencing tokens also grow after [`restore`](Self::restore). Default: `true`.
    const TOKENS_OUTLAST_A_RESTORE: bool = true;

    /// Whether the servers are available here, as in [`Fixture::is_here`](crate::Fixture::is_here).
    fn is_here() -> bool {
        true
    }

    /// [`ROUND_TRIPS`](Self::ROUND_TRIPS), for a deployment that measures it.
    #[doc(hidden)]
    fn __round_trips(&self) -> u32 {
        Self::ROUND_TRIPS
    }

    /// [`WRITES_PER_RENEWAL`](Self::WRITES_PER_RENEWAL), for a deployment that measures it.
    #[doc(hidden)]
    fn __writes_per_renewal(&self) -> u32 {
        Self::WRITES_PER_RENEWAL
    }

    /// Starts the servers, ready for locks. Panics if it cannot.
    fn start() -> impl Future<Output = Self> + Send;

    /// The ports that an application would give to its client.
    fn ports(&self) -> Vec<u16>;

    /// Creates a client for these ports, in this order. They lead to those of
    /// [`ports`](Self::ports) through proxies, or are dead.
    ///
    /// Use the default settings of the client, because applications do. The cases retry after a
    /// transient error.
    fn client(
        &self,
        ports: &[u16],
    ) -> impl Future<Output = Result<Self::Backend, BackendError>> + Send;

    /// Like [`client`](Self::client), for a client that connects on first use.
    ///
    /// # Errors
    ///
    /// If the client cannot be created.
    fn lazy_client(&self, ports: &[u16]) -> Result<Self::Backend, BackendError> {
        let _ = ports;
        panic!("implement `Deployment::lazy_client`, or remove the topic `restore`")
    }

    /// Lazy clients for these ports that can never log in, as with a wrong password or an unknown
    /// CA. Each comes with a text by which its errors name that setting.
    fn misconfigured_clients(
        &self,
        ports: &[u16],
    ) -> impl Future<Output = Vec<(Self::Backend, &'static str)>> + Send {
        let _ = ports;
        async {
            panic!(
                "implement `Deployment::misconfigured_clients`, or remove the topic \
                 `misconfiguration`"
            )
        }
    }

    /// The bytes that a broken node sends in response to `requests`, the data of one read from a
    /// client's socket: for each request a protocol error, with a code that the client does not
    /// know.
    #[must_use]
    fn unknown_error(requests: &[u8]) -> Vec<u8> {
        let _ = requests;
        panic!("implement `Deployment::unknown_error`, or remove the topic `broken_node`")
    }

    /// Saves the store's data for [`restore`](Self::restore).
    fn back_up(&self) -> impl Future<Output = ()> + Send {
        async { panic!("implement `Deployment::back_up`, or remove the topic `restore`") }
    }

    /// Restarts the store with the data of [`back_up`](Self::back_up).
    fn restore(&self) -> impl Future<Output = ()> + Send {
        async { panic!("implement `Deployment::restore`, or remove the topic `restore`") }
    }

    /// Makes another server the primary, with all entries. The old primary is read-only from now on
    /// and is not notified of releases, but keeps its connections open. If the store can, it should
    /// still accept the writes of the clients' account.
    fn demote(&self) -> impl Future<Output = ()> + Send {
        async {
            panic!("implement `Deployment::demote`, or remove the topics `failover` and `demotion`")
        }
    }

    /// Makes `password` the only one with which the user of
    /// [`client_with_password`](Self::client_with_password) can log in from now on.
    fn set_password(&self, password: &str) -> impl Future<Output = ()> + Send {
        let _ = password;
        async { panic!("implement `Deployment::set_password`, or remove the topic `passwords`") }
    }

    /// Like [`client`](Self::client), for a client that calls [`Password::get`] when it logs in.
    fn client_with_password(
        &self,
        ports: &[u16],
        password: Password,
    ) -> impl Future<Output = Result<Self::Backend, BackendError>> + Send {
        let _ = (ports, password);
        async {
            panic!("implement `Deployment::client_with_password`, or remove the topic `passwords`")
        }
    }

    /// Changes the user `name` on the server. Its password is its name.
    fn change_user(&self, name: &str, change: UserChange) -> impl Future<Output = ()> + Send {
        let _ = (name, change);
        async { panic!("implement `Deployment::change_user`, or remove the topic `users`") }
    }

    /// Like [`client`](Self::client), for a client that calls [`User::credentials`] for each login.
    fn client_with_user(
        &self,
        ports: &[u16],
        user: User,
    ) -> impl Future<Output = Result<Self::Backend, BackendError>> + Send {
        let _ = (ports, user);
        async { panic!("implement `Deployment::client_with_user`, or remove the topic `users`") }
    }
}

/// A password that changes, like one in a mounted file. Clones have the same password.
#[derive(Clone)]
pub struct Password(Arc<Mutex<&'static str>>);

impl Password {
    fn new(password: &'static str) -> Self {
        Self(Arc::new(Mutex::new(password)))
    }

    fn set(&self, password: &'static str) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = password;
    }

    /// The current password. It consists of ASCII letters and dashes.
    #[must_use]
    pub fn get(&self) -> String {
        (*self.0.lock().unwrap_or_else(PoisonError::into_inner)).to_owned()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}
