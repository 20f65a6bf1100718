//! Connecting to the store of a URL, or to a quorum of several.
//!
//! | File | Contents |
//! |---|---|
//! | `urls.rs` | finding the URLs in a text that a person has written |
//! | `kind.rs` | choosing a kind of store by the scheme, and opening it. `STORES` in `lib.rs` lists all kinds |
//! | `store.rs` | the result |
//! | `details.rs`, `check.rs` | its methods for operators |
//! | `split.rs` | the check that one URL leads to one store |

mod check;
mod details;
pub(crate) mod kind;
#[cfg(test)]
#[cfg(feature = "tracing")]
mod password_tests;
mod split;
mod store;
#[cfg(test)]
mod table_tests;
mod urls;

use std::error::Error;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use lock_core::backend::BackendErrorCause;
use lock_core::backend::kit::{Boxed, boxed, within};
use lock_core::{BackendError, BackendErrorKind, Locks, Moment};

use kind::{Member, Settings, Target};
pub use store::Store;

/// Connects to the store that `url` names, and returns its locks. [`Connector`] offers more
/// settings.
///
/// The scheme selects [the store](crate::guide::stores), whose Cargo feature must be enabled. Three
/// or five URLs separated by spaces form a [`Quorum`](crate::Quorum), of which a majority must
/// respond. Spaces, newlines, a byte order mark and quotes around a URL are ignored, and the scheme
/// is case-insensitive.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // Or "redis://127.0.0.1:6379", or "postgres://app@127.0.0.1/shop".
/// let locks = fencelock::connect("memory://").await?;
/// locks.run("invoice:7", async |_guard| println!("working")).await?;
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// | Kind | Cause |
/// |---|---|
/// | [`Invalid`](BackendErrorKind::Invalid) | the URL is empty or invalid, this build has no store for it, or the URLs do not form a quorum |
/// | [`Transient`](BackendErrorKind::Transient) | the connection fails |
/// | [`Permanent`](BackendErrorKind::Permanent) | the server rejects the credentials, or Redis [may evict locks](Connector::allow_eviction) |
/// | [`Unsupported`](BackendErrorKind::Unsupported) | the store cannot do what the URL asks for |
///
/// No error contains a password.
///
/// # Cancel safety
///
/// Dropping the future leaves nothing behind.
pub async fn connect(url: impl AsRef<str>) -> Result<Locks, BackendError> {
    Ok(Connector::new(url).connect().await?.locks())
}

/// Like [`connect`], with the settings that several stores have in common. The other settings are
/// on each store's own builder.
///
/// ```
/// use fencelock::Connector;
///
/// # #[cfg(not(feature = "redis"))] fn main() {}
/// # #[cfg(feature = "redis")]
/// # #[fixtures::example(redis)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = Connector::new("redis://locks@127.0.0.1")
///     .with_credentials(|| async {
///         let password = std::fs::read_to_string("/run/secrets/locks")?;
///         Ok::<_, std::io::Error>((String::new(), password.trim_end().to_owned()))
///     })
///     .connect_lazy()?
///     .locks();
/// # fixtures::examples::take_a_lock(locks).await }
/// ```
///
/// # TLS
///
/// The guide lists [the features and the modes](crate::guide::stores#tls). Connections use the
/// crypto provider that your program has installed in rustls. Without one, they use aws-lc-rs if
/// any crate enables it, and otherwise ring, which has no post-quantum key exchange.
///
/// The Kubernetes client can only use the installed provider. If there is none, its first
/// connection installs one by the same rule. To choose yourself, call `install_default()` on a
/// rustls provider before you connect.
///
/// On PostgreSQL, MySQL and etcd, key and certificate files are read again for each connection, so
/// you can rotate them. Each such file in a URL, a password file and a Kubernetes token file may be
/// up to 4 MiB. A kubeconfig file, its certificates and keys, and AWS and Azure token files may be
/// up to 64 MiB.
#[derive(Clone)]
#[must_use = "call connect"]
pub struct Connector {
    urls: Vec<String>,
    settings: Settings,
}

impl Connector {
    /// Creates a connector for one URL, or for several separated by spaces, as for [`connect`].
    pub fn new(url: impl AsRef<str>) -> Self {
        Self::from_urls([url])
    }

    /// Creates a connector for a list of URLs, such as command-line arguments. Each item is parsed
    /// as by [`new`](Self::new).
    ///
    /// ```
    /// # use fencelock::Connector;
    /// # #[cfg(not(feature = "redis"))] fn main() {}
    /// # #[cfg(feature = "redis")]
    /// # #[fixtures::example(redis_quorum)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let urls = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
    /// // Several URLs make a quorum.
    /// let locks = Connector::from_urls(urls).connect().await?.locks();
    /// # fixtures::examples::take_a_lock(locks).await }
    /// ```
    pub fn from_urls(urls: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let urls = urls.into_iter().flat_map(|text| urls::split(text.as_ref()));
        Self {
            urls: urls.collect(),
            settings: Settings::default(),
        }
    }

