//! The public types of a client crate: a backend and its builder.

/// Defines the backend and the builder of a client crate, with their documentation.
///
/// The calling crate must have the features `cluster` and `tls`. With `tls`, the client's settings
/// must have a field `certificates`.
#[macro_export]
macro_rules! public_types {
    (
        client: $client:ty,
        crate_name: $crate_name:literal,
        backend: $Backend:ident,
        builder: $Builder:ident,
        certificates: $Certificates:ty,
    ) => {
        /// A lock backend for Redis or Valkey: a single server, a primary behind Sentinel, or a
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
        /// A backend has one connection for each runtime that uses it, and one for its renewals. In
        /// a cluster it connects to each node separately, so an unresponsive node delays only its
        /// own locks. The default timeouts work at a round-trip time of 400 ms, even with Sentinel,
        /// a cluster or TLS.
        ///
        /// The backend replaces a broken or unresponsive connection. It tries the addresses of a
        /// host name in order, and uses the last known addresses if a DNS lookup fails or is slow.
        /// Without Sentinel, only a `READONLY` error tells the client that its server has become a
        /// replica.
        ///
        /// Concurrent attempts and releases are batched into one script call, which increases
        /// throughput. Batching requires RESP3, a connection that the backend opened itself, and no
        /// proxy that shards the keys over several servers. In a cluster, the keys need a common
        /// hash tag.
        ///
        /// # Which failures are retried
        ///
        /// | Failure | Error kind | `acquire` |
        /// |---|---|---|
        /// | no connection, a server that is full, rejected credentials of `with_credentials`, `LOADING`, `BUSY`, `READONLY`, `MASTERDOWN`, `CLUSTERDOWN`, `TRYAGAIN`, `NOREPLICAS`, `OOM`, `MISCONF` | `Transient`: not applied | retries |
        /// | no reply in time, or a connection that breaks | `Unknown`: possibly applied | retries, and releases a grant that may exist |
        /// | wrong credentials in the URL, a missing permission (`NOPERM`), a command that the server does not have, a key on another node of a cluster, `redis-cluster://` for a server that is not a cluster | `Permanent`: not applied | returns the error; retries for up to two minutes if locks have worked before |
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
        /// Without the fourth line of the ACL (the sorted-set commands from `+zadd` to `+zscore`),
        /// each release wakes all waiters, and an attempt on a lock that other clients hold as
        /// readers or as a semaphore fails with `LockError::Conflict`. Without these commands,
        /// Redis 6.2 also logs a denied command for each client.
        ///
        /// The first attempt to acquire a lock reports most missing permissions, even those that
        /// are needed only to release a lock or to wait for one. A missing `+eval` or permission
        /// for shared locks is reported only by the first request that needs it. Because the server
        /// caches scripts, `+eval` may first be needed after a restart. Before Redis 7, missing
        /// permissions for `+subscribe`, the channels, `+del` and `+pexpire` are also reported only
        /// when they are needed.
        #[derive(Clone)]
        #[must_use = "call connect"]
        pub struct $Builder($crate::Builder<$client>);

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
            /// setting is an error. To use your own CA, call `with_certificates`.
            ///
            /// The schemes `valkey`, `valkeys` and `unix` also work, as do the URLs of fred,
            /// Celery, Lettuce (Spring), go-redis and redis-sentinel-url (Python). Connections use
            /// RESP3 if the server supports it. `?protocol=resp2` selects RESP2.
            ///
            /// The user and password are for the servers that store the locks. A user without a
            /// password logs in with an empty one. If the sentinels require a password, add
            /// `&sentinelUsername=..&sentinelPassword=..`.
            ///
            /// Write a password without a user as `:password@`. In a user or a password, write
            /// `%2F` for `/`, `%3F` for `?`, `%23` for `#`, `%40` for `@` and `%25` for `%`.
            ///
            /// # Errors
            ///
            /// [`Invalid`] if the URL is invalid, [`Transient`] if no connection is established
            /// within 10 s, and [`Permanent`] if the server rejects the credentials. The message
            /// never contains the URL.
            ///
            /// The first attempt to acquire a lock returns a [`Permanent`] error if a permission is
            /// missing, or if the server is a sentinel, or a cluster node that does not serve the
            /// key.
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
            /// of the sentinels, and `primary` is the name under which they monitor the primary.
            /// After a failover, the backend connects to the new primary.
            ///
            /// If the primary needs credentials, a database or TLS, write `primary` as a URL with
            /// the name in place of the host: `redis://user:password@NAME/1`. The credentials of
            /// the sentinels belong in their own URLs.
            ///
            /// The client polls each sentinel four times per second, and uses the server that most
            /// of the responding sentinels report. It leaves an old primary within a second after
            /// most sentinels report the new one.
            ///
            /// - If no sentinel responds, the client keeps its connections, but cannot open new
            ///   ones.
            /// - If half of the sentinels or more do not respond, the first connection takes half
            ///   of the connect timeout, and switching to a new primary takes up to 7 s longer. A
            ///   new client trusts the sentinels that do respond, although they may report an
            ///   outdated primary.
            /// - If equally many sentinels report each of two servers, and both servers claim to be
            ///   the primary, requests fail with a transient error. If one of these servers does
            ///   not respond, each new connection waits 5 s, so a lock with a ttl below 10 s can be
            ///   lost.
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
            /// backend discovers the others. All nodes must accept the same credentials.
            ///
            /// While a slot migrates to another node, its held locks are renewed and released as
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

            /// Sets how long a lock's fencing counter is kept after the lock is released or
            /// expires. Default: about 15 minutes. A counter uses about 150 bytes per key.
            ///
            /// Fencing tokens are derived from the server's clock, so they increase even after the
            /// lock's counter has expired. The counter only matters when that clock goes backwards,
            /// for example after a failover. Choose a lifetime that exceeds the clock skew between
            /// your servers.
            ///
            /// A grant can reserve extra fencing tokens for later hand-offs. Tokens are the
            /// server's time in microseconds, so this puts the lock's fencing counter ahead of the
            /// server's clock: by up to 64 µs, or by more if the lock is granted over 15,000 times
            /// per second. Tokens can go backwards if the server loses its data before its clock
            /// has caught up with the counter.
            #[must_use]
            pub fn with_counter_lifetime(self, lifetime: ::std::time::Duration) -> Self {
                Self(self.0.with_counter_lifetime(lifetime))
            }

            /// Generates fencing tokens without the server's clock, for servers that do not allow
            /// `TIME` in scripts. The counters never expire.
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

            /// Returns whether the server may evict locks when it runs out of memory: it has a
            /// `maxmemory`, and a policy other than `noeviction`. The `volatile-` policies evict
            /// locks too, because every lock has a ttl.
            ///
            /// Returns `None` if this is unknown: the server has no `INFO`, the user may not send
            /// it, the server is older than Redis 7, or
            #[doc = concat!("[native commands](", stringify!($Builder), "::with_native_commands) are used.")]
            /// Call this when the application starts. It sends one request. In a cluster, it checks
            /// only one node.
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
            /// The request changes nothing on the server.
            pub async fn may_evict(
                &self,
            ) -> Result<Option<bool>, ::lock_core::backend::BackendError> {
                self.may_evict_boxed().await
            }

            /// Keeps the code for requests out of the caller's crate.
            fn may_evict_boxed(
                &self,
            ) -> $crate::Boxed<'_, Result<Option<bool>, ::lock_core::backend::BackendError>> {
                $crate::boxed(self.0.may_evict())
            }
        }

        impl $Builder {
            /// Sets how long opening a connection may take, and how long a request waits for a
            /// connection. With Sentinel this includes finding the primary, for which the sentinels
            /// get half of the time.
            ///
            /// By default, opening a connection may take 10 s, and this limit grows to up to 40 s
            /// after timeouts. A request waits only one second for the connection and then fails,
            /// but the client keeps connecting, so that a later request can use the connection. A
            /// limit that you set here never grows.
            ///
            /// If a login hangs, the client also starts a second login concurrently, unless you
            /// have set this timeout.
            ///
            /// Opening a connection takes two round trips with redis-rs and five with fred. TLS
            /// adds one or two, a database other than 0 adds one, and Sentinel doubles the sum.
            pub const fn with_connect_timeout(mut self, timeout: ::std::time::Duration) -> Self {
                self.0.settings.connect_timeout = timeout;
                self.0.settings.connection_wait = timeout;
                self
            }

            /// Sets how long to wait for a reply. Default: 10 s, or 1.9 s for a sentinel. It must
            /// be greater than zero. The timeout of an operation can end the wait earlier.
            pub const fn with_response_timeout(mut self, timeout: ::std::time::Duration) -> Self {
                self.0.settings.response_timeout = timeout;
                self.0.settings.probe_timeout = timeout;
                self
            }

            /// Sets the maximum number of wake-up subscriptions. Default: 10,000. Waiters beyond
            /// this limit poll. The waiters of one lock need only one subscription if they share a
            /// `Locks`.
            pub const fn with_subscriptions_at_most(mut self, most: usize) -> Self {
                self.0.settings.max_subscriptions = most;
                self
            }

            /// Sets the CAs to trust and the client certificate to send, for `rediss://` URLs.
            /// Default: the system's CAs, and no client certificate.
            #[cfg(feature = "tls")]
            pub fn with_certificates(mut self, certificates: $Certificates) -> Self {
                self.0.settings.library.certificates = Some(certificates);
                self
            }

            /// Sets a callback that returns the user and password for each new connection. Use it
            /// for passwords that expire or are rotated. An empty user means the user of the URL.
            /// The URL must not contain a password. These credentials are not sent to sentinels.
            ///
            /// The callback may take up to 30 seconds, which do not count towards the connect
            /// timeout. Its error is included in a [`Transient`] error, so it must not contain a
            /// secret. If the server rejects the credentials, the error is also transient, because
            /// the callback may return valid ones next time.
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

            /// Sets how many replicas must acknowledge a grant before it counts (`WAIT`). Default:
            /// 0.
            ///
            /// If too few replicas acknowledge a grant within a tenth of the ttl, the grant is
            /// undone and the attempt fails with a transient error. The wait is at most 0.95 s, or
            /// half of the response timeout if you set one.
            ///
            /// Waiting for replicas costs a second round trip per grant, and a second connection.
            /// Grants that are made while a `WAIT` is in progress wait for it to finish and then
            /// share the next `WAIT`, so they take up to two round trips to the replicas.
            ///
            /// **Warning:** Waiting for replicas makes it less likely that a failover loses a lock,
            /// but not impossible. A replica that has not received the grant may be promoted, and
            /// renewals do not wait for replicas.
            pub const fn with_replicas(mut self, least: u16) -> Self {
                self.0.min_replicas = least;
                self
            }

            /// Declares that all acknowledged writes survive a crash and a restart of the server
            /// (`appendonly yes` and `appendfsync always`). The backend reports this as
            /// [`Capabilities::survives_restart`](lock_core::Capabilities::survives_restart), and
            /// does not verify it. Default: `false`.
            pub const fn with_survives_restart(mut self, survives_restart: bool) -> Self {
                self.0.survives_restart = survives_restart;
                self
            }

            /// Uses native commands instead of scripts (`EVAL`, `EVALSHA`): `SET` with `IFEQ`, and
            /// `DELIFEQ` (Valkey 9.0 and later) or `DELEX` (Redis 8.4 and later). The first attempt
            /// detects whether the server supports `DELIFEQ` or `DELEX`, and fails with a permanent
            /// error if it supports neither. `DELEX` is tested only with a proxy that translates it
            /// for a Valkey server.
            ///
            /// With native commands, the first attempt also tests whether the user may subscribe to
            /// wake-ups, by subscribing once over another connection. The attempt waits for this
            /// test for a tenth of the ttl, and at most one second. If the test takes longer and
            /// finds a missing permission, a later attempt reports it.
            ///
            /// Locks that use native commands have no fencing tokens, and always keep the ttl with
            /// which they were acquired. `extend`, `renew_for` and
            /// [`force_release`](lock_core::ForceRelease::force_release) are
            /// [`Unsupported`](lock_core::BackendErrorKind::Unsupported), and `may_evict` returns
            /// `None`. A server that is out of memory rejects their renewals.
            ///
            /// Native commands do not support elections, `keep_for` or shared locks, and waiters
            /// are not served in FIFO order.
            ///
            /// **Warning:** Do not use native commands and locks with fencing tokens on the same
            /// key. A resource that checks tokens cannot distinguish a holder without a token from
            /// a stale holder.
            pub const fn with_native_commands(mut self) -> Self {
                self.0.native = true;
                self
            }

            /// Connects to the servers.
            ///
            /// Logs a warning if a password is sent over a network unencrypted. If the feature
            /// `tracing` is enabled and a subscriber collects warnings for the target `fencelock`,
            /// this method also asks the server whether it
            #[doc = concat!("[may evict](", stringify!($Backend), "::may_evict) locks,")]
            /// and logs a warning if so.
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
            pub async fn connect(self) -> Result<$Backend, ::lock_core::backend::BackendError> {
                self.connect_boxed().await
            }

            /// Keeps the code for connecting out of the caller's crate.
            fn connect_boxed(
                self,
            ) -> $crate::Boxed<'static, Result<$Backend, ::lock_core::backend::BackendError>> {
                $crate::boxed(async { self.0.connect().await.map($Backend) })
            }

            /// Returns a backend that connects on first use, so that an application can start
            /// before its server. While there is no connection,
            /// [`acquire`](lock_core::DistributedLock::acquire) retries until its wait times out.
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
            /// The errors of [`connect`](Self::connect) that concern the URL and the settings.
            pub fn connect_lazy(self) -> Result<$Backend, ::lock_core::backend::BackendError> {
                self.0.connect_lazy().map($Backend)
            }
        }

        impl ::std::fmt::Debug for $Backend {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                write!(f, concat!(stringify!($Backend), "({})"), self.0)
            }
        }

        /// Omits the URLs, which may contain a password.
        impl ::std::fmt::Debug for $Builder {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.debug_struct(stringify!($Builder))
                    .field("connect_timeout", &self.0.settings.connect_timeout)
                    .field("response_timeout", &self.0.settings.response_timeout)
                    .finish_non_exhaustive()
            }
        }

        #[$crate::async_trait]
        impl ::lock_core::backend::LockBackend for $Backend {
            async fn try_acquire<'a>(
                &self,
                request: ::lock_core::backend::AcquireRequest<'a>,
            ) -> Result<::lock_core::backend::Attempt, ::lock_core::backend::BackendError> {
                self.0.try_acquire(request).await
            }

            async fn renew<'a>(
                &self,
                renewals: &'a [::lock_core::backend::RenewRequest<'a>],
            ) -> Vec<Result<::lock_core::backend::Ownership, ::lock_core::backend::BackendError>> {
                self.0.renew(renewals).await
            }

            async fn release(
                &self,
                key: &::lock_core::backend::LockKey,
                owner: &::lock_core::backend::Owner,
            ) -> Result<::lock_core::backend::Ownership, ::lock_core::backend::BackendError> {
                self.0.release(key, owner).await
            }

            async fn inspect(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<Option<::lock_core::Holder>, ::lock_core::backend::BackendError> {
                self.0.inspect(key).await
            }

            async fn inspect_all(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<
                ::lock_core::backend::force::LockDetails,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.details(key)).await
            }

            fn capabilities(&self) -> ::lock_core::backend::Capabilities {
                self.0.capabilities()
            }

            fn wakeups(&self) -> Option<::std::sync::Arc<dyn ::lock_core::backend::Wakeups>> {
                self.0.wakeups()
            }

            fn address(&self) -> Option<String> {
                self.0.address()
            }

            async fn role(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<::lock_core::backend::Role, ::lock_core::backend::BackendError> {
                self.0.role(key).await
            }
        }

        #[$crate::async_trait]
        impl ::lock_core::backend::force::ForceRelease for $Backend {
            async fn force_release(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<
                Option<::lock_core::backend::force::Forced>,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.force_release(key)).await
            }

            async fn force_release_unless_data(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<
                Option<::lock_core::backend::force::Forced>,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.force_release_unless_data(key)).await
            }

            async fn force_release_if(
                &self,
                key: &::lock_core::backend::LockKey,
                condition: &::lock_core::backend::force::ForceCondition,
            ) -> Result<
                ::lock_core::backend::force::ForceOutcome,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.force_release_if(key, condition)).await
            }

            async fn details(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Result<
                ::lock_core::backend::force::LockDetails,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.details(key)).await
            }

            async fn diagnose(
                &self,
                key: &::lock_core::backend::LockKey,
            ) -> Vec<::lock_core::backend::force::Finding> {
                $crate::boxed(self.0.diagnose(key)).await
            }

            async fn list(
                &self,
                prefix: &str,
                at_most: usize,
            ) -> Result<
                Vec<(::lock_core::backend::LockKey, ::lock_core::Holder)>,
                ::lock_core::backend::BackendError,
            > {
                $crate::boxed(self.0.list(prefix, at_most)).await
            }

            async fn list_jobs(
                &self,
                prefix: &str,
                at_most: usize,
            ) -> Result<Vec<::lock_core::backend::LockKey>, ::lock_core::backend::BackendError> {
                $crate::boxed(self.0.list_jobs(prefix, at_most)).await
            }
        }
    };
}
