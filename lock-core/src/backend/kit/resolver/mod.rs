//! Looking up the addresses of host names.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::pin;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::watch;

use super::lock;
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::types::error::BackendError;

/// How long a result is kept for the next attempt to connect.
const MAX_AGE: Duration = Duration::from_secs(60);

/// The timeout of a lookup for a name that was resolved before. After it, the name's last addresses
/// are used.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(200);

/// The maximum number of names whose last addresses are cached.
const MAX_NAMES: usize = 1000;

/// Looks up host names. A lookup can take longer than an attempt to connect, for example while the
/// first name server is down. The lookup then continues in the background, and the next attempt
/// uses its result.
///
/// For a name that was resolved before, the caller does not wait for a slow lookup: the connection
/// for renewals is opened a few seconds after the first one, and must be ready before the lock
/// expires.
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
type Pending = watch::Receiver<Option<(Result<Vec<SocketAddr>, BackendError>, Moment)>>;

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
    /// Creates a resolver that calls `lookup`, which returns the addresses for a host and a port.
    /// `lookup` may block.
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

    /// Returns at least one address of a host. If the name was looked up before, and the new lookup
    /// fails or takes longer than 200 ms or a fifth of `connect_timeout`, it returns the previous
    /// addresses.
    ///
    /// # Errors
    ///
    /// A transient error if the name has no address.
    ///
    /// # Cancel safety
    ///
    /// The lookup continues in the background, and the next call uses its result.
    pub async fn resolve(
        &self,
        host: &str,
        port: u16,
        connect_timeout: Duration,
    ) -> Result<Vec<SocketAddr>, BackendError> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let name = (host.to_owned(), port);
        let last = self.last().get(&name).cloned();
        let Some(last) = last else {
            return self.look_up(&name).await;
        };
        let patience = LOOKUP_PATIENCE.min(connect_timeout.mul_f64(0.2));
        match timer::timeout(patience, pin!(self.look_up(&name))).await {
            Some(Ok(addresses)) => Ok(addresses),
            _ => Ok(last),
        }
    }

    /// Waits for the result of a lookup. If this is dropped, the lookup continues.
    async fn look_up(&self, name: &Name) -> Result<Vec<SocketAddr>, BackendError> {
        let mut lookup = self.join(name)?;
        let found = match lookup.wait_for(Option::is_some).await.as_deref() {
            Ok(Some((found, _))) => found.clone(),
            _ => Err(BackendError::transient("the host name lookup panicked")),
        };
        // Use the result only once, because the name may have another address next time.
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
            // Evict an arbitrary name.
            let forgotten = last.keys().next().cloned();
            if let Some(forgotten) = forgotten {
                last.remove(&forgotten);
            }
        }
        last.insert(name.clone(), addresses.to_vec());
    }

    /// Joins the lookup of this name, or starts one.
    fn join(&self, name: &Name) -> Result<Pending, BackendError> {
        let mut pending = self.pending();
        // Prune the lookups of all names, because some names are never requested again.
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
                Ok(addresses) if addresses.is_empty() => {
                    Err(BackendError::transient("the host has no address"))
                }
                Ok(addresses) => Ok(addresses),
                Err(error) => Err(BackendError::transient(error.to_string())
                    .with_source(error)
                    .with_source_in_message()),
            };
            sender.send_replace(Some((found, Moment::now())));
        });
        started.map_err(|error| BackendError::transient(error.to_string()))?;
        pending.insert(name.clone(), receiver.clone());
        Ok(receiver)
    }

    fn pending(&self) -> MutexGuard<'_, HashMap<Name, Pending>> {
        lock(&self.pending)
    }

    fn last(&self) -> MutexGuard<'_, HashMap<Name, Vec<SocketAddr>>> {
        lock(&self.last)
    }
}

#[cfg(test)]
mod tests;