    /// The number of URLs. More than one make a quorum.
    #[must_use]
    pub fn url_count(&self) -> usize {
        self.urls.len()
    }

    /// Calls `ask` for the user and password each time that a connection is opened. Use it for
    /// passwords that expire or are rotated. If the user is empty, the URL's user applies. Leave
    /// the password out of the URL. All stores of a quorum get the same credentials.
    ///
    /// Only Redis, PostgreSQL, MySQL, MongoDB and etcd take a password. The other stores never call
    /// `ask`.
    ///
    /// To rotate a password, follow this order:
    ///
    /// 1. Add the new credentials on the server.
    /// 2. Update the callback's source, or the command's `--password-file`.
    /// 3. Drop the old credentials. On etcd, drop the old user, because revoking only its
    ///    permissions does not make the client log in again.
    ///
    /// A holder keeps its lock if the new login succeeds within about half a ttl. A single call,
    /// such as `try_acquire`, can fail in the meantime.
    ///
    /// The callback's error becomes part of a [`Transient`](BackendErrorKind::Transient) error, so
    /// it must not contain a secret.
    pub fn with_credentials<R, E>(mut self, ask: impl Fn() -> R + Send + Sync + 'static) -> Self
    where
        R: Future<Output = Result<(String, String), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.settings.credentials = Some(Arc::new(move || {
            let asked = ask();
            Box::pin(async { asked.await.map_err(Into::into) })
        }));
        self
    }

    /// Makes waiters poll instead of being woken by the server. Use it for servers, users and
    /// connection poolers that cannot deliver notifications.
    pub const fn without_wakeups(mut self) -> Self {
        self.settings.without_wakeups = true;
        self
    }

    /// Wakes waiters over a separate connection to `url`. Use it behind a PostgreSQL connection
    /// pooler that does not forward notifications: `url` must point to the server itself. Other
    /// stores and quorums reject this setting.
    pub fn with_wakeup_url(mut self, url: impl AsRef<str>) -> Self {
        self.settings.wakeup_url = Some(urls::split(url.as_ref()).join(" "));
        self
    }

    /// Generates fencing tokens without the server's clock, on stores whose server may deny access
    /// to its time. Other stores ignore this setting.
    ///
    /// **Warning:** If the server loses its data, tokens restart at 1. Either all processes that
    /// share locks must use this setting, or none of them.
    pub const fn without_server_clock(mut self) -> Self {
        self.settings.without_server_clock = true;
        self
    }

    /// Takes locks also on a Redis server that may evict them, like `?allow_eviction=true` in its
    /// URL. When such a server runs out of memory, a held lock can get a second holder, and a job
    /// that is done can run again. Other stores never evict locks, and ignore this setting.
    pub const fn allow_eviction(mut self) -> Self {
        self.settings.allows_eviction = true;
        self
    }

    /// Rejects `memory://`, whose locks do not exclude other processes.
    pub const fn for_several_processes(mut self) -> Self {
        self.settings.for_several_processes = true;
        self
    }

    /// Connects to the store. In a quorum, a majority must respond, and the other stores connect on
    /// first use.
    /// A member that reports in time that it may evict locks is an error.
    ///
    /// # Errors
    ///
    /// The same as those of [`connect`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves nothing behind.
    ///
    /// ```
    /// # use fencelock::Connector;
    /// # #[cfg(not(feature = "files"))] fn main() {}
    /// # #[cfg(feature = "files")]
    /// # #[fixtures::example(files)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let connector = Connector::new("file:///var/lib/shop/locks").for_several_processes();
    /// let store = connector.connect().await?;
    /// let locks = store.locks();
    /// # fixtures::examples::take_a_lock(locks).await }
    /// ```
    pub async fn connect(self) -> Result<Store, BackendError> {
        self.connect_boxed().await
    }

