//! Clients with the default timeouts, at a round trip of 400 ms.

use std::thread;

use lock_testkit::tcp_proxy::TcpProxy;
use tokio::sync::oneshot;

use crate::setups::sentinel::{monitor, start};
use crate::support::runtimes::runtime;
use crate::support::stalls::{Late, in_time, unless_stalled};
use crate::support::*;

const EACH_WAY: Duration = Duration::from_millis(200);

/// A deployment behind proxies.
struct Distant<'a> {
    /// The server that has the locks of this test.
    server: &'a RedisServer,
    database: &'a str,
    proxies: &'a [TcpProxy],
    /// A client behind the proxies, with the default timeouts.
    far: BackendBuilder,
    /// The client of other processes.
    other: BackendBuilder,
}

impl Distant<'_> {
    /// Runs all cases side by side. The link slows down after two of them have taken their locks.
    async fn works(&self) {
        unless_stalled(async || {
            self.set_delay(Duration::ZERO);
            // One slot of a cluster has all keys.
            let [held, last, turn] = ["held", "last", "turn"].map(|it| format!("{{k}}{it}"));
            let backend = self.far.clone().connect().await?;
            let lock = Locks::new(backend).lock(&held).with_ttl(15 * SECOND);
            let guard = lock.acquire().await.unwrap();
            let end_main = self.start_main(&last).await;
            self.set_delay(EACH_WAY);
            let is_released = async {
                end_main.await;
                in_time(self.ask("EXISTS", &last) == 0, "main has left its lock")
            };
            let is_served = self.is_served_in_turn(&turn);
            let ((), released, served) = tokio::join!(is_renewed(&guard), is_released, is_served);
            released.and(served)
        })
        .await;
    }

    fn set_delay(&self, each_way: Duration) {
        for proxy in self.proxies {
            proxy.set_delay(each_way);
        }
    }

    /// The number that the server returns for a command with one key.
    fn ask(&self, command: &str, key: &str) -> i64 {
        let select = match self.database {
            "0" => String::new(),
            database => format!("redis.call('SELECT', {database})"),
        };
        let script = format!("{select} return redis.call('{command}', KEYS[1])");
        self.server.cli(&["EVAL", &script, "1", key]).integer()
    }

    /// Takes a lock on a runtime of its own. The result drops the guard and ends that runtime, as
    /// the end of `main` does.
    async fn start_main(&self, name: &str) -> impl Future<Output = ()> + use<> {
        let (builder, name) = (self.far.clone(), name.to_owned());
        let [(holds, is_held), (end, ends), (ended, has_ended)] =
            [(); 3].map(|()| oneshot::channel::<()>());
        thread::spawn(move || {
            let runtime = runtime();
            runtime.block_on(async {
                let locks = Locks::new(builder.connect().await.unwrap());
                let _guard = locks.lock(name).acquire().await.unwrap();
                holds.send(()).unwrap();
                let _ = ends.await;
            });
            drop(runtime);
            let _ = ended.send(());
        });
        is_held.await.unwrap();
        async move {
            drop(end);
            has_ended.await.unwrap();
        }
    }

    /// A new client connects, takes a free lock with one attempt, and waits for a busy one.
    async fn is_served_in_turn(&self, name: &str) -> Result<(), Late> {
        let other = async || {
            let backend = unpaused(self.other.clone()).connect().await.unwrap();
            let options = lasting().with_recheck(50 * MS);
            Locks::new(backend).lock(name).with_options(options)
        };
        let (far, holder, later) = tokio::join!(self.far.clone().connect(), other(), other());
        let far = Locks::new(far?).lock(name);
        far.try_acquire().await?.release().await?;
        let guard = holder.acquire().await.unwrap();
        let queued = || self.ask("ZCARD", &format!("{name}:fencelock:tag:queue")) / 2;
        let far = start_waiter(far.with_wait(LASTING));
        eventually("it has subscribed and is queued", async || {
            self.has_subscriber(name) && queued() == 1
        })
        .await;
        let later = start_waiter(later);
        eventually("both are queued", async || queued() == 2).await;
        guard.release().await.unwrap();
        let token_of = async |waiting: Waiting| match soon("a grant", waiting).await {
            Ok(Ok(guard)) => token(&guard),
            failed => panic!("{failed:?}"),
        };
        let (far, later) = tokio::join!(token_of(far), token_of(later));
        // The server skips a waiter that does not come in time.
        in_time(far < later, "the later waiter came first")
    }

    /// Whether a client listens to the wake-ups for its own waiters.
    fn has_subscriber(&self, name: &str) -> bool {
        ["CHANNELS", "SHARDCHANNELS"].into_iter().any(|kind| {
            let pattern = format!("{name}:fencelock:tag:wake:*");
            // Servers before Redis 7 reject the second kind.
            let channels = self.server.cli(&["PUBSUB", kind, &pattern]);
            !matches!(channels, Reply::Error(_)) && !channels.array().is_empty()
        })
    }
}

