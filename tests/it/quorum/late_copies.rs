//! Requests that reach a server after their connection broke, with both clients.

use lock_testkit::tcp_proxy::{LateCopy, TcpProxy};

use super::*;

/// Each request of an owner has its label.
const LABEL: &str = "sent-late";

/// Three servers, and a process that reaches each through a proxy.
struct Stage {
    servers: [RedisServer; 3],
    proxies: [TcpProxy; 3],
    lock: DistributedLock,
    /// The same lock in another process, without proxies.
    other: DistributedLock,
}

impl Stage {
    async fn start(client: Client) -> Self {
        let servers = [0, 1, 2].map(|_| RedisServer::start());
        let proxies = servers.each_ref().map(|it| TcpProxy::start(it.port()));
        let lock = |urls: [String; 3]| {
            let locks = Locks::new(Quorum::new(urls.map(|url| client(&url))).unwrap());
            locks.with_ttl(TTL).with_op_timeout(10 * SECOND).lock("k")
        };
        let urls = proxies
            .each_ref()
            .map(|it| format!("redis://{}", it.address()));
        let stage = Self {
            lock: lock(urls).with_label(LABEL),
            other: lock(servers.each_ref().map(RedisServer::url)),
            servers,
            proxies,
        };
        // A late copy has an effect only if the server knows its script.
        for _ in 0..2 {
            let guard = stage.take(&stage.lock).await;
            guard.extend(SECOND).await.unwrap();
            guard.release().await.unwrap();
            stage.have_entries(false).await;
        }
        stage
    }

    /// Takes the lock at all servers.
    async fn take(&self, lock: &DistributedLock) -> LockGuard {
        let guard = lock.acquire().await.unwrap();
        self.have_entries(true).await;
        guard
    }

    async fn have_entries(&self, expected: bool) {
        let is_so = async || self.servers.iter().all(|it| exists(it, "k") == expected);
        eventually(&format!("the entries exist: {expected}"), is_so).await;
    }

    /// Keeps the owner's next request to the first `count` servers.
    fn keep_next(&self, count: usize) -> Vec<LateCopy> {
        let proxies = self.proxies[..count].iter();
        proxies.map(|proxy| proxy.keep_next(LABEL)).collect()
    }

    /// Asserts that a majority keeps the entry until the guard's deadline.
    async fn assert_exclusive(&self, guard: &LockGuard) {
        let mut ends = self.servers.each_ref().map(|server| pttl(server, "k"));
        ends.sort_unstable();
        let remaining = i64::try_from(guard.remaining().as_millis()).unwrap();
        assert!(remaining <= ends[1].max(0), "{remaining} ms, and {ends:?}");
        let second = self.other.try_acquire().await;
        assert!(second.is_err() || !guard.is_held(), "there are two holders");
    }
}

async fn deliver(copies: &mut [LateCopy]) {
    for copy in copies {
        soon("the late copy", copy.deliver()).await;
    }
}

#[tokio::test]
async fn a_late_release_after_a_split_vote_gives_no_second_holder() {
    for client in CLIENTS {
        let stage = Stage::start(client).await;
        stage.servers[0].cli(&["SET", "k", "one"]);
        stage.servers[1].cli(&["SET", "k", "another"]);
        let mut release = stage.proxies[2].keep_next(":fencelock:wake");
        let waiting = start_waiter(stage.lock.clone());
        soon("the release", release.kept()).await;
        stage.servers[0].cli(&["DEL", "k"]);
        let guard = waiting.await.unwrap().unwrap();
        stage.servers[1].cli(&["DEL", "k"]);
        deliver(&mut [release]).await;
        assert!(guard.is_held());
        stage.assert_exclusive(&guard).await;
    }
}

#[tokio::test]
async fn a_late_attempt_leaves_the_next_holder_alone_and_ends_within_a_ttl() {
    for client in CLIENTS {
        let stage = Stage::start(client).await;
        let mut attempts = stage.keep_next(2);
        // The client may repeat the attempt.
        drop(stage.lock.try_acquire().await);
        stage.have_entries(false).await;
        let next = stage.take(&stage.other).await;
        deliver(&mut attempts[..1]).await;
        assert!(!stage.servers[0].cli(&["GET", "k"]).text().contains(LABEL));
        next.release().await.unwrap();
        stage.have_entries(false).await;

        deliver(&mut attempts[1..]).await;
        let left = pttl(&stage.servers[1], "k");
        let ttl = i64::try_from(TTL.as_millis()).unwrap();
        assert!(left == -2 || (0..=ttl).contains(&left), "{left} ms");
        works(&stage.other).await;
    }
}

#[tokio::test]
async fn late_renewals_and_releases_leave_the_next_holder_alone() {
    for client in CLIENTS {
        let stage = Stage::start(client).await;
        let guard = stage.take(&stage.lock).await;
        let mut late = stage.keep_next(3);
        drop(guard.extend(10 * TTL).await);
        for copy in &mut late {
            soon("the renewal", copy.kept()).await;
        }
        late.extend(stage.keep_next(3));
        drop(guard.release().await);
        stage.have_entries(false).await;

        let next = stage.take(&stage.other).await;
        deliver(&mut late).await;
        let ttl = i64::try_from(TTL.as_millis()).unwrap();
        for server in &stage.servers {
            assert!((1..=ttl).contains(&pttl(server, "k")));
        }
        assert!(next.is_held());
        assert!(stage.lock.try_acquire().await.is_err());
    }
}

/// A client repeats more requests over a connection that was idle.
#[tokio::test]
async fn late_shortenings_give_no_second_holder() {
    let (mut cases, local) = (JoinSet::new(), tokio::task::LocalSet::new());
    for client in CLIENTS {
        for idle in [Duration::ZERO, 6 * SECOND] {
            let case = async move {
                let stage = Stage::start(client).await;
                let guard = stage.take(&stage.lock).await;
                sleep(idle).await;
                let mut late = stage.keep_next(2);
                drop(guard.renew_for(TTL / 3).await);
                drop(guard.extend(10 * TTL).await);
                deliver(&mut late).await;
                stage.assert_exclusive(&guard).await;
            };
            cases.spawn_local_on(case, &local);
        }
    }
    local.run_until(cases.join_all()).await;
}
