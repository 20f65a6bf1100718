//! The kinds of stores: which one a URL names, and how it is opened.
#![allow(
    dead_code,
    unused_imports,
    unused_macros,
    reason = "each part is used by some stores, and a build may have none of them"
)]

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;

use lock_core::backend::kit::misplaced_password;
use lock_core::{BackendError, ForceRelease};

use super::{invalid, urls};
use crate::STORES;

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// User and password.
type Credentials = Result<(String, String), Box<dyn Error + Send + Sync>>;

/// Creates what a store needs on its server.
pub(crate) type SetUp = dyn Fn() -> BoxFuture<'static, Result<(), BackendError>> + Send + Sync;

/// The settings of a [`Connector`](super::Connector).
#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub(crate) credentials: Option<Arc<dyn Fn() -> BoxFuture<'static, Credentials> + Send + Sync>>,
    pub(crate) wakeup_url: Option<String>,
    pub(crate) without_wakeups: bool,
    pub(crate) without_server_clock: bool,
    pub(crate) allows_eviction: bool,
    pub(crate) for_several_processes: bool,
}

/// The settings that some stores have no use for. If a backend or its builder has a method of the
/// same name, that method takes precedence.
pub(crate) trait OptionalSettings: Sized {
    fn allow_eviction(self) -> Self {
        self
    }

    fn with_credentials(self, _ask: impl Sized) -> Self {
        self
    }

    fn without_wakeups(self) -> Self {
        self
    }
}

impl<T> OptionalSettings for T {}

/// The store of one URL.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) backend: Arc<dyn ForceRelease>,
    pub(crate) set_up: Option<Arc<SetUp>>,
}

/// A kind of store.
pub(crate) struct Kind {
    /// The feature of this crate that enables it.
    pub(crate) feature: &'static str,
    /// The prefixes of its URLs. Error messages list the prefixes that end with `://`.
    pub(crate) beginnings: &'static [&'static str],
    /// `None` in a build without the feature.
    pub(crate) client: Option<Client>,
}

/// Opens a store.
pub(crate) struct Client {
    pub(crate) connect: for<'a> fn(&'a Target<'a>) -> BoxFuture<'a, Result<Member, BackendError>>,
    pub(crate) connect_lazy: fn(&Target<'_>) -> Result<Member, BackendError>,
}

/// A [`Kind`], from its feature, the prefixes of its URLs, and its backend.
///
/// The backend implements [`ForceRelease`], and has the method `builder(url)`. Its builder has
/// `connect()` and `connect_lazy()`. Both have those of the [`OptionalSettings`] that they need.
/// More methods can be named: `clock` turns the server's clock off, `set_up` creates what the store
/// needs on its server, and `listener` takes a URL for wake-ups. A store of another shape names its
/// own [`Client`].
macro_rules! store {
    ($feature:literal, $beginnings:expr, client: $client:expr) => {
        $crate::connect::kind::Kind {
            feature: $feature,
            beginnings: $beginnings,
            #[cfg(feature = $feature)]
            client: Some($client),
            #[cfg(not(feature = $feature))]
            client: None,
        }
    };
    ($feature:literal, $beginnings:expr, $Backend:ty $(, clock: $clock:ident)? $(, set_up: $set_up:ident)?
        $(, listener: $listener:ident)?) => {
        store!($feature, $beginnings, client: {
            use std::sync::Arc;
            #[allow(unused_imports, reason = "a store may have all of these methods itself")]
            use $crate::connect::kind::OptionalSettings as _;
            use $crate::connect::kind::{Client, Member, SetUp, Settings, Target};

            macro_rules! builder {
                ($target:ident) => {{
                    let mut builder = <$Backend>::builder($target.url);
                    if $target.settings.allows_eviction {
                        builder = builder.allow_eviction();
                    }
                    match $target.settings.credentials.clone() {
                        Some(ask) => builder.with_credentials(move || ask()),
                        None => builder,
                    }
                }};
            }

            fn member(mut backend: $Backend, settings: &Settings) -> Result<Member, $crate::BackendError> {
                $(if let Some(url) = &settings.wakeup_url {
                    backend = backend.$listener(url)?;
                })?
                if settings.without_wakeups {
                    backend = backend.without_wakeups();
                }
                $(if settings.without_server_clock {
                    backend = backend.$clock();
                })?
                let backend = Arc::new(backend);
                let set_up = None::<Arc<SetUp>>$(.or_else(|| {
                    let backend = Arc::clone(&backend);
                    Some(Arc::new(move || {
                        let backend = Arc::clone(&backend);
                        Box::pin(async move { backend.$set_up().await })
                    }))
                }))?;
                Ok(Member { backend, set_up })
            }

            Client {
                connect: |target: &Target<'_>| Box::pin(async move {
                    member(builder!(target).connect().await?, target.settings)
                }),
                connect_lazy: |target| member(builder!(target).connect_lazy()?, target.settings),
            }
        })
    };
}
pub(crate) use store;

