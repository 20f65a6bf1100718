//! Connecting to a store by its URL.

use std::sync::Arc;

use fencelock::backend::{BackendError, Finding, ForceRelease, LockBackend, LockDetails, LockKey};
use fencelock::{Connector, LockError, Locks, Store};

use crate::{is, sends, spawns};

types! {
    Connector: Clone;
    Store: Clone;
}

functions! {
    Connector {
        url_count: fn(&Connector) -> usize,
        connect_lazy: fn(Connector) -> Result<Store, BackendError>,
    }
    Store {
        locks: fn(&Store) -> Locks,
        backend: fn(&Store) -> Arc<dyn LockBackend>,
        members: fn(&Store) -> Vec<Arc<dyn ForceRelease>>,
    }
}

constant! {
    Connector {
        without_wakeups(it: Connector) -> Connector;
        without_server_clock(it: Connector) -> Connector;
        for_several_processes(it: Connector) -> Connector;
    }
}

credentials!(Connector);

fn urls<U: AsRef<str>, I: IntoIterator<Item = U>>(url: U, wakeups: U, urls: I) {
    is::<Connector>(Connector::new(url).with_wakeup_url(wakeups));
    is::<Connector>(Connector::from_urls(urls));
}

fn futures<U: AsRef<str> + Send>(url: U, connector: Connector, store: &Store, key: &LockKey) {
    sends::<Result<Locks, BackendError>>(fencelock::connect(url));
    spawns::<Result<Store, BackendError>>(connector.connect());
    sends::<Result<(), BackendError>>(store.set_up());
    sends::<Result<Vec<Finding>, LockError>>(store.check(key.prefix()));
    sends::<Result<LockDetails, BackendError>>(store.details(key));
}

fn from_backend<B: ForceRelease>(backend: B) -> Store {
    Store::from_backend(backend)
}
