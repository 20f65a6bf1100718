//! Connecting to the store of a URL, or to a quorum of several.

pub(crate) mod local;
pub(crate) mod password;
mod recorder;

use std::sync::Arc;
use std::time::Duration;

use fencelock::backend::kit::hedged;
use fencelock::{BackendErrorKind, Connector, ForceRelease, Locks};
use tokio::time::timeout;

use self::password::PasswordFile;
use self::recorder::Recorder;
use crate::failure::Failure;
use crate::log;
use crate::options::store_args::StoreArgs;

/// The maximum number of hedged connection attempts, and the delay before each further one.
const MAX_ATTEMPTS: usize = 3;
const HEDGE_AFTER: Duration = Duration::from_secs(3);

/// How long [`Connecting::NowOrLater`] tries to connect before it falls back to connecting lazily.
const FIRST_ATTEMPT: Duration = Duration::from_secs(1);

/// A store, and the locks in it.
pub(crate) struct Store {
    pub(crate) backend: Recorder,
    pub(crate) locks: Locks,
    /// The same store, for the calls of an operator.
    pub(crate) servers: fencelock::Store,
}

/// When to connect.
#[derive(Clone, Copy)]
pub(crate) enum Connecting {
    Now,
    /// Immediately, unless that would create a directory. For commands that take no lock, so a
    /// server that may evict locks is accepted.
    ReadOnly,
    /// Immediately if the store is reachable, and otherwise on the first request.
    NowOrLater,
    /// Like `NowOrLater`, but only to release locks, so a server that may evict locks is accepted.
    ToRelease,
    /// On the first request.
    Later,
}

impl Store {
    pub(crate) async fn connect(args: &StoreArgs) -> Result<Self, Failure> {
        Self::open(args, Connecting::ReadOnly).await
    }

    pub(crate) async fn open(args: &StoreArgs, when: Connecting) -> Result<Self, Failure> {
        let servers = open(args, when).await?;
        let backend = Recorder::of(servers.backend());
        let locks = Locks::new(backend.clone()).with_prefix(&args.prefix);
        Ok(Self {
            backend,
            locks,
            servers,
        })
    }
}

/// A client for each URL.
pub(crate) async fn members(args: &StoreArgs) -> Result<Vec<Arc<dyn ForceRelease>>, Failure> {
    Ok(open(args, Connecting::ReadOnly).await?.members())
}

/// Fails if the arguments name a quorum.
pub(crate) fn expect_one(args: &StoreArgs) -> Result<(), Failure> {
    if !args.local && Connector::from_urls(&args.url).url_count() > 1 {
        return Err(several_servers());
    }
    Ok(())
}

/// The client of a store that is no quorum.
pub(crate) fn only_member(store: &fencelock::Store) -> Result<Arc<dyn ForceRelease>, Failure> {
    let [member] = store.members().try_into().map_err(|_| several_servers())?;
    Ok(member)
}

fn several_servers() -> Failure {
    Failure::usage("this command queries only one server: run it once for each --url")
}

pub(crate) async fn open(args: &StoreArgs, when: Connecting) -> Result<fencelock::Store, Failure> {
    log::step(&"connecting to the store");
    let store = connect(args, when).await?;
    let addresses = store.members().into_iter().filter_map(|it| it.address());
    let addresses: Vec<_> = addresses.collect();
    log::step(&format_args!("the store is at {}", addresses.join(", ")));
    Ok(store)
}

async fn connect(args: &StoreArgs, when: Connecting) -> Result<fencelock::Store, Failure> {
    let mut connector = connector(args).await?;
    if matches!(when, Connecting::ReadOnly | Connecting::ToRelease) {
        connector = connector.allow_eviction();
    }
    let has_files = args.local
        || args
            .url
            .iter()
            .any(|it| it.to_lowercase().contains("file:/"));
    if has_files && matches!(when, Connecting::ReadOnly) {
        return Ok(connector.connect_lazy()?);
    }
    if connector.url_count() > 1 {
        // If no majority is reachable, connect lazily. The subcommand's own request then reports
        // each store's error.
        if let Connecting::Now | Connecting::ReadOnly = when
            && let Ok(store) = connector.clone().connect().await
        {
            return Ok(store);
        }
        return Ok(connector.connect_lazy()?);
    }
    let now = || connector.clone().connect();
    match when {
        Connecting::Now | Connecting::ReadOnly => Ok(hedged(HEDGE_AFTER, MAX_ATTEMPTS, now).await?),
        Connecting::Later => Ok(connector.connect_lazy()?),
        Connecting::NowOrLater | Connecting::ToRelease => {
            match timeout(FIRST_ATTEMPT, now()).await {
                Ok(Ok(store)) => Ok(store),
                Ok(Err(error)) if error.kind() != BackendErrorKind::Transient => Err(error.into()),
                _ => Ok(connector.connect_lazy()?),
            }
        }
    }
}

async fn connector(args: &StoreArgs) -> Result<Connector, Failure> {
    let urls = if args.local {
        vec![local::url()?]
    } else {
        args.url.clone()
    };
    if urls.iter().all(|url| url.trim().is_empty()) {
        return Err(Failure::usage(
            "the store's URL is missing: set LOCK_URL, or use --url redis://host[:port] \
             or postgres://.., or use --local for this machine only",
        ));
    }
    let mut connector = Connector::from_urls(urls).for_several_processes();
    // `--local` ignores the server settings, which may come from environment variables.
    if let Some(path) = args.password_file().filter(|_| !args.local) {
        let file = PasswordFile::open(path, &args.url).await;
        let file = file.map_err(|error| Failure::usage(error.to_string()))?;
        connector = connector.with_credentials(move || file.clone().read());
    }
    if args.without_server_clock {
        connector = connector.without_server_clock();
    }
    if args.without_wakeups {
        connector = connector.without_wakeups();
    }
    if let Some(url) = &args.wakeup_url
        && !url.trim().is_empty()
        && !args.local
    {
        connector = connector.with_wakeup_url(url);
    }
    Ok(connector)
}