/// A URL, and the client that opens it.
pub(crate) struct Target<'a> {
    pub(crate) url: &'a str,
    pub(crate) settings: &'a Settings,
    client: &'static Client,
}

impl<'a> Target<'a> {
    /// Finds the client for `url` among `kinds`. No error quotes any part of the URL: even its
    /// scheme can be a password in the wrong place.
    pub(super) fn new(
        url: &'a str,
        settings: &'a Settings,
        kinds: &'static [Kind],
    ) -> Result<Self, BackendError> {
        if url.is_empty() {
            return Err(settings.no_url());
        }
        let begins =
            |beginning: &&str| url.starts_with(beginning) || urls::has_setting(url, beginning);
        let kind = kinds.iter().find(|kind| kind.beginnings.iter().any(begins));
        let is_settings = kind.is_some() && urls::is_settings(url);
        if urls::scheme(url).is_none() && !is_settings {
            // The connection string formats of Go and .NET.
            let is_server = url
                .get(..7)
                .is_some_and(|it| it.eq_ignore_ascii_case("server="));
            if url.contains("@tcp(") || url.contains("@unix(") || is_server {
                return Err(invalid(
                    "invalid URL: this is a connection string of another client: for MySQL, write \
                     mysql://user:password@host:3306/database",
                ));
            }
            if url.contains(',') && misplaced_password::is_in(url) {
                return Err(invalid(
                    "invalid URL: this is a connection string of another client: for Redis, write \
                     rediss://:PASSWORD@host:6380, or redis:// without TLS",
                ));
            }
            let is_path = url.starts_with(['/', '.', '~']);
            return Err(settings.refuse(if is_path && cfg!(feature = "files") {
                "invalid URL: the scheme is missing: write file:///directory, or"
            } else if cfg!(feature = "redis") {
                // The address of a Redis server is often written as `host:6379`.
                "invalid URL: the scheme is missing: write redis://host:6379, or"
            } else {
                "invalid URL: the scheme is missing:"
            }));
        }
        let Some(kind) = kind else {
            let corrected = url.replacen(":/", "://", 1);
            let mut beginnings = kinds.iter().flat_map(|kind| kind.beginnings);
            if let Some(known) = beginnings.find(|known| corrected.starts_with(**known)) {
                return Err(invalid(format!(
                    "invalid URL: two slashes must follow the scheme, as in {known}"
                )));
            }
            return Err(settings.refuse("invalid URL: the scheme is unknown:"));
        };
        if !settings.allows(kind) {
            return Err(settings.refuse("locks in memory do not exclude other processes:"));
        }
        let feature = kind.feature;
        if settings.wakeup_url.is_some() && feature != "postgres" {
            return Err(invalid(
                "a URL for wake-ups is only for a PostgreSQL connection pooler",
            ));
        }
        let Some(client) = &kind.client else {
            return Err(invalid(format!(
                "this build has no client for such a URL: \
                 enable the feature `{feature}` of fencelock, or install lock-cli with \
                 `--features {feature}`"
            )));
        };
        // In `fred+redis://`, the first word only chooses the client library.
        let rest = url.strip_prefix(feature);
        let has_prefix = kind.beginnings.contains(&format!("{feature}+").as_str());
        let rest = rest.and_then(|rest| rest.strip_prefix('+'));
        Ok(Self {
            url: rest.filter(|_| has_prefix).unwrap_or(url),
            settings,
            client,
        })
    }

