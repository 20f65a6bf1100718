//! Connecting to one of the addresses of a host name.

use lock_core::backend::kit::first_to_answer;

use crate::connect::endpoint::{Address, Endpoint};
use crate::errors::failure::{Failure, FailureKind};

/// Connects to a server with `connect`. If its host has several addresses, the first one that
/// responds decides the result, even if it rejects the client.
pub(crate) async fn connect_to_any<T, F>(
    server: &Endpoint,
    connect: impl Fn(Endpoint) -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let Address::Tcp(host, port) = &server.address else {
        return connect(server.clone()).await;
    };
    let timeout = server.connection_wait;
    let not_found = |why: String| Failure::new(FailureKind::NotSent, why);
    let addresses = server.resolver.resolve(host, *port, timeout).await;
    let addresses = addresses.map_err(|error| not_found(error.to_string()).with_source(error))?;
    let connect = |address| connect(server.resolved(host, address));
    let is_final = |failure: &Failure| failure.is_server_error() || failure.is_lasting();
    let connected = first_to_answer(&addresses, timeout, connect, is_final).await;
    connected.map_err(|last| last.unwrap_or_else(|| not_found("the host has no address".into())))
}
