//! Connecting to the store of a URL, or to a quorum of several.
//!
//! | File | Contents |
//! |---|---|
//! | `urls.rs` | finding the URLs in a text that a person has written |
//! | `kind.rs` | choosing a kind of store by the scheme, and opening it. `STORES` in `lib.rs` lists all kinds |
//! | `store.rs` | the result |
//! | `details.rs`, `check.rs` | its methods for operators. `concurrent.rs` asks the stores of a quorum together |

mod check;
mod details;
pub(crate) mod kind;
#[cfg(test)]
#[cfg(feature = "tracing")]
mod password_tests;
mod store;
#[cfg(test)]
mod table_tests;
mod urls;

use std::error::Error;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use lock_core::{BackendError, BackendErrorKind, Locks};

use kind::{Member, Settings, Target};
pub use store::Store;

/// Connects to the store that `url` names, and returns its locks. [`Connector`] has settings.
///
/// The scheme chooses [the store](crate::guide::stores), which needs its feature. Three or five
/// URLs with spaces between them make a [`Quorum`](crate::Quorum), of which a majority must answer.
/// Spaces, line ends, a byte order mark and quotes around a URL are ignored, and so is the case of
/// the scheme.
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
/// | [`Invalid`](BackendErrorKind::Invalid) | the URL is empty or invalid, this build has no store for it, or the URLs are no quorum |
/// | [`Transient`](BackendErrorKind::Transient) | there is no connection |
/// | [`Permanent`](BackendErrorKind::Permanent) | the server refuses the credentials |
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

/// [`connect`] with the settings that several stores share. The builder of a store has the others.
///
/// ```no_run
/// use fencelock::Connector;
///
/// # fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = Connector::new(std::env::var("LOCK_URL")?)
///     .with_credentials(|| async {
///         let password = std::fs::read_to_string("/run/secrets/locks")?;
///         Ok::<_, std::io::Error>((String::new(), password.trim_end().to_owned()))
///     })
///     .connect_lazy()?
///     .locks();
/// # drop(locks); Ok(()) }
/// ```
///
/// # TLS
///
/// The guide has [the features and the modes](crate::guide::stores#tls). Connections use the crypto
/// provider that your program has installed in rustls, or else ring. ring has no post-quantum key
/// exchange. To use aws-lc-rs in its place, enable `redis-tls` or `postgres-tls` instead of `tls`,
/// and run `cargo add rustls@0.23`.
///
/// The clients of Redis and Kubernetes can only use the installed provider. If there is none, their
/// first connection installs ring, or aws-lc-rs in a build without ring. To choose yourself, call
/// `install_default()` on a provider of rustls before you connect.
///
/// On PostgreSQL, MySQL and etcd, key and certificate files are read again for each connection, so
/// you can rotate them. Each such file in a URL, and a password file, may have up to 4 MiB. A
/// kubeconfig file, the files that it names, and token files of AWS and Azure may have 64 MiB.
#[derive(Clone)]
#[must_use = "call connect"]
pub struct Connector {
    urls: Vec<String>,
    settings: Settings,
}

impl Connector {
    /// For one URL, or several with spaces between them, as for [`connect`].
    pub fn new(url: impl AsRef<str>) -> Self {
        Self::from_urls([url])
    }

    /// For a list of URLs, such as the arguments of a command. Each item is read as by
    /// [`new`](Self::new).
    ///
    /// ```
    /// # use fencelock::Connector;
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let urls = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
    /// // Several URLs make a quorum.
    /// let locks = Connector::from_urls(urls).connect().await?.locks();
    /// # Ok(()) }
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

    /// Asks for user and password each time that a connection is opened: for passwords that expire
    /// or are rotated. An empty user stands for the one of the URL. Leave the password out of the
    /// URL. All stores of a quorum get the same credentials.
    ///
    /// Only Redis, PostgreSQL, MySQL, MongoDB and etcd take a password. The other stores never call
    /// `ask`.
    ///
    /// The error of the function becomes a part of a [`Transient`](BackendErrorKind::Transient)
    /// error, so it must not contain a secret.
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

    /// Waiters are not woken by the server, but poll. For servers, users and
    /// poolers that do not pass messages on.
    pub const fn without_wakeups(mut self) -> Self {
        self.settings.without_wakeups = true;
        self
    }

    /// Wakes waiters over a connection to `url`. For a pooler of PostgreSQL, which passes no
    /// messages on: `url` leads to the server itself. Other stores and quorums refuse it.
    pub fn with_wakeup_url(mut self, url: impl AsRef<str>) -> Self {
        self.settings.wakeup_url = Some(urls::split(url.as_ref()).join(" "));
        self
    }

    /// Counts fencing tokens without the server's clock, on stores whose server may refuse to tell
    /// the time. Other stores ignore it.
    ///
    /// **Warning:** If the server loses its data, tokens begin at 1 again. All processes that share
    /// locks must use this, or none.
    pub const fn without_server_clock(mut self) -> Self {
        self.settings.without_server_clock = true;
        self
    }

    /// Refuses `memory://`, whose locks do not exclude other processes.
    pub const fn for_several_processes(mut self) -> Self {
        self.settings.for_several_processes = true;
        self
    }

    /// Connects. Of a quorum, a majority must answer. Its other stores connect at their first call.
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
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let connector = Connector::new(std::env::var("LOCK_URL")?).for_several_processes();
    /// let store = connector.connect().await?;
    /// let locks = store.locks();
    /// # Ok(()) }
    /// ```
    pub async fn connect(self) -> Result<Store, BackendError> {
        let targets = self.targets()?;
        if let [target] = targets.as_slice() {
            return Store::new(vec![target.connect().await?]);
        }
        // This refuses invalid URLs and lists before anything is sent.
        let members = open_lazily(&targets)?;
        Store::new(members.clone())?;
        Store::new(connect_majority(&targets, members).await?)
    }

    /// Returns a store that connects at its first call, so that an application can start before its
    /// server. While there is no connection, [`acquire`](crate::DistributedLock::acquire) tries
    /// again until its wait ends.
    ///
    /// # Errors
    ///
    /// Those of [`connect`] that concern the URL.
    ///
    /// ```
    /// # use fencelock::Connector;
    /// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
    /// let locks = Connector::new("redis://127.0.0.1:6379").connect_lazy()?.locks();
    /// // The first request opens the connection.
    /// let guard = locks.lock("report").acquire().await?;
    /// # Ok(()) }
    /// ```
    pub fn connect_lazy(self) -> Result<Store, BackendError> {
        Store::new(open_lazily(&self.targets()?)?)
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
                    "invalid URL: write blanks between the URLs of a quorum, and name the hosts of \
                     one store in one URL",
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

/// Connects to all targets at the same time, until a majority has answered or cannot do so any
/// more. Each connected store replaces its lazy one in `members`.
async fn connect_majority(
    targets: &[Target<'_>],
    mut members: Vec<Member>,
) -> Result<Vec<Member>, BackendError> {
    let majority = targets.len().div_ceil(2);
    let attempts = targets.iter().map(Target::connect);
    let mut attempts: Vec<_> = attempts.zip(&mut members).collect();
    let mut errors = Vec::new();
    poll_fn(|context| {
        attempts.retain_mut(|(attempt, member)| {
            match attempt.as_mut().poll(context) {
                Poll::Pending => return true,
                Poll::Ready(Ok(connected)) => **member = connected,
                Poll::Ready(Err(error)) => errors.push(error),
            }
            false
        });
        // The number of targets is odd.
        let is_connected = attempts.len().saturating_add(errors.len()) < majority;
        if is_connected || errors.len() >= majority {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    drop(attempts);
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
