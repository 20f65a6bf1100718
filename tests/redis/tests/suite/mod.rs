//! The tests of each client on one plain server: connections, resending, logins and subscriptions.

mod credentials;
mod faults;
mod hung_login;
mod mistakes;
mod proxied;
mod runtimes;
pub mod scale;
mod security;
mod urls;
mod wakeups;
mod warnings;
