//! The public types of a client crate: a backend and its builder.

/// Defines the backend and the builder of a client crate, with their documentation.
///
/// The crate has the features `cluster` and `tls`. With `tls`, the client's settings have a field
/// `certificates`.
#[macro_export]
macro_rules! public_types {
    (
        client: $client:ty,
        crate_name: $crate_name:literal,
        backend: $Backend:ident,
        builder: $Builder:ident,
        certificates: $Certificates:ty,
    ) => {
        /// Locks on Redis or Valkey: on one server, on the primary that sentinels know, or in a
        /// cluster.
        ///
        /// Clones share their connections. Each tokio runtime gets connections of its own, so a
        /// backend can be kept in a `static` and used by several runtimes.
        ///
        /// ```
        #[doc = concat!("# use ", $crate_name, "::lock_core::Locks;")]
        #[doc = concat!("# use ", $crate_name, "::", stringify!($Backend), ";")]
        /// # async fn doc(url: &str) -> Result<(), Box<dyn std::error::Error>> {
        #[doc = concat!("let backend = ", stringify!($Backend), "::connect(url).await?;")]
        /// let locks = Locks::new(backend);
        /// let guard = locks.lock("report").acquire().await?;
        /// guard.release().await?;
        /// # Ok(()) }
        /// ```
        ///
        /// # Connections
        ///
        /// A backend has a connection for each runtime that uses it, and one for its renewals. In a
        /// cluster it connects to each node separately, so a silent node delays only its own locks.
        /// The default timeouts work at a round trip of 400 ms, also behind Sentinel, on a cluster
        /// and with TLS.
        ///
        /// A broken or silent connection is replaced. The addresses of a host name are tried in
        /// order, and the last known ones are used if a lookup fails or is slow. Without Sentinel,
        /// only the error `READONLY` tells the client that its server has become a replica.
        ///
        /// Concurrent attempts and releases share one script call, which raises the throughput.
        /// That needs RESP3, a connection of the backend's own, and no proxy that spreads the keys
        /// over several servers. In a cluster, the keys need a common hash tag.
        ///
        /// # Which failures are retried
        ///
        /// | Failure | Kind of the error | `acquire` |
        /// |---|---|---|
        /// | no connection, a server that is full, rejected credentials of `with_credentials`, `LOADING`, `BUSY`, `READONLY`, `MASTERDOWN`, `CLUSTERDOWN`, `TRYAGAIN`, `NOREPLICAS`, `OOM`, `MISCONF` | `Transient`: not applied | retries |
        /// | no reply in time, or a connection that breaks | `Unknown`: perhaps applied | retries, and releases a grant that may exist |
        /// | wrong credentials in the URL, a missing permission (`NOPERM`), a command that the server does not have, a key on another node of a cluster, `redis-cluster://` for a server that is no cluster | `Permanent`: not applied | returns the error; retries for up to two minutes if locks have worked before |
        /// | a value at the key that is not a lock | `Conflict`: not applied | returns the error |
        ///
        /// A failed renewal is retried until the lock's deadline, except after a `Conflict`. An
        /// attempt that reaches the server long after its connection broke can keep a free lock
        /// busy for one ttl.
        ///
        /// # Waiters
        ///
        /// Waiters enter a queue on the server, and a release wakes the first of them through
        /// pub/sub. The next exclusive waiter *parks* its attempt in the queue for up to 50 ms, and
        /// a release in that time grants it the lock immediately. If that waiter freezes or is cut
        /// off meanwhile, it can block the lock for its ttl, as a holder does.
        ///
        /// While a lock has a queue, listeners outside it, such as `fencelock watch`, are told of
        /// at most ten releases a second, or of one a second if the queue is long.
        ///
        /// # The age of a holder
        ///
        /// `fencelock status --all` reads the age of a holder from the lock's fencing counter. So
        /// the age is unknown if you ask with another prefix than the holder's.
        ///
        /// The age is too great for a holder that has not set the counter, and `--if-token` cannot
        /// tell such holders apart. That applies to a quorum, if you inspect one of its servers
        /// alone, and to another library whose value is a version 4 UUID in 32 hex digits.
        #[derive(Clone)]
        pub struct $Backend($crate::Backend<$client>);

        /// The settings of a backend that is not connected yet. Created by
        #[doc = concat!("[`", stringify!($Backend), "::builder`],")]
        #[doc = concat!("[`", stringify!($Backend), "::sentinel`] and")]
        #[doc = concat!("`", stringify!($Backend), "::cluster`.")]
        ///
        /// # Permissions
        ///
        /// Redis runs scripts with the permissions of the user that sends them. The guide has this
        /// ACL for the prefix `lock:`:
        ///
        /// ```text
        /// ACL SETUSER locks on >password resetkeys resetchannels -@all ~lock:* &lock:*
        ///     +evalsha +eval +set +get +getrange +type +del +pexpire +pttl +time
        ///     +publish +subscribe +unsubscribe +ping
        ///     +zadd +zcard +zrangebyscore +zrem +zscore
        ///     +zcount +zrange +pexpireat
        /// ```
        ///
        /// | For | Change to this ACL |
        /// |---|---|
        /// | exclusive locks only | leave out the fifth line |
        /// | exclusive locks without FIFO order | leave out the fourth and the fifth line |
        /// | `without_wakeups` | leave out the third line and the channels |
        /// | `without_server_clock` | leave out `+time` |
        /// | a database other than 0 | add `+select` |
        /// | `may_evict`, and all checks of a quorum's servers | add `+info` |
        /// | the primary behind Sentinel | add `+role` |
        /// | a cluster | use `+spublish +ssubscribe +sunsubscribe +ping +cluster\|slots +asking` as the third line |
        /// | `with_replicas` | add `+wait` |
        /// | `with_native_commands` | use `+set +delifeq +type +getrange +pttl` as the second line. On Redis, write `+delex` for `+delifeq` |
        /// | cheaper locks for many concurrent tasks, from Redis 7 on | add `+exists` |
        /// | listing locks and jobs | add `+scan` |
        ///
        /// The user on a sentinel needs `+sentinel|get-master-addr-by-name`.
        ///
        /// Without the fourth line, each release wakes all waiters, and an attempt on a lock that
        /// other clients hold as readers or as a semaphore fails with `LockError::Conflict`. Redis
        /// 6.2 then logs a denied command for each client.
        ///
        /// The first attempt names a missing permission, even one that only releases or waiters
        /// need. The permissions for shared locks and `+eval` are named only by the first request
        /// that needs them, which for `+eval` can be after a restart of the server. Before Redis 7,
        /// the same is true for `+subscribe`, the channels, `+del` and `+pexpire`.
        #[derive(Clone)]
        #[must_use = "call connect"]
        pub struct $Builder($crate::Builder<$client>);

        impl $Backend {
            /// Connects to the servers that `url` names.
            ///
            /// | Servers | URL |
            /// |---|---|
            /// | one server, or an address that follows a failover | `redis://[user:password@]host[:port][/database]` |
            /// | a Unix socket | `redis+unix:///path[?db=..&user=..&password=..]` |
            /// | the primary that sentinels know | `redis-sentinel://[user:password@]host[:port],host[:port],..[/database]?sentinelServiceName=NAME` |
            /// | a cluster, by some of its nodes | `redis-cluster://[user:password@]host[:port],host[:port],..` |
            ///
            /// `rediss` in place of `redis` uses TLS, and needs the feature `tls`. Only the scheme
            /// turns TLS on: a `redis://` URL with `?ssl=true`, `?tls=true` or a setting for
            /// certificates is an error. `with_certificates` takes your own CA.
            ///
            /// `valkey` and `valkeys` work too, and so do `unix` and the URLs of fred, Celery,
            /// Lettuce (Spring), go-redis and redis-sentinel-url (Python). Connections use RESP3 if
            /// the server has it, and `?protocol=resp2` chooses RESP2.
            ///
            /// User and password are those of the servers that have the locks. A user without a
            /// password logs in with an empty one. Sentinels with a password get it from
            /// `&sentinelUsername=..&sentinelPassword=..`.
            ///
            /// A password without a user is written `:password@`. In a user or a password, write
            /// `%2F` for `/`, `%3F` for `?`, `%23` for `#`, `%40` for `@` and `%25` for `%`.
            ///
            /// # Errors
            ///
            /// [`Invalid`] if the URL is invalid, [`Transient`] if there is no connection within
            /// 10 s, and [`Permanent`] if
            /// the server refuses the credentials. The message never contains the URL. A missing
            /// permission, a sentinel, or a node of a cluster that does not have the key, is a
            /// [`Permanent`] error of the first attempt to take a lock.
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
            /// # async fn doc(url: &str) -> Result<(), Box<dyn std::error::Error>> {
            #[doc = concat!("let backend = ", stringify!($Backend), "::connect(url).await?;")]
            /// let locks = Locks::new(backend);
            /// let guard = locks.lock("report").acquire().await?;
            /// # Ok(()) }
            /// ```
            pub async fn connect(url: impl AsRef<str>) -> Result<Self, ::lock_core::BackendError> {
                Self::builder(url).connect().await
            }

            /// Returns a builder with settings for [`connect`](Self::connect).
            ///
            /// ```
            #[doc = concat!("# use ", $crate_name, "::lock_core::Locks;")]
            #[doc = concat!("# use ", $crate_name, "::", stringify!($Backend), ";")]
            /// # async fn doc(url: &str) -> Result<(), Box<dyn std::error::Error>> {
            #[doc = concat!("let backend = ", stringify!($Backend), "::builder(url)")]
            ///     .with_replicas(1)
            ///     .connect()
            ///     .await?;
            /// let locks = Locks::new(backend);
            /// # Ok(()) }
            /// ```
            pub fn builder(url: impl AsRef<str>) -> $Builder {
                let url = url.as_ref().to_owned();
                $Builder($crate::Builder::new($crate::Servers::Server(url)))
            }

            /// Returns a builder for the primary of a Sentinel deployment. `sentinels` are the URLs
            /// of the sentinels, and `primary` is their name for the primary. After a failover, the
            /// backend connects to the new primary.
            ///
            /// If the primary needs credentials, a database or TLS, write `primary` as a URL with
            /// the name in place of the host: `redis://user:password@NAME/1`. The credentials of
            /// the sentinels belong in their own URLs.
            ///
            /// The client asks each sentinel four times a second, and uses the server that most of
            /// the responding sentinels name. It leaves an old primary within a second after most
            /// sentinels name its successor.
            ///
            /// - If no sentinel responds, the client keeps its connections, but cannot open new
            ///   ones.
            /// - If half of the sentinels or more are silent, the first connection takes half of
            ///   the connect timeout, and a switch takes up to 7 s longer. A new client then
            ///   follows the other sentinels, which may be outdated.
            /// - If two servers have the same number of votes, and both say that they are
            ///   primaries, requests fail with a transient error. If one of the two is silent, each
            ///   new connection waits 5 s, which can lose a lock with a ttl below 10 s.
            ///
            /// With `min-replicas-to-write` on Redis 7 or later, a primary that is cut off from its
            /// replicas stops granting and renewing locks. Its holders then lose their locks at
            /// their deadlines.
            ///
            /// ```no_run
            #[doc = concat!("# async fn example() -> Result<(), ", $crate_name, "::lock_core::BackendError> {")]
            /// let sentinels = ["redis://10.0.0.1:26379", "redis://10.0.0.2:26379",
            /// "redis://10.0.0.3:26379"];
            #[doc = concat!("let backend = ", $crate_name, "::", stringify!($Backend), "::sentinel(sentinels, \"mymaster\").connect().await?;")]
            /// # Ok(())
            /// # }
            /// ```
            pub fn sentinel(
                sentinels: impl IntoIterator<Item = impl Into<String>>,
                primary: impl Into<String>,
            ) -> $Builder {
                let sentinels = sentinels.into_iter().map(Into::into).collect();
                let servers = $crate::Servers::Sentinel(sentinels, primary.into());
                $Builder($crate::Builder::new(servers))
            }

            /// Returns a builder for a cluster. `nodes` are the URLs of some nodes, from which the
            /// backend learns the others. All nodes must accept the same credentials.
            ///
            /// While a slot moves to another node, its held locks are renewed and released as
            /// usual. An attempt on a free lock may fail with a transient error.
            ///
            /// A plain `redis://` URL reaches only one node, so calls for the locks of other nodes
            /// fail immediately.
            ///
            /// ```no_run
            #[doc = concat!("# async fn example() -> Result<(), ", $crate_name, "::lock_core::BackendError> {")]
            /// let nodes = ["redis://10.0.0.1:6379", "redis://10.0.0.2:6379"];
            #[doc = concat!("let backend = ", $crate_name, "::", stringify!($Backend), "::cluster(nodes).connect().await?;")]
            /// # Ok(())
            /// # }
            /// ```
            #[cfg(feature = "cluster")]
            pub fn cluster(nodes: impl IntoIterator<Item = impl Into<String>>) -> $Builder {
                let nodes = nodes.into_iter().map(Into::into).collect();
                $Builder($crate::Builder::new($crate::Servers::Cluster(nodes)))
            }

            /// Disables wake-ups: this backend neither publishes them nor subscribes to them.
            /// Waiters poll instead, in other processes too. Use this if the Redis user may not
            /// publish and subscribe, because otherwise the first attempt fails.
            #[must_use]
            pub fn without_wakeups(self) -> Self {
                Self(self.0.without_wakeups())
            }

            /// Sets how long the counter of a lock's fencing tokens stays after the lock has ended.
            /// Default: about 15 minutes. It takes about 150 bytes for each key.
            ///
            /// Tokens follow the server's clock, so they also grow without the counter. It only
            /// matters when that clock goes back, for example because another server has taken
            /// over. Choose a longer time if the clock skew of your servers is greater.
            ///
            /// Tokens that are reserved for hand-offs put the counter ahead of the clock by up to
            /// 64 µs, or by more above 15,000 grants a second. A token can go back if the server
            /// loses its data within that time.
            #[must_use]
            pub fn with_counter_lifetime(self, lifetime: ::std::time::Duration) -> Self {
                Self(self.0.with_counter_lifetime(lifetime))
            }

            /// Counts fencing tokens without the server's clock, for servers that allow no `TIME`
            /// in scripts. The counters never expire.
            ///
            /// Tokens begin at 1. There are no shared locks, and waiters are not served in FIFO
            /// order.
            ///
            /// **Warning:** If the server loses its data, tokens begin at 1 again. All processes
            /// that share locks must use this, or none.
            #[must_use]
            pub fn without_server_clock(self) -> Self {
                Self(self.0.without_server_clock())
            }

            /// Whether the server may evict locks when its memory is used up: it has a `maxmemory`,
            /// and a policy other than `noeviction`. The `volatile-` policies evict locks too,
            /// because every lock has a ttl.
            ///
            /// `None` if the server does not say: it has no `INFO`, the user may not send it, the
            /// server is older than Redis 7, or
            #[doc = concat!("[native commands](", stringify!($Builder), "::with_native_commands) are used.")]
            /// Call this when the application starts. It sends one request, in a cluster to one
            /// node.
            ///
            /// ```no_run
            /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
            #[doc = concat!("let backend = ", $crate_name, "::", stringify!($Backend), "::connect(\"redis://127.0.0.1:6379\").await?;")]
            /// if backend.may_evict().await? == Some(true) {
            ///     return Err("set maxmemory-policy noeviction".into());
            /// }
            /// # Ok(())
            /// # }
            /// ```
            ///
            /// # Errors
            ///
            /// The same as those of [`inspect`](lock_core::LockBackend::inspect).
            ///
            /// # Cancel safety
            ///
            /// The request changes nothing at the server.
            pub async fn may_evict(&self) -> Result<Option<bool>, ::lock_core::BackendError> {
                self.0.may_evict().await
            }
        }

        impl $Builder {
            /// How long opening a connection may take, and how long a request waits for that.
            /// Behind Sentinel this includes finding the primary, for which the sentinels have half
            /// of the time.
            ///
            /// By default, opening may take 10 s, and up to 40 s after timeouts. A request fails
            /// after one second then, and opening goes on for the next request. A limit that is
            /// set here never grows.
            ///
            /// Unless you set a limit, the client also starts another login while one hangs.
            ///
            /// Opening a connection takes two round trips with redis-rs and five with fred. TLS
            /// adds one or two, a database other than 0 adds one, and Sentinel doubles the sum.
            pub const fn with_connect_timeout(mut self, timeout: ::std::time::Duration) -> Self {
                self.0.settings.connect_timeout = timeout;
                self.0.settings.connection_wait = timeout;
                self
            }

            /// How long a reply may take. Default: 10 s, or 1.9 s from a sentinel. It must be
            /// greater than zero. The timeout of an operation can end the wait earlier.
            pub const fn with_response_timeout(mut self, timeout: ::std::time::Duration) -> Self {
                self.0.settings.response_timeout = timeout;
                self.0.settings.probe_timeout = timeout;
                self
            }

            /// How many locks can be waited for with wake-ups at the same time. Default:
            /// 10,000. Waiters
            /// beyond that poll. The waiters of one lock need one
            /// subscription if they share a `Locks`.
            pub const fn with_subscriptions_at_most(mut self, most: usize) -> Self {
                self.0.settings.max_subscriptions = most;
                self
            }

            /// Trusts these CAs, or sends this client certificate, for `rediss://` URLs.
            /// Default: the system's CAs, and no certificate.
            #[cfg(feature = "tls")]
            pub fn with_certificates(mut self, certificates: $Certificates) -> Self {
                self.0.settings.library.certificates = Some(certificates);
                self
            }

            /// Asks for user and password each time that a connection is opened: for passwords that
            /// expire or are rotated. An empty user stands for the one of the URL. The URL must not
            /// have a password. Sentinels are not sent these credentials.
            ///
            /// The function may take up to 30 seconds, which do not count towards the connect
            /// timeout. Its error becomes a part of a [`Transient`] error, so it must not contain
            /// a secret. A refusal by the server is transient too, because the next credentials may
            /// be right.
            ///
            /// [`Transient`]: lock_core::BackendErrorKind::Transient
            ///
            /// ```no_run
            #[doc = concat!("# async fn example() -> Result<(), ", $crate_name, "::lock_core::BackendError> {")]
            #[doc = concat!("let builder = ", $crate_name, "::", stringify!($Backend), "::builder(\"redis://locks@10.0.0.1\");")]
            /// let backend = builder
            ///     .with_credentials(|| async {
            ///         let password = std::fs::read_to_string("/run/secrets/redis")?;
            ///         Ok::<_, std::io::Error>((String::new(), password.trim_end().to_owned()))
            ///     })
            ///     .connect()
            ///     .await?;
            /// # Ok(())
            /// # }
            /// ```
            pub fn with_credentials<R, E>(
                mut self,
                ask: impl Fn() -> R + Send + Sync + 'static,
            ) -> Self
            where
                R: Future<Output = Result<(String, String), E>> + Send + 'static,
                E: Into<Box<dyn ::std::error::Error + Send + Sync>>,
            {
                self.0.settings.credentials = Some($crate::CredentialsSource::new(ask));
                self
            }

            /// How many replicas must have a grant before it counts (`WAIT`). Default: 0.
            ///
            /// A grant that they do not get within a tenth of the ttl, or half of the response
            /// timeout, is undone, and the attempt fails with a transient error. It costs a
            /// second round trip and a second connection. Grants that arrive during a `WAIT` share
            /// the next one, so they take up to two round trips to the replicas.
            ///
            /// **Warning:** This makes it less likely that a failover loses a lock, but does not
            /// exclude it. Another replica may be promoted, and renewals do not wait.
            pub const fn with_replicas(mut self, least: u16) -> Self {
                self.0.min_replicas = least;
                self
            }

            /// Says that the server keeps all that it has acknowledged over a crash and a restart
            /// (`appendonly yes` and `appendfsync always`). The backend declares it as
            /// [`Capabilities::survives_restart`](lock_core::Capabilities::survives_restart). The
            /// backend does not check this. Default: `false`.
            pub const fn with_survives_restart(mut self, survives_restart: bool) -> Self {
                self.0.survives_restart = survives_restart;
                self
            }

            /// Sends no scripts (`EVAL`, `EVALSHA`), but `SET` with `IFEQ`, and `DELIFEQ` (Valkey
            /// 9.0 and later) or `DELEX` (Redis 8.4 and later). The first attempt finds out which
            /// of these the server has. Having neither is a permanent error. `DELEX` is tested only
            /// with a proxy that translates it for a Valkey server.
            ///
            /// The first attempt also subscribes once, over another connection, so that it can
            /// report a missing permission. If that takes longer than a tenth of the ttl or a
            /// second, a later attempt reports it.
            ///
            /// These locks have no fencing tokens and only one ttl: `extend`, `renew_for` and
            /// [`force_release`](lock_core::ForceRelease::force_release) are
            /// [`Unsupported`](lock_core::BackendErrorKind::Unsupported), and `may_evict` returns
            /// `None`. A server that is out of memory refuses their renewals.
            ///
            /// Elections, `keep_for` and shared locks are not supported either, and waiters are not
            /// served in FIFO order.
            ///
            /// **Warning:** Do not mix them with locks that have fencing tokens on one key. A
            /// resource that checks tokens cannot distinguish their holders from stale ones.
            pub const fn with_native_commands(mut self) -> Self {
                self.0.native = true;
                self
            }

            /// Connects.
            ///
            /// A password that goes over a network without encryption causes a warning. If the
            /// feature `tracing` collects the warnings of the target `fencelock`, the
            /// server is also asked whether it
            #[doc = concat!("[may evict](", stringify!($Backend), "::may_evict) locks,")]
            /// and that causes a warning too.
            ///
            /// # Errors
            ///
            #[doc = concat!("The same as those of [`", stringify!($Backend), "::connect`];")]
            /// [`Invalid`](lock_core::BackendErrorKind::Invalid) if the response timeout is zero;
            /// and [`Unsupported`](lock_core::BackendErrorKind::Unsupported) for [native
            /// commands](Self::with_native_commands) together with [replicas](Self::with_replicas).
            ///
            /// # Cancel safety
            ///
            /// Dropping the future leaves nothing behind.
            pub async fn connect(self) -> Result<$Backend, ::lock_core::BackendError> {
                self.0.connect().await.map($Backend)
            }

            /// Returns a backend that connects at its first call, so that an application can start
            /// before its server. While there is no connection,
            /// [`acquire`](lock_core::DistributedLock::acquire) tries again until its wait ends.
            ///
            /// ```
            #[doc = concat!("# fn example() -> Result<(), ", $crate_name, "::lock_core::BackendError> {")]
            #[doc = concat!("let backend = ", $crate_name, "::", stringify!($Backend), "::builder(\"redis://10.0.0.1\").connect_lazy()?;")]
            /// # Ok(())
            /// # }
            /// ```
            ///
            /// # Errors
            ///
            /// Those of [`connect`](Self::connect) that concern the URL and the settings.
            pub fn connect_lazy(self) -> Result<$Backend, ::lock_core::BackendError> {
                self.0.connect_lazy().map($Backend)
            }
        }

        impl ::std::fmt::Debug for $Backend {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                write!(f, concat!(stringify!($Backend), "({})"), self.0)
            }
        }

        /// URLs may have a password in them and are not printed.
        impl ::std::fmt::Debug for $Builder {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.debug_struct(stringify!($Builder))
                    .field("connect_timeout", &self.0.settings.connect_timeout)
                    .field("response_timeout", &self.0.settings.response_timeout)
                    .finish_non_exhaustive()
            }
        }

        #[$crate::async_trait]
        impl ::lock_core::LockBackend for $Backend {
            async fn try_acquire<'a>(
                &self,
                request: ::lock_core::AcquireRequest<'a>,
            ) -> Result<::lock_core::Attempt, ::lock_core::BackendError> {
                self.0.try_acquire(request).await
            }

            async fn renew<'a>(
                &self,
                renewals: &'a [::lock_core::RenewRequest<'a>],
            ) -> Vec<Result<::lock_core::Ownership, ::lock_core::BackendError>> {
                self.0.renew(renewals).await
            }

            async fn release(
                &self,
                key: &::lock_core::LockKey,
                owner: &::lock_core::Owner,
            ) -> Result<::lock_core::Ownership, ::lock_core::BackendError> {
                self.0.release(key, owner).await
            }

            async fn inspect(
                &self,
                key: &::lock_core::LockKey,
            ) -> Result<Option<::lock_core::Holder>, ::lock_core::BackendError> {
                self.0.inspect(key).await
            }

            async fn inspect_all(
                &self,
                key: &::lock_core::LockKey,
            ) -> Result<::lock_core::backend::force::LockDetails, ::lock_core::BackendError> {
                self.0.details(key).await
            }

            fn capabilities(&self) -> ::lock_core::Capabilities {
                self.0.capabilities()
            }

            fn wakeups(&self) -> Option<::std::sync::Arc<dyn ::lock_core::Wakeups>> {
                self.0.wakeups()
            }

            fn address(&self) -> Option<String> {
                self.0.address()
            }

            async fn role(
                &self,
                key: &::lock_core::LockKey,
            ) -> Result<::lock_core::backend::Role, ::lock_core::BackendError> {
                self.0.role(key).await
            }
        }

        #[$crate::async_trait]
        impl ::lock_core::ForceRelease for $Backend {
            async fn force_release(
                &self,
                key: &::lock_core::LockKey,
            ) -> Result<Option<::lock_core::Forced>, ::lock_core::BackendError> {
                self.0.force_release(key).await
            }

            async fn force_release_unless_data(
                &self,
                key: &::lock_core::LockKey,
            ) -> Result<Option<::lock_core::Forced>, ::lock_core::BackendError> {
                self.0.force_release_unless_data(key).await
            }

            async fn force_release_if(
                &self,
                key: &::lock_core::LockKey,
                condition: &::lock_core::backend::force::ForceCondition,
            ) -> Result<::lock_core::backend::force::ForceOutcome, ::lock_core::BackendError> {
                self.0.force_release_if(key, condition).await
            }

            async fn details(
                &self,
                key: &::lock_core::LockKey,
            ) -> Result<::lock_core::backend::force::LockDetails, ::lock_core::BackendError> {
                self.0.details(key).await
            }

            async fn diagnose(
                &self,
                key: &::lock_core::LockKey,
            ) -> Vec<::lock_core::backend::force::Finding> {
                self.0.diagnose(key).await
            }

            async fn list(
                &self,
                prefix: &str,
                at_most: usize,
            ) -> Result<
                Vec<(::lock_core::LockKey, ::lock_core::Holder)>,
                ::lock_core::BackendError,
            > {
                self.0.list(prefix, at_most).await
            }

            async fn list_jobs(
                &self,
                prefix: &str,
                at_most: usize,
            ) -> Result<Vec<::lock_core::LockKey>, ::lock_core::BackendError> {
                self.0.list_jobs(prefix, at_most).await
            }
        }
    };
}
