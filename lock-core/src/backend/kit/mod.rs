//! The kit for stores: parts that every store with a server needs. All are optional.
//!
//! | Part | What it does for the store |
//! |---|---|
//! | [`Reconnecting`] | opens a connection once for all callers, and replaces it when it is closed, unresponsive or demoted |
//! | [`PerRuntime`] | keeps a value, such as a connection, for each tokio runtime |
//! | [`first_to_answer`] | tries several addresses, so that an unresponsive one does not delay the next |
//! | [`Logins`] | runs a login with its credentials, its timeout and its backoff |
//! | [`within`] | applies a timeout to an operator's call |
//! | [`explain_timeout`] | says in a timeout error what the call was waiting for |
//! | [`await_renewals`] | returns the responses to the other renewals of a call if one key or server does not respond |
//! | [`UrlParts`], [`HostPort`] | split a URL, and keep its password out of errors |
//! | [`Resolver`] | looks up host names, and copes with a slow name server |
//! | [`CredentialsSource`] | gets the user and the password from the application for each new connection |
//! | [`read_credentials_file`] | reads a password or certificates, with a size limit |
//! | [`Subscribers`] | wakes the waiters of a key, or all waiters after a gap in the messages |
//! | [`Backoff`] | computes the delays between the reconnection attempts of a task that keeps a connection for wake-ups |
//! | [`JobKeys`] | finds the scheduled jobs among the keys of its entries |
//! | [`Quoted`] | prints a key or a label in a message |
//! | [`warn`] | warns the operator about a dangerous setting |
//!
//! In `lock-postgres`, the folder `connections` shows how they fit together.

mod addresses;
mod backoff;
mod batches;
mod combiner;
mod credentials;
mod durations;
mod files;
mod hedging;
mod jobs;
mod login_pauses;
mod login_timeout;
mod logins;
#[doc(hidden)]
pub mod misplaced_password;
mod operators;
mod per_runtime;
mod reconnecting;
mod record_facts;
mod recovery;
mod renewals;
mod resolver;
mod subscribers;
mod timeouts;
mod url;
mod warnings;

pub use self::addresses::first_to_answer;
pub use self::backoff::Backoff;
pub use self::credentials::CredentialsSource;
pub use self::files::read_credentials_file;
pub use self::jobs::JobKeys;
pub use self::logins::Logins;
pub use self::operators::{OPERATOR_TIMEOUT, within};
pub use self::per_runtime::PerRuntime;
pub use self::reconnecting::{Connect, Open, PendingReply, Reconnecting};
pub use self::renewals::await_renewals;
pub use self::resolver::Resolver;
pub use self::subscribers::{Subscribers, Subscription};
pub use self::timeouts::explain_timeout;
pub use self::url::{HostPort, UrlParts, invalid_url};
pub use self::warnings::{__warn_recurring, warn};
pub use crate::types::quoted::Quoted;

// The stores of this repository tune their connections with these parts. A new store needs none of
// them, so the documentation leaves them out.
#[doc(hidden)]
pub use {
    self::batches::{Batches, PendingRequest},
    self::combiner::Combiner,
    self::durations::{InvalidDuration, parse_duration},
    self::hedging::hedged,
    self::login_pauses::LoginPauses,
    self::login_timeout::LoginTimeout,
    self::per_runtime::current_runtime,
    self::record_facts::RecordFacts,
    self::recovery::{InspectionTimer, Pause, RecoveryPause, ServerHistory, SetBy},
    self::recovery::{MarkerActivity, Sighting, WatchedServer, Watcher},
    crate::runtime::boxed::{Boxed, boxed},
    crate::runtime::{mutex::lock, task::AbortOnDrop},
};
