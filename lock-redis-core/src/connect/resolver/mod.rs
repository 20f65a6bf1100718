//! Host names: looking up their addresses, and connecting to one that answers.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use lock_core::Moment;
use tokio::sync::watch;

use crate::connect::endpoint::{Address, Endpoint};
use crate::errors::failure::{Failure, FailureKind};

/// How long a result is kept for the next attempt to connect.
const MAX_AGE: Duration = Duration::from_secs(60);

/// A lookup may take this long if the name was looked up before. Then its last addresses are used.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(200);

/// How many names have their last addresses kept.
const MAX_NAMES: usize = 1000;

/// The next address is tried after this part of the connect timeout, or sooner if there are many.
const PATIENCE: f64 = 0.2;

/// The last address is tried after this part of the connect timeout at the latest.
const LATEST_START: f64 = 0.5;

/// Looks up host names. A lookup can take longer than an attempt to connect, for example while the
/// first name server is down. It continues then, and the next attempt uses its result.
///
/// A name that was looked up before does not wait for that: the connection for renewals is opened a
/// few seconds after the first one, and must be there before the lock ends.
#[derive(Clone)]
pub struct Resolver {
    lookup: Arc<Lookup>,
    /// Lookups without a result, or with one that was not used yet.
    pending: Arc<Mutex<HashMap<Name, Pending>>>,
    /// The last addresses of each name.
    last: Arc<Mutex<HashMap<Name, Vec<SocketAddr>>>>,
}

/// Host and port.
type Name = (String, u16);

type Lookup =
    dyn Fn(&str, u16) -> io::Result<Vec<SocketAddr>> + Send + Sync + UnwindSafe + RefUnwindSafe;

/// The result of a lookup, and when it came.
type Pending = watch::Receiver<Option<(Result<Vec<SocketAddr>, Failure>, Moment)>>;

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}

/// The system's resolver. All backends share it, so that a lookup also continues for an application
/// that makes a new backend for each attempt.
impl Default for Resolver {
    fn default() -> Self {
        static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| {
            Resolver::new(|host, port| Ok((host, port).to_socket_addrs()?.collect()))
        });
        SYSTEM.clone()
    }
}

impl Resolver {
    /// `lookup` returns the addresses for a host and a port. It may block.
    pub fn new(
        lookup: impl Fn(&str, u16) -> io::Result<Vec<SocketAddr>>
        + Send
        + Sync
        + UnwindSafe
        + RefUnwindSafe
        + 'static,
    ) -> Self {
        Self {
            lookup: Arc::new(lookup),
            pending: Arc::default(),
            last: Arc::default(),
        }
    }

    /// The addresses of a host. If a new lookup fails or takes longer than `patience`, they are the
    /// last ones.
    async fn resolve(
        &self,
        host: &str,
        port: u16,
        patience: Duration,
    ) -> Result<Vec<SocketAddr>, Failure> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let name = (host.to_owned(), port);
        let last = self.last().get(&name).cloned();
        let Some(last) = last else {
            return self.look_up(&name).await;
        };
        match tokio::time::timeout(patience, self.look_up(&name)).await {
            Ok(Ok(addresses)) => Ok(addresses),
            _ => Ok(last),
        }
    }

    /// Waits for the result of a lookup. If this is dropped, the lookup goes on.
    async fn look_up(&self, name: &Name) -> Result<Vec<SocketAddr>, Failure> {
        let mut lookup = self.join(name)?;
        let found = match lookup.wait_for(Option::is_some).await.as_deref() {
            Ok(Some((found, _))) => found.clone(),
            _ => Err(not_found("looking up the host has panicked")),
        };
        // By the next time, the name may have another address.
        let mut pending = self.pending();
        if pending.get(name).is_some_and(|it| it.same_channel(&lookup)) {
            pending.remove(name);
        }
        drop(pending);
        if let Ok(addresses) = &found {
            self.remember(name, addresses);
        }
        found
    }

    fn remember(&self, name: &Name, addresses: &[SocketAddr]) {
        let mut last = self.last();
        if last.len() >= MAX_NAMES && !last.contains_key(name) {
            // Any of them.
            let forgotten = last.keys().next().cloned();
            if let Some(forgotten) = forgotten {
                last.remove(&forgotten);
            }
        }
        last.insert(name.clone(), addresses.to_vec());
    }

    /// Joins the lookup of this name, or starts one.
    fn join(&self, name: &Name) -> Result<Pending, Failure> {
        let mut pending = self.pending();
        // All of them, because some names are never asked for again.
        pending.retain(|_, lookup| match &*lookup.borrow() {
            Some((found, since)) => found.is_ok() && since.elapsed() < MAX_AGE,
            None => lookup.has_changed().is_ok(),
        });
        if let Some(lookup) = pending.get(name) {
            return Ok(lookup.clone());
        }
        let (sender, receiver) = watch::channel(None);
        let (lookup, (host, port)) = (Arc::clone(&self.lookup), name.clone());
        // Not on tokio's threads: a runtime that shuts down would wait for the result.
        let thread = std::thread::Builder::new().name("fencelock-lookup".to_owned());
        let started = thread.spawn(move || {
            let found = match lookup(&host, port) {
                Ok(addresses) if addresses.is_empty() => Err(not_found(NO_ADDRESS)),
                Ok(addresses) => Ok(addresses),
                Err(error) => Err(not_found(&error.to_string()).with_source(error)),
            };
            sender.send_replace(Some((found, Moment::now())));
        });
        started.map_err(|error| not_found(&error.to_string()))?;
        pending.insert(name.clone(), receiver.clone());
        Ok(receiver)
    }

    fn pending(&self) -> MutexGuard<'_, HashMap<Name, Pending>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last(&self) -> MutexGuard<'_, HashMap<Name, Vec<SocketAddr>>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const NO_ADDRESS: &str = "the host has no address";

fn not_found(text: &str) -> Failure {
    Failure::new(FailureKind::NotSent, text)
}

/// Connects to a server with `connect`. If its host has several addresses, they are tried in order.
/// One that does not answer soon does not delay the next.
pub(crate) async fn connect_to_any<S: Clone, T, F>(
    server: &Endpoint<S>,
    connect: impl Fn(Endpoint<S>) -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let Address::Tcp(host, port) = &server.address else {
        return connect(server.clone()).await;
    };
    let timeout = server.connect_timeout;
    let patience = LOOKUP_PATIENCE.min(timeout.mul_f64(PATIENCE));
    let addresses = server.resolver.resolve(host, *port, patience).await?;
    let interval = timeout.mul_f64(interval(addresses.len()));
    let mut addresses = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut last = not_found(NO_ADDRESS);
    loop {
        if let Some(address) = addresses.next() {
            attempts.push(connect(server.resolved(host, address)));
        }
        let pause = async {
            if addresses.as_slice().is_empty() {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(interval).await;
        };
        tokio::select! {
            biased;
            attempt = attempts.next() => match attempt {
                None => return Err(last),
                // The server has answered.
                Some(Err(failure)) if failure.is_answer() || failure.is_lasting() => {
                    return Err(failure);
                }
                Some(Err(failure)) => last = failure,
                Some(connected) => return connected,
            },
            () = pause => {}
        }
    }
}

/// After which part of the connect timeout the next of so many addresses is tried.
fn interval(addresses: usize) -> f64 {
    let intervals = u32::try_from(addresses.saturating_sub(1)).unwrap_or(u32::MAX);
    PATIENCE.min(LATEST_START / f64::from(intervals.max(1)))
}

#[cfg(test)]
mod tests;
