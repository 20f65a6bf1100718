//! The interface of a contestant.

use std::future::Future;
use std::time::Duration;

/// How long connecting and each answer may take. A busy machine may stop a process for seconds.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// The address of the server, and the settings of a contestant.
#[derive(Clone)]
pub(crate) struct Target {
    /// For a quorum, those of all servers, with spaces between them.
    pub(crate) url: String,
    pub(crate) ttl: Duration,
    /// For libraries that poll. `None` is the library's default.
    pub(crate) retry_delay: Option<Duration>,
    /// Whether other libraries on Redis get a connection with `TCP_NODELAY`.
    pub(crate) has_nodelay: bool,
}

impl Target {
    /// With a ttl that needs no renewal within a repetition.
    pub(crate) fn new(url: String) -> Self {
        Self {
            url,
            ttl: Duration::from_secs(30),
            retry_delay: None,
            has_nodelay: false,
        }
    }

    pub(crate) fn urls(&self) -> Vec<&str> {
        self.url.split(' ').collect()
    }

    pub(crate) fn ttl_millis(&self) -> i64 {
        i64::try_from(self.ttl.as_millis()).expect("a short time")
    }
}

/// A contestant: a client or a library that can take a key and give it back. What clones share is
/// up to the contestant.
pub(crate) trait Client: Clone + Send + Sync + 'static {
    /// What the contestant returns for a key.
    type Held: Send + 'static;

    /// The commands that the client sends itself. The commands that its scripts call do not count.
    const SENDS: &[&str] = &[];

    /// How many holders [`take`](Self::take) admits at a time.
    const PERMITS: u32 = 1;

    fn name() -> String;

    /// Creates a client with its own connection to the server.
    fn connect(target: &Target) -> impl Future<Output = Self> + Send;

    /// Takes `key`. If the key is busy, waits in the contestant's own way.
    fn take(&self, key: &str) -> impl Future<Output = Self::Held> + Send;

    /// Takes `key` as a reader. Only for contestants that have shared locks.
    fn take_shared(&self, _key: &str) -> impl Future<Output = Self::Held> + Send {
        async { panic!("{} has no shared locks", Self::name()) }
    }

    fn give_back(&self, held: Self::Held) -> impl Future<Output = ()> + Send;
}

/// A workload, to which contestants are added.
pub(crate) trait Workload {
    fn add<C: Client>(&mut self);
}

/// The end of the name of a contestant in [`Again`].
pub(crate) const AGAIN: &str = ", again";

/// The same contestant a second time. The difference between the two is the error of the
/// measurement.
#[derive(Clone)]
pub(crate) struct Again<C>(C);

impl<C: Client> Client for Again<C> {
    type Held = C::Held;

    const SENDS: &[&str] = C::SENDS;

    fn name() -> String {
        C::name() + AGAIN
    }

    async fn connect(target: &Target) -> Self {
        Self(C::connect(target).await)
    }

    async fn take(&self, key: &str) -> C::Held {
        self.0.take(key).await
    }

    async fn give_back(&self, held: C::Held) {
        self.0.give_back(held).await;
    }
}