    /// Keeps the code for connecting out of the caller's crate.
    fn connect_boxed(self) -> Boxed<'static, Result<Store, BackendError>> {
        boxed(async move {
            let targets = self.targets()?;
            if let [target] = targets.as_slice() {
                return Store::new(&self, vec![target.connect().await?]);
            }
            // This rejects invalid URLs and lists before anything is sent.
            let members = open_lazily(&targets)?;
            Store::new(&self, members.clone())?;
            Store::new(&self, connect_majority(&targets, members).await?)
        })
    }

    /// Returns a store that connects on first use, so that an application can start before its
    /// server. While there is no connection, [`acquire`](crate::DistributedLock::acquire) retries
    /// until its wait times out.
    ///
    /// # Errors
    ///
    /// The errors of [`connect`] that concern the URL.
    ///
    /// ```
    /// # use fencelock::Connector;
    /// # #[cfg(not(feature = "redis"))] fn main() {}
    /// # #[cfg(feature = "redis")]
    /// # #[fixtures::example(redis)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let locks = Connector::new("redis://127.0.0.1:6379").connect_lazy()?.locks();
    /// // The first request opens the connection.
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn connect_lazy(self) -> Result<Store, BackendError> {
        Store::new(&self, open_lazily(&self.targets()?)?)
    }

    fn targets(&self) -> Result<Vec<Target<'_>>, BackendError> {
        if self.urls.is_empty() {
            return Err(self.settings.no_url());
        }
        let is_one_of_several = self.urls.len() > 1;
        if is_one_of_several && self.settings.wakeup_url.is_some() {
            return Err(invalid(
                "a URL for wake-ups is for one store, not for a quorum",
            ));
        }
        for_each_url(&self.urls, |url| {
            if urls::is_list(url) || is_one_of_several && urls::ends_with_separator(url) {
                return Err(invalid(
                    "invalid URL: separate the URLs of a quorum with spaces, and list the hosts \
                     of one store in one URL",
                ));
            }
            Target::new(url, &self.settings, crate::STORES)
        })
    }
}

/// URLs may have a password in them and are not printed.
impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector")
            .field("url_count", &self.url_count())
            .finish_non_exhaustive()
    }
}

fn open_lazily(targets: &[Target<'_>]) -> Result<Vec<Member>, BackendError> {
    for_each_url(targets, Target::connect_lazy)
}

/// Applies `step` to each URL. If there are several, an error says which one it is about.
fn for_each_url<'a, U, T>(
    urls: &'a [U],
    step: impl Fn(&'a U) -> Result<T, BackendError>,
) -> Result<Vec<T>, BackendError> {
    let results = urls.iter().zip(1_usize..).map(|(url, number)| {
        step(url).map_err(|error| match urls.len() {
            1 => error,
            count => error.with_prefix(format_args!("URL {number} of {count}")),
        })
    });
    results.collect()
}

/// Connects to all targets concurrently, until a majority has connected or failed. Each connected
/// store replaces its lazy one in `members`.
///
/// A member that may evict locks grants none, which would leave the quorum without its tolerance
/// for faults. So that is an error, and the last members get as long again as the majority took to
/// report it.
async fn connect_majority(
    targets: &[Target<'_>],
    mut members: Vec<Member>,
) -> Result<Vec<Member>, BackendError> {
    let majority = targets.len().div_ceil(2);
    let attempts = targets.iter().map(Target::connect);
    let mut attempts: Vec<_> = attempts.zip(&mut members).collect();
    let mut errors = Vec::new();
    // Returns how many targets are pending, and how many have failed.
    let mut poll_all = |context: &mut Context<'_>| {
        attempts.retain_mut(|(attempt, member)| {
            match attempt.as_mut().poll(context) {
                Poll::Pending => return true,
                Poll::Ready(Ok(connected)) => **member = connected,
                Poll::Ready(Err(error)) => errors.push(error),
            }
            false
        });
        (attempts.len(), errors.len())
    };
    let start = Moment::now();
    // The number of targets is odd.
    let is_connected = poll_fn(|context| match poll_all(context) {
        (_, failed) if failed >= majority => Poll::Ready(false),
        (pending, failed) if pending.saturating_add(failed) < majority => Poll::Ready(true),
        _ => Poll::Pending,
    });
    if is_connected.await {
        let others = poll_fn(|context| match poll_all(context) {
            (0, _) => Poll::Ready(Ok(())),
            _ => Poll::Pending,
        });
        let _ = within(start.elapsed(), others).await;
    }
    drop(attempts);
    let evicts = |error: &&BackendError| error.known_cause() == Some(BackendErrorCause::Eviction);
    if let Some(error) = errors.iter().find(evicts) {
        return Err(error.clone());
    }
    if errors.len() < majority {
        return Ok(members);
    }
    let is_permanent = |error: &&BackendError| error.kind() == BackendErrorKind::Permanent;
    let kind = if errors.iter().filter(is_permanent).count() >= majority {
        BackendErrorKind::Permanent
    } else {
        BackendErrorKind::Transient
    };
    let causes: Vec<_> = errors.iter().map(ToString::to_string).collect();
    let (count, causes) = (targets.len(), causes.join("; "));
    let message = format!("cannot connect to a majority of {count} stores: {causes}");
    Err(BackendError::new(kind, message)
        .with_cause(errors.iter().find_map(BackendError::known_cause)))
}

fn invalid(message: impl Into<String>) -> BackendError {
    BackendError::new(BackendErrorKind::Invalid, message)
}
