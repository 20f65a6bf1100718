//! Connecting to the store of a URL, or to a quorum of several.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fencelock::{BackendError, BackendErrorKind, ForceRelease, LockBackend, Locks, Moment, Quorum};

use crate::args::StoreArgs;
use crate::failure::Failure;

/// How long connecting is repeated. After 5 s without an answer, the system asks the next name
/// server.
const LOOKUP_TIME: Duration = Duration::from_secs(6);

/// An attempt to connect that fails earlier was refused.
const SHORTEST_SILENCE: Duration = Duration::from_millis(500);

/// A store, and the locks in it.
pub(crate) struct Store {
    pub(crate) backend: Arc<dyn LockBackend>,
    pub(crate) locks: Locks,
}

/// When to connect.
#[derive(Clone, Copy)]
pub(crate) enum Connecting {
    Now,
    /// If the store is not there yet, at its first call.
    NowOrLater,
    /// At the first call.
    Later,
}

impl Store {
    pub(crate) async fn connect(args: &StoreArgs) -> Result<Self, Failure> {
        Self::open(args, Connecting::Now).await
    }

    /// Connects to a store, or to a quorum of several, of which some may be down.
    pub(crate) async fn open(args: &StoreArgs, when: Connecting) -> Result<Self, Failure> {
        let backend: Arc<dyn LockBackend> = if args.urls().len() > 1 {
            Arc::new(quorum_of(&members(args).await?)?)
        } else {
            connect_to_one(args, when).await?
        };
        let locks = Locks::from_arc(Arc::clone(&backend)).with_prefix(&args.prefix);
        Ok(Self { backend, locks })
    }
}

/// A client for each URL. They connect at their first call, because some servers may be down.
pub(crate) async fn members(args: &StoreArgs) -> Result<Vec<Arc<dyn ForceRelease>>, Failure> {
    let password = PasswordFile::of(args).await?;
    let mut members = Vec::new();
    for url in args.urls() {
        members.push(backend(&url, password.clone(), args, Connecting::Later).await?);
    }
    Ok(members)
}

pub(crate) fn quorum_of(members: &[Arc<dyn ForceRelease>]) -> Result<Quorum, Failure> {
    let members = members.iter().cloned();
    Ok(Quorum::new(members.map(|it| it as Arc<dyn LockBackend>))?)
}

/// Connects to the only store of a command.
pub(crate) async fn connect_to_one(
    args: &StoreArgs,
    when: Connecting,
) -> Result<Arc<dyn ForceRelease>, Failure> {
    match args.urls().as_slice() {
        [] => Err(Failure::usage(
            "the store's URL is missing: set LOCK_URL, or use --url redis://host[:port] \
             or postgres://..",
        )),
        [url] => backend(url, PasswordFile::of(args).await?, args, when).await,
        _ => Err(Failure::usage(
            "this command asks one server: repeat it with --url for each of them",
        )),
    }
}

/// Connects with the builder of a client library.
#[cfg(any(feature = "fred", feature = "redis"))]
macro_rules! connect {
    ($Backend:ty, $url:expr, $password:expr, $args:expr, $when:expr) => {{
        let mut builder = <$Backend>::builder($url);
        if let Some(password) = $password {
            builder = builder.with_credentials(move || password.clone().read());
        }
        let now = || builder.clone().connect();
        let later = || builder.clone().connect_lazy();
        let mut backend = connect_when($when, now, later).await?;
        if $args.without_server_clock {
            backend = backend.without_server_clock();
        }
        if $args.without_wakeups {
            backend = backend.without_wakeups();
        }
        Ok(Arc::new(backend))
    }};
}

/// Connects to a store by one of two functions: `now`, or `later`, which needs no server yet.
#[cfg_attr(
    not(any(feature = "fred", feature = "postgres", feature = "redis")),
    allow(dead_code, reason = "without a client there is nothing to connect to")
)]
async fn connect_when<T, F>(
    when: Connecting,
    now: impl Fn() -> F,
    later: impl Fn() -> Result<T, BackendError>,
) -> Result<T, BackendError>
where
    F: Future<Output = Result<T, BackendError>>,
{
    match when {
        Connecting::Now => connect_patiently(now).await,
        Connecting::NowOrLater => match now().await {
            Err(error) if error.kind() == BackendErrorKind::Transient => later(),
            connected => connected,
        },
        Connecting::Later => later(),
    }
}

/// Calls `connect` again if it gets no answer. Looking up the server's name can take longer than an
/// attempt to connect. The lookup continues in this process, and the next attempt uses its result.
#[cfg_attr(
    not(any(feature = "fred", feature = "postgres", feature = "redis")),
    allow(dead_code, reason = "without a client there is nothing to connect to")
)]
async fn connect_patiently<T, F>(connect: impl Fn() -> F) -> Result<T, BackendError>
where
    F: Future<Output = Result<T, BackendError>>,
{
    let start = Moment::now();
    loop {
        let attempt = Moment::now();
        match connect().await {
            Err(error)
                if error.kind() == BackendErrorKind::Transient
                    && attempt.elapsed() >= SHORTEST_SILENCE
                    && start.elapsed() < LOOKUP_TIME => {}
            result => return result,
        }
    }
}