/// The URL of `server` with the port of `proxy`.
fn url_behind(proxy: &TcpProxy, server: &RedisServer) -> String {
    let url = server.url();
    let (host, _port) = url.rsplit_once(':').unwrap();
    format!("{host}:{}", proxy.port())
}

/// Runs the cases on one server. `builder` returns the builder for a URL.
async fn on_one_server(
    server: &RedisServer,
    database: &str,
    builder: impl Fn(String) -> BackendBuilder,
) {
    let proxies = [TcpProxy::start(server.port())];
    let distant = Distant {
        server,
        database,
        far: builder(format!("{}/{database}", url_behind(&proxies[0], server))),
        other: builder(format!("{}/{database}", server.url())),
        proxies: &proxies,
    };
    distant.works().await;
}

/// Runs the cases behind `sentinel`. `configure` completes each builder.
async fn behind_sentinel(
    sentinel: &RedisSentinel,
    server: &RedisServer,
    configure: impl Fn(BackendBuilder) -> BackendBuilder,
) {
    let (mut proxies, mut urls) = (vec![TcpProxy::start(server.port())], Vec::new());
    for one in &sentinel.sentinels {
        monitor(one, "far", proxies[0].port());
        let proxy = TcpProxy::start(one.port());
        urls.push(url_behind(&proxy, one));
        proxies.push(proxy);
    }
    let url = server.url();
    let (scheme, _) = url.split_once(':').unwrap();
    let distant = Distant {
        server,
        database: "1",
        far: configure(Backend::sentinel(urls, format!("{scheme}://far/1"))),
        other: configure(Backend::builder(format!("{url}/1"))),
        proxies: &proxies,
    };
    distant.works().await;
}

#[tokio::test]
async fn a_distant_server_works() {
    on_one_server(&RedisServer::start(), "0", Backend::builder).await;
}

#[tokio::test]
async fn distant_sentinels_and_their_distant_primary_work() {
    behind_sentinel(&start(), &RedisServer::start(), |builder| builder).await;
}

#[tokio::test]
async fn a_distant_cluster_works() {
    let cluster = RedisCluster::start();
    let nodes = cluster.nodes.iter();
    let proxies: Vec<_> = nodes.map(|node| TcpProxy::start(node.port())).collect();
    crate::setups::steps::announce(&cluster, proxies.iter().map(TcpProxy::port).collect()).await;
    // The node that the application names does not have the locks.
    let seed = (cluster.master_of(cluster.slot_of("k")) + 1) % proxies.len();
    let far = Backend::cluster([url_behind(&proxies[seed], &cluster.nodes[seed])]);
    let distant = Distant {
        server: cluster.server_of("k"),
        database: "0",
        other: far.clone(),
        far,
        proxies: &proxies,
    };
    distant.works().await;
}

mod tls {
    use lock_testkit::server::Authority;

    use super::*;

    /// TLS 1.2 needs one round trip more than TLS 1.3.
    fn options(authority: &Authority) -> RedisOptions {
        let options = RedisOptions::new().with_tls(authority.localhost());
        options.with_args(["--tls-protocols", "TLSv1.2"])
    }

    #[tokio::test]
    async fn a_distant_server_with_a_password_and_a_database_works() {
        let authority = Authority::new();
        let server = options(&authority).with_password("pw").start();
        let certificates = || trusting(&authority.certificate());
        let builder = |url| Backend::builder(url).with_certificates(certificates());
        on_one_server(&server, "1", builder).await;
    }

    #[tokio::test]
    async fn distant_sentinels_and_their_distant_primary_work() {
        let authority = Authority::new();
        let options = options(&authority);
        let sentinel = RedisSentinel::with(&options);
        let certificates = || trusting(&authority.certificate());
        let configure = |builder: BackendBuilder| builder.with_certificates(certificates());
        behind_sentinel(&sentinel, &options.start(), configure).await;
    }
}

/// The first connection gets no response, as if a proxy had lost it.
#[tokio::test]
async fn a_hanging_connection_delays_neither_the_error_of_a_request_nor_the_next_connection() {
    let server = RedisServer::start();
    unless_stalled(async || {
        let proxy = Proxy::start(server.port()).await;
        proxy.ignore_new().await;
        let backend = Backend::builder(proxy.url()).connect_lazy().unwrap();
        let (lock, start) = (Locks::new(backend).lock("k"), Moment::now());
        // Not the unknown outcome of an operation timeout.
        let error = lock.try_acquire().await.unwrap_err();
        in_time(
            matches!(error, LockError::Backend { .. }),
            &error.to_string(),
        )?;
        proxy.serve_new().await;
        works(&lock).await;
        in_time(start.elapsed() < 8 * SECOND, "the next connection is late")
    })
    .await;
}
