//! The backend of a client crate, and the functions that create it.

/// The part of `public_types` that defines the backend.
#[doc(hidden)]
#[macro_export]
macro_rules! public_backend {
    ($crate_name:literal, $Backend:ident, $Builder:ident) => {
        /// A lock backend for Redis or Valkey: a single server, a primary behind Sentinel, or a
        /// cluster.
        ///
        /// Clones share their connections. Each tokio runtime gets connections of its own, so a
        /// backend can be kept in a `static` and used by several runtimes.
        ///
        /// ```
        #[doc = concat!("# use ", $crate_name, "::lock_core::Locks;")]
        #[doc = concat!("# use ", $crate_name, "::", stringify!($Backend), ";")]
        /// # #[fixtures::example(redis)]
        /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
        /// # let url = "redis://127.0.0.1:6379";
        #[doc = concat!("let backend = ", stringify!($Backend), "::connect(url).await?;")]
        /// let locks = Locks::new(backend);
        /// let guard = locks.lock("report").acquire().await?;
        /// guard.release().await?;
        /// # Ok(()) }
        /// ```
        ///
        /// # Connections
        ///
        /// A backend has one connection for attempts and releases, one from the first renewal on,
        /// and one while a task waits for a lock. Each further tokio runtime adds its own, and so
        /// does `with_replicas`. Behind Sentinel, there is also one connection to each sentinel.
        ///
        /// In a cluster, these numbers apply to each primary, so an unresponsive node delays only
        /// its own locks. The default timeouts work at a round-trip time of 400 ms, even with
        /// Sentinel, a cluster or TLS.
        ///
        /// The backend replaces a broken or unresponsive connection. It tries the addresses of a
        /// host name in order, and uses the last known addresses if a DNS lookup fails or is slow.
        ///
        /// Before the first attempt on a connection, and then at most once a minute, the backend
        /// reads the server's role and eviction policy, and updates the marker of the
        /// [recovery pause](Self::with_recovery_pause). That costs one round trip for each prefix.
        /// It takes no lock on a replica, even if that replica accepts writes, or on a server that
        /// [may evict](Self::allow_eviction) locks.
        ///
        /// Concurrent attempts and releases are batched into one script call, which increases
        /// throughput. Batching requires RESP3, and no proxy that shards the keys over several
        /// servers. In a cluster, the keys need a common hash tag.
        ///
        /// # Which failures are retried
        ///
        /// | Failure | Error kind | `acquire` |
        /// |---|---|---|
        /// | no connection, a server that is full or is in its recovery pause, rejected credentials of `with_credentials`, `LOADING`, `BUSY`, `READONLY`, `MASTERDOWN`, `CLUSTERDOWN`, `TRYAGAIN`, `NOREPLICAS`, `OOM`, `MISCONF` | `Transient`: not applied | retries |
        /// | no reply in time, or a connection that breaks | `Unknown`: possibly applied | retries, and releases a grant that may exist |
        /// | wrong credentials in the URL, a missing permission (`NOPERM`), a command that the server does not have, a key on another node of a cluster, `redis-cluster://` for a server that is not a cluster | `Permanent`: not applied | returns the error; retries for up to two minutes if locks have worked before |
        /// | a server that [may evict](Self::allow_eviction) locks | `Permanent`: not applied | returns the error |
        /// | a value at the key that is not a lock | `Conflict`: not applied | returns the error |
        ///
        /// A failed renewal is retried until the lock's deadline, except after a `Conflict`. An
        /// attempt that reaches the server long after its connection broke can leave the lock
        /// blocked, with no holder, for one ttl.
        ///
        /// # Waiters
        ///
        /// Waiters enter a queue on the server, and a release wakes the first of them through
        /// pub/sub. The next exclusive waiter *parks* its attempt in the queue for up to 50 ms: a
        /// release during that time grants it the lock immediately. If that waiter freezes or is
        /// disconnected meanwhile, it can block the lock for its ttl, like a holder.
        ///
        /// While a lock has a queue, listeners outside the queue, such as `fencelock watch`, are
        /// notified of at most ten releases per second, or one per second if the queue is long.
        ///
        /// # The age of a holder
        ///
        /// `fencelock status --all` reads the age of a holder from the lock's fencing counter. The
        /// age is therefore unknown if you use a different prefix than the holder.
        ///
        /// If a holder did not set the counter, the reported age is too high, and `--if-token`
        /// cannot tell such holders apart. This applies when you inspect a single server of a
        /// quorum, and to another library whose lock value is a version 4 UUID in 32 hex digits.
        #[derive(Clone)]
        pub struct $Backend($crate::Backend);

        impl $Backend {
            /// Connects to the servers in `url`.
            ///
            /// | Servers | URL |
            /// |---|---|
            /// | one server, or an address that follows a failover | `redis://[user:password@]host[:port][/database]` |
            /// | a Unix socket | `redis+unix:///path[?db=..&user=..&password=..]` |
            /// | a primary behind Sentinel | `redis-sentinel://[user:password@]host[:port],host[:port],..[/database]?sentinelServiceName=NAME` |
            /// | a cluster, given some of its nodes | `redis-cluster://[user:password@]host[:port],host[:port],..` |
            ///
            /// `rediss` instead of `redis` enables TLS, and requires the feature `tls`. Only the
            /// scheme enables TLS: a `redis://` URL with `?ssl=true`, `?tls=true` or a certificate
            /// setting is an error.
            ///
            /// With TLS, `?cacert=FILE` replaces the system's CAs, and `cert=FILE&key=FILE` names a
            /// client certificate. Celery's `ssl_ca_certs`, `ssl_certfile` and `ssl_keyfile` work
            /// too, but `ssl_ca_certs` adds to the system's CAs, as in Celery. `with_certificates`
            /// overrides all of them.
            ///
            /// Each new connection reads these PEM files. An unusable file is a [`Permanent`] error
            /// until the first login. After that it is [`Transient`], because the file may be in
            /// the middle of its renewal.
            ///
            /// The server's certificate must list the URL's host, unless that very certificate is
            /// in `cacert`. In that case, update the file when the server gets a new certificate.
            /// Verification cannot be turned off: `ssl_cert_reqs=none` has no effect.
            ///
            /// The schemes `valkey`, `valkeys` and `unix` also work, as do the URLs of fred,
            /// Celery, Lettuce (Spring), go-redis and redis-sentinel-url (Python). Connections use
            /// RESP3 if the server supports it. `?protocol=resp2` selects RESP2.
            ///
            /// An unknown parameter is an error. Those of the other clients are accepted without
            /// effect if that can neither move a lock nor weaken TLS: for example timeouts,
            /// retries, pool sizes and client names.
            ///
            /// The user and password are for the servers that store the locks. If the sentinels
            /// require a password, add `&sentinelUsername=..&sentinelPassword=..`.
            ///
            /// Write a password without a user as `:password@`, and a user without a password as
            /// `user:@`. Only `with_credentials` accepts `user@`. In a user or a password, write
            /// `%2F` for `/`, `%3F` for `?`, `%23` for `#`, `%40` for `@` and `%25` for `%`.
            ///
            /// # Errors
            ///
            /// [`Invalid`] if the URL is invalid, [`Transient`] if no connection is established
            /// within 10 s, and [`Permanent`] if the server rejects the credentials or
            /// [may evict](Self::allow_eviction) locks. The message never contains the URL.
            ///
            /// Some problems are detected only by the first attempt to acquire a lock. That attempt
            /// returns a [`Permanent`] error in these cases:
            ///
            /// - The user lacks a required permission.
            /// - The server is a sentinel.
            /// - The server is a cluster node that does not serve the lock's key.
            ///
            /// [`Invalid`]: lock_core::BackendErrorKind::Invalid
            /// [`Transient`]: lock_core::BackendErrorKind::Transient
            /// [`Permanent`]: lock_core::BackendErrorKind::Permanent
            ///
            /// # Cancel safety
            ///
            /// Dropping the future leaves nothing behind.
            ///
            /// ```
            #[doc = concat!("# use ", $crate_name, "::lock_core::Locks;")]
            #[doc = concat!("# use ", $crate_name, "::", stringify!($Backend), ";")]
            /// # #[fixtures::example(redis)]
            /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
            /// # let url = "redis://127.0.0.1:6379";
            #[doc = concat!("let backend = ", stringify!($Backend), "::connect(url).await?;")]
            /// let locks = Locks::new(backend);
            /// let guard = locks.lock("report").acquire().await?;
            /// # Ok(()) }
            /// ```
            pub async fn connect(
                url: impl AsRef<str>,
            ) -> Result<Self, ::lock_core::backend::BackendError> {
                Self::builder(url).connect().await
            }

            /// Returns a builder, to change settings before you [`connect`](Self::connect).
            ///
            /// ```
            #[doc = concat!("# use ", $crate_name, "::lock_core::Locks;")]
            #[doc = concat!("# use ", $crate_name, "::", stringify!($Backend), ";")]
            /// # #[fixtures::example(redis)]
            /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
            /// # let url = "redis://127.0.0.1:6379";
            #[doc = concat!("let backend = ", stringify!($Backend), "::builder(url)")]
            ///     .with_replicas(1)
            ///     .connect()
            ///     .await?;
            /// let locks = Locks::new(backend);
            /// # Ok(()) }
            /// ```
            pub fn builder(url: impl AsRef<str>) -> $Builder {
                let url = url.as_ref().to_owned();
                $Builder::new($crate::Servers::Server(url))
            }

            /// Returns a builder for the primary of a Sentinel deployment. `sentinels` are the URLs
            /// of the sentinels, and `primary` is the name under which they monitor the primary.
            /// After a failover, the backend connects to the new primary.
            ///
            /// If the primary needs credentials, a database or TLS, write `primary` as a URL with
            /// the name in place of the host: `redis://user:password@NAME/1`. The credentials of
            /// the sentinels belong in their own URLs, and so do their certificate files.
            ///
            /// If the sentinels announce an IP address, the primary's TLS certificate must have
            /// that address, or the host name of one of `sentinels`.
            ///
            /// The client polls each sentinel four times per second, and uses the server that most
            /// of the responding sentinels report. It leaves an old primary within a second after
            /// most sentinels report the new one.
            ///
            /// If sentinels fail or disagree:
            ///
            /// - If no sentinel responds, the client keeps its connections, but cannot open new
            ///   ones.
            /// - If at least half of the sentinels do not respond, a new client waits for them for
            ///   half of the connect timeout. It then trusts the others, which may report an
            ///   outdated primary. Switching to a new primary also takes up to 7 s longer than
            ///   usual.
            /// - If the sentinels are evenly split between two servers, the client connects to
            ///   both. If both claim to be the primary, requests fail with a transient error. If
            ///   one does not respond, each new connection is delayed by half of the connect
            ///   timeout (5 s by default). With that default, a lock with a ttl below 10 s can be
            ///   lost.
            ///
            /// With `min-replicas-to-write` on Redis 7 or later, a primary that is cut off from its
            /// replicas stops granting and renewing locks. Its holders then lose their locks at
            /// their deadlines.
            ///
            /// ```
            /// # #[fixtures::example(redis_sentinel)]
            /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
            /// let sentinels = ["redis://10.0.0.1:26379", "redis://10.0.0.2:26379",
            /// "redis://10.0.0.3:26379"];
            #[doc = concat!("let backend = ", $crate_name, "::", stringify!($Backend), "::sentinel(sentinels, \"mymaster\").connect().await?;")]
            /// # fixtures::examples::take_a_lock_on(backend).await }
            /// ```
            pub fn sentinel(
                sentinels: impl IntoIterator<Item = impl Into<String>>,
                primary: impl Into<String>,
            ) -> $Builder {
                let sentinels = sentinels.into_iter().map(Into::into).collect();
                $Builder::new($crate::Servers::Sentinel(sentinels, primary.into()))
            }

            /// Returns a builder for a cluster. `nodes` are the URLs of some nodes, from which the
            /// backend discovers the others. All nodes must accept the same credentials.
            ///
            /// A `redis-cluster://` URL does the same.
            ///
            /// While a slot migrates to another node, its held locks are renewed and released as
            /// usual. An attempt on a free lock may fail with a transient error.
            ///
            /// If you pass a node's `redis://` URL to `connect` instead of using this method, the
            /// backend talks only to that node. Calls for locks that are stored on other nodes then
            /// fail immediately.
            ///
            /// ```
            /// # #[fixtures::example(redis_cluster)]
            /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
            /// let nodes = ["redis://10.0.0.1:6379", "redis://10.0.0.2:6379"];
            #[doc = concat!("let backend = ", $crate_name, "::", stringify!($Backend), "::cluster(nodes).connect().await?;")]
            /// # fixtures::examples::take_a_lock_on(backend).await }
            /// ```
            pub fn cluster(nodes: impl IntoIterator<Item = impl Into<String>>) -> $Builder {
                let nodes = nodes.into_iter().map(Into::into).collect();
                $Builder::new($crate::Servers::Cluster(nodes))
            }

            /// Disables wake-ups: this backend neither publishes them nor subscribes to them. Its
            /// waiters poll instead. Waiters in other processes must also poll to notice this
            /// backend's releases.
            ///
            /// Use this option if the Redis user lacks the permission to publish and subscribe.
            /// Without the option, that user's first attempt fails.
            #[must_use]
            pub fn without_wakeups(self) -> Self {
                Self(self.0.without_wakeups())
            }

            /// Sets how long a lock's fencing counter is kept after the lock is released or
            /// expires. Default: about 15 minutes. A counter uses about 150 bytes per key.
            ///
            /// Fencing tokens are derived from the server's clock, so they increase even after the
            /// lock's counter has expired. The counter only matters when that clock goes backwards,
            /// for example after a failover. Choose a lifetime that exceeds the clock skew between
            /// your servers.
            ///
            /// Tokens can go backwards if the server loses its data while a lock's counter is ahead
            /// of the server's clock. A counter is normally at most 64 µs ahead, because tokens
            /// count microseconds and each grant reserves up to 64 of them for hand-offs. It can
            /// get further ahead if the lock is granted more than 15,000 times per second.
            #[must_use]
            pub fn with_counter_lifetime(self, lifetime: ::std::time::Duration) -> Self {
                Self(self.0.with_counter_lifetime(lifetime))
            }

            /// Generates fencing tokens without the server's clock, for servers that do not allow
            /// `TIME` in scripts. Each lock's tokens then come only from a counter in Redis, which
            /// never expires.
            ///
            /// With this option, fencing tokens start at 1. Shared locks are not supported, and
            /// waiters are not served in FIFO order.
            ///
            /// **Warning:** If the server loses its data, tokens start at 1 again. Either all
            /// processes that share locks must use this option, or none of them.
            #[must_use]
            pub fn without_server_clock(self) -> Self {
                Self(self.0.without_server_clock())
            }

            /// Takes locks also on a server that may evict them, like `?allow_eviction=true` in the
            /// URL. When such a server runs out of memory, a held lock can get a second holder, and
            /// a job that is done can run again.
            ///
            /// Without this option, `connect` fails if the server reports a `maxmemory` and a
            /// policy other than `noeviction`. Calls that need a new lock fail immediately, and so
            /// does `status` until this backend's first grant. Candidates and repeated jobs log the
            /// error, and retry until the policy is corrected. Held locks can still be renewed,
            /// handed over and released, and a running job can record its success.
            ///
            /// This method is for a backend that connects on first use. Otherwise, call
            #[doc = concat!("[`", stringify!($Builder), "::allow_eviction`] before you connect.")]
            #[must_use]
            pub fn allow_eviction(self) -> Self {
                Self(self.0.allow_eviction())
            }

            /// Sets how long a server that may have lost locks grants no new one, like
            /// `?recovery_pause=30s` in the URL. Default: 30 s, the default ttl.
            ///
            /// The pause follows each restart and each failover of a server in use. Renewals,
            /// releases and hand-overs go on, and holders get back the locks that the server has
            /// lost. A holder needs to reach the server within this time of its last renewal.
            ///
            /// Use the same length in all processes. If it is at least your longest ttl, it also
            /// covers a holder that is cut off from the server.
            ///
            /// Zero turns the pause off. That suits a server with `appendfsync always` and no
            /// replicas, and locks that only save work.
            #[must_use]
            pub fn with_recovery_pause(self, length: ::std::time::Duration) -> Self {
                Self(self.0.with_recovery_pause(length))
            }

            /// Returns whether the server may evict locks when it runs out of memory: it has a
            /// `maxmemory`, and a policy other than `noeviction`. The `volatile-` policies evict
            /// locks too, because every lock has a ttl.
            ///
            /// Returns `None` if this is unknown: the user may not send `INFO`, or the server lacks
            /// it or forbids it in scripts (as Redis Cloud does). The backend takes locks on such a
            /// server. This method sends one request. In a cluster, it checks only one node.
            ///
            /// ```
            /// # #[fixtures::example(redis)]
            /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
            #[doc = concat!("let backend = ", $crate_name, "::", stringify!($Backend), "::connect(\"redis://127.0.0.1:6379\").await?;")]
            /// if backend.may_evict().await?.is_none() {
            ///     println!("look up the eviction policy in the settings of the service");
            /// }
            /// # Ok(()) }
            /// ```
            ///
            /// # Errors
            ///
            /// The same as those of [`inspect`](lock_core::LockBackend::inspect).
            ///
            /// # Cancel safety
            ///
            /// The request changes nothing on the server.
            pub async fn may_evict(
                &self,
            ) -> Result<Option<bool>, ::lock_core::backend::BackendError> {
                self.0.may_evict().await
            }
        }

        impl ::std::fmt::Debug for $Backend {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                write!(f, concat!(stringify!($Backend), "({})"), self.0)
            }
        }
    };
}