/// Connects to PostgreSQL.
#[cfg(feature = "postgres")]
async fn postgres(
    url: &str,
    password: Option<PasswordFile>,
    args: &StoreArgs,
    when: Connecting,
) -> Result<Arc<dyn ForceRelease>, Failure> {
    use fencelock::PostgresBackend;

    let mut url = url.to_owned();
    if let Some(password) = password {
        let credentials = password.read().await;
        let (user, password) = credentials.map_err(|error| Failure::usage(error.to_string()))?;
        for (name, value) in [("user", user), ("password", password)] {
            if !value.is_empty() {
                url.push(if url.contains('?') { '&' } else { '?' });
                // Escaped, whatever it contains.
                let value = value.bytes().map(|byte| format!("%{byte:02X}"));
                url.extend([name, "="]);
                url.extend(value);
            }
        }
    }
    let now = || PostgresBackend::connect(&url);
    let later = || PostgresBackend::connect_lazy(&url);
    let mut backend = connect_when(when, now, later).await?;
    if args.without_wakeups {
        backend = backend.without_wakeups();
    }
    Ok(Arc::new(backend))
}

/// `fred+` before a URL chooses the client library fred. The URL may contain a password, so no
/// message shows a part of it.
#[cfg_attr(
    not(any(feature = "fred", feature = "redis")),
    allow(
        clippy::match_single_binding,
        clippy::unused_async,
        unused_variables,
        reason = "without a client there is nothing to wait for"
    )
)]
async fn backend(
    url: &str,
    password: Option<PasswordFile>,
    args: &StoreArgs,
    when: Connecting,
) -> Result<Arc<dyn ForceRelease>, Failure> {
    if url.starts_with("postgres") {
        #[cfg(feature = "postgres")]
        return postgres(url, password, args, when).await;
        #[cfg(not(feature = "postgres"))]
        return Err(Failure::usage(
            "this build has no client for such a URL: install lock-cli with `--features postgres`",
        ));
    }
    match url.strip_prefix("fred+") {
        #[cfg(feature = "fred")]
        Some(url) => connect!(fencelock::FredBackend, url, password, args, when),
        #[cfg(feature = "redis")]
        None => connect!(fencelock::RedisBackend, url, password, args, when),
        #[cfg(not(all(feature = "fred", feature = "redis")))]
        fred => {
            let feature = if fred.is_some() { "fred" } else { "redis" };
            Err(Failure::usage(format!(
                "this build has no client for such a URL: \
                 install lock-cli with `--features {feature}`"
            )))
        }
    }
}

/// User and password.
type Credentials = (String, String);

/// The file of `--password-file`.
#[derive(Clone)]
struct PasswordFile {
    path: PathBuf,
    /// What a pipe had, such as `<(pass show redis)`, which can be read only once.
    piped: Option<Credentials>,
}

impl PasswordFile {
    /// Reads the file for the first time, if there is one.
    async fn of(args: &StoreArgs) -> Result<Option<Self>, Failure> {
        let Some(path) = args.password_file.clone() else {
            return Ok(None);
        };
        let is_file = path.is_file();
        let file = Self { path, piped: None };
        let read = file.clone().read().await;
        let credentials = read.map_err(|error| Failure::usage(error.to_string()))?;
        Ok(Some(Self {
            piped: (!is_file).then_some(credentials),
            ..file
        }))
    }

    async fn read(self) -> io::Result<Credentials> {
        match self.piped {
            Some(credentials) => Ok(credentials),
            // The file system may block.
            None => tokio::task::spawn_blocking(move || read_credentials(&self.path)).await?,
        }
    }
}

/// User and password, on a line each. One line is the password of the URL's user.
fn read_credentials(file: &Path) -> io::Result<Credentials> {
    let failed = |why: &dyn std::fmt::Display| {
        io::Error::other(format!(
            "cannot read a password from {}: {why}",
            file.display()
        ))
    };
    let text = std::fs::read_to_string(file).map_err(|error| failed(&error))?;
    let mut lines = text.lines().map(str::to_owned);
    match (lines.next(), lines.next()) {
        (Some(password), None) if !password.is_empty() => Ok((String::new(), password)),
        (Some(user), Some(password)) if !password.is_empty() => Ok((user, password)),
        _ => Err(failed(&"it has none")),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// The clock is virtual.
    #[tokio::test(start_paused = true)]
    async fn connecting_is_repeated_for_a_slow_lookup_and_not_after_a_refusal() {
        const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
        let start = Moment::now();
        let connect = || async {
            sleep(CONNECT_TIMEOUT).await;
            let is_found = start.elapsed() > Duration::from_secs(5);
            let error = || BackendError::transient("no answer");
            is_found.then_some(()).ok_or_else(error)
        };
        connect_patiently(connect).await.unwrap();

        let silent = || async {
            sleep(CONNECT_TIMEOUT).await;
            Err::<(), _>(BackendError::transient("no answer"))
        };
        connect_patiently(silent).await.unwrap_err();

        let start = Moment::now();
        let refused = || async { Err::<(), _>(BackendError::transient("refused")) };
        connect_patiently(refused).await.unwrap_err();
        assert!(start.elapsed() < CONNECT_TIMEOUT);
    }

    #[test]
    fn a_password_file_has_one_or_two_lines() {
        let file = std::env::temp_dir().join(format!("fencelock-password-{}", std::process::id()));
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            read_credentials(&file).ok()
        };
        let pair = |user: &str, password: &str| Some((user.to_owned(), password.to_owned()));
        assert_eq!(read("pass word"), pair("", "pass word"));
        assert_eq!(read("password\n"), pair("", "password"));
        assert_eq!(read("user\r\npassword\r\n"), pair("user", "password"));
        assert_eq!(read(""), None);
        assert_eq!(read("user\n\n"), None);
        std::fs::remove_file(&file).unwrap();
        let error = read_credentials(&file).unwrap_err().to_string();
        assert!(error.contains("fencelock-password"), "{error}");
    }
}