    pub(super) fn connect(&self) -> BoxFuture<'_, Result<Member, BackendError>> {
        (self.client.connect)(self)
    }

    pub(super) fn connect_lazy(&self) -> Result<Member, BackendError> {
        (self.client.connect_lazy)(self)
    }
}

impl Settings {
    pub(super) fn no_url(&self) -> BackendError {
        self.refuse("the store's URL is empty:")
    }

    fn allows(&self, kind: &Kind) -> bool {
        !self.for_several_processes || kind.feature != "memory"
    }

    /// An error that continues the sentence `why` with the schemes of this build.
    fn refuse(&self, why: &str) -> BackendError {
        let kinds = || STORES.iter().filter(|kind| self.allows(kind));
        let built = kinds().filter(|kind| kind.client.is_some());
        let beginnings = built.flat_map(|kind| kind.beginnings).copied();
        let schemes: Vec<_> = beginnings.filter(|it| it.ends_with("://")).collect();
        if schemes.is_empty() {
            let features: Vec<_> = kinds().map(|kind| kind.feature).collect();
            let features = features.join(", ");
            return invalid(format!(
                "{why} this build has no store, so enable one of the features {features}"
            ));
        }
        invalid(format!("{why} use {}", schemes.join(", ")))
    }
}

/// `memory://NAME`. As on a server, all clients of one URL share their locks.
#[cfg(feature = "memory")]
pub(crate) const MEMORY: Client = {
    use std::collections::BTreeMap;
    use std::sync::Mutex;

    use lock_core::backend::kit::lock;
    use lock_memory::MemoryBackend;

    static BY_NAME: Mutex<BTreeMap<String, MemoryBackend>> = Mutex::new(BTreeMap::new());

    fn open(target: &Target<'_>) -> Result<Member, BackendError> {
        let name = target.url.trim_end_matches('/').to_owned();
        let mut stores = lock(&BY_NAME);
        Ok(Member {
            backend: Arc::new(stores.entry(name).or_default().client()),
            set_up: None,
        })
    }

    Client {
        connect: |target| Box::pin(async move { open(target) }),
        connect_lazy: open,
    }
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_other_mysql_clients_find_their_store_or_get_its_form() {
        let settings = Settings::default();
        let error = |url| {
            Target::new(url, &settings, STORES)
                .err()
                .map(|it| it.to_string())
        };
        for url in ["mysql2://h/d", "jdbc:mysql://h/d", "mysql+pymysql://h/d"] {
            assert!(
                error(url).is_none_or(|it| it.contains("the feature `mysql`")),
                "{url}"
            );
        }
        for url in [
            "app:secret@tcp(h)/shop",
            "Server=h;Database=shop;Pwd=secret;",
        ] {
            let error = error(url).unwrap();
            assert!(
                error.contains("write mysql://") && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_store_that_is_not_built_names_its_feature() {
        let kinds = &[Kind {
            feature: "paper",
            beginnings: &["paper://"],
            client: None,
        }];
        let settings = Settings::default();
        let error = Target::new("paper://secret", &settings, kinds).err();
        let expected = "this build has no client for such a URL: \
                        enable the feature `paper` of fencelock, or install lock-cli with \
                        `--features paper`";
        assert_eq!(error.unwrap().to_string(), expected);
    }
}
