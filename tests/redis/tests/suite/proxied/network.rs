//! Connections that are unresponsive or refused, or deliver byte by byte; messages of others; a
//! server that is down.

use futures_util::future::join_all;

use super::*;

#[tokio::test]
async fn a_waiter_waits_for_a_server_that_does_not_answer() {
    let (server, proxy, _) = set_up().await;
    let lock = Locks::new(impatient_client(&proxy.url()).await).lock("k");
    let lock = lock.with_options(unanswered());
    proxy.blackhole();
    proxy.ignore_new().await;
    assert!(lock.try_acquire().await.unwrap_err().is_retryable());
    let waiting = start_waiter(lock);
    sleep(SECOND).await;
    assert!(!waiting.is_finished());
    proxy.serve_new().await;
    let guard = soon("a grant", waiting).await.unwrap().unwrap();
    release_and_wait(&server, guard).await;
}

#[tokio::test]
async fn connections_are_opened_again_after_a_refusal() {
    let (_server, proxy, locks) = set_up().await;
    let lock = locks.lock("k");
    proxy.refuse_new().await;
    proxy.reset_all();
    eventually("the end of the connection is noticed", async || {
        let Err(error) = lock.try_acquire().await else {
            return false;
        };
        assert!(!error.is_busy() && error.is_retryable(), "{error}");
        matches!(error, LockError::Backend { .. })
    })
    .await;
    let error = Backend::connect(proxy.url()).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    let waiting = start_waiter(lock);
    sleep(500 * MS).await;
    assert!(!waiting.is_finished());
    proxy.serve_new().await;
    is_served(waiting).await;
}

#[tokio::test]
async fn everything_works_byte_by_byte() {
    let (server, proxy, _) = set_up().await;
    proxy.slice(1);
    for protocol in ["resp2", "resp3"] {
        let url = format!("{}?protocol={protocol}", proxy.url());
        let backend = backend(&url).await;
        // Two wait queues: the second one asks the server although the first one holds the lock.
        let [first, lock] = [backend.clone(), backend].map(|backend| {
            let locks = Locks::new(backend).with_options(lasting());
            locks.lock("k")
        });
        let guard = first.try_acquire().await.unwrap();
        assert!(lock.try_acquire().await.unwrap_err().is_busy());
        guard.extend(SECOND).await.unwrap();
        guard.renew_for(50 * SECOND).await.unwrap();
        assert!(lock.status().await.unwrap().is_some());
        let waiting = start_waiter(lock);
        eventually("the waiter has subscribed", async || channels(&server) > 0).await;
        let before = token(&guard);
        guard.release().await.unwrap();
        let next = soon("the waiter's turn", waiting).await.unwrap().unwrap();
        assert!(token(&next) > before);
        next.release().await.unwrap();
    }
}

#[tokio::test]
async fn replies_that_arrive_together_reach_their_callers() {
    let (server, proxy, locks) = set_up().await;
    let keys: Vec<_> = (1..=50).map(|n| n.to_string()).collect();
    for key in &keys {
        server.cli(&["SET", key, "x", "PX", &format!("{key}000000")]);
    }
    let gate = Gate::new();
    let replies = proxy.on(Match::inspect()).always();
    let replies = replies.action(Action::hold_replies(&gate));
    let locks: Vec<_> = keys.iter().map(|key| locks.lock(key)).collect();
    let holders = join_all(locks.iter().map(|lock| lock.status()));
    let together = async {
        replies.reach(50).await;
        gate.open();
    };
    let ((), holders) = tokio::join!(together, holders);
    for (number, holder) in (1..).zip(holders) {
        let left = holder.unwrap().unwrap().remaining.unwrap();
        assert_eq!(left.as_secs().div_ceil(1000), number);
    }
}

/// The server forgets the script after it has asked for its source.
#[tokio::test]
async fn calls_work_if_the_script_cache_is_flushed_between_two_commands() {
    let (server, proxy, locks) = set_up().await;
    let lock = locks.lock("k");
    let flush = || assert_eq!(server.cli(&["SCRIPT", "FLUSH"]).text(), "OK");
    let flush_twice = async || {
        flush();
        let gate = Gate::new();
        let sources = proxy.on(Match::command(["EVAL"]));
        let sources = sources.action(Action::hold_request(&gate));
        sources.reach(1).await;
        flush();
        gate.open();
        proxy.clear();
    };
    let ((), guard) = tokio::join!(flush_twice(), lock.try_acquire());
    let guard = guard.unwrap();
    let ((), extended) = tokio::join!(flush_twice(), guard.extend(SECOND));
    extended.unwrap();
    let ((), status) = tokio::join!(flush_twice(), lock.status());
    assert!(status.unwrap().is_some());
    let ((), released) = tokio::join!(flush_twice(), guard.release());
    released.unwrap();
}

#[tokio::test]
async fn only_messages_on_its_own_channel_wake_a_waiter() {
    let server = RedisServer::start();
    let backend = connected(server.url()).await;
    let name = "k*[a]?\\";
    let mut wakeup = subscribe(&backend, &key(name)).await;
    let channel = format!("{{{name}}}:fencelock:wake");
    assert_eq!(subscribers(&server, name), 1);
    assert_eq!(server.cli(&["PUBSUB", "NUMPAT"]).integer(), 0);
    // The channel's name would match some of these if it were used as a pattern.
    for other in ["kX", "kXaY\\", "k*[a]?", "k", "{k*[a]?\\}:fencelock:wak"] {
        for channel in [other.to_owned(), format!("{{{other}}}:fencelock:wake")] {
            server.cli(&["PUBLISH", &channel, ""]);
        }
    }
    assert!(timeout(200 * MS, wakeup.notified()).await.is_err());
    // Older versions and other programs may send anything.
    let garbage: [&[u8]; 3] = [b"", b"\xff\0\r\n", &[b'x'; 100_000]];
    for payload in garbage {
        server.cli_bytes(&[b"PUBLISH", channel.as_bytes(), payload]);
        soon("a wake-up", wakeup.notified()).await;
    }
}

#[tokio::test]
async fn a_hundred_waiters_wait_for_a_server_that_is_down_with_few_requests() {
    let (mut server, proxy, client) = set_up().await;
    let before = proxy.connections();
    server.stop();
    let (start, spent) = (Moment::now(), spent());
    let mut waiting = JoinSet::new();
    for n in 0..100 {
        let lock = client.lock(format!("k{}", n % 10));
        waiting.spawn(async move { lock.acquire().await.unwrap().release().await.unwrap() });
    }
    sleep(scaled(3, 10) * SECOND).await;
    assert!(waiting.try_join_next().is_none());
    // The waiters and the proxy run on this thread.
    let share = (self::spent() - spent).as_secs_f64() / start.elapsed().as_secs_f64();
    assert!(share < 0.5, "{share:.2} of a processor");
    // All waiters share the connection: at most one is made for each round of attempts, which are
    // 10 ms to 1 s apart.
    let tried = || (proxy.connections() - before) as u64;
    eventually("they try again", async || tried() >= 2).await;
    let (tried, most) = (tried(), 100 * (10 + 2 * start.elapsed().as_secs()));
    assert!(tried <= most, "{tried} connections of {most}");
    server.restart_empty();
    let served = soon("all are served", waiting.join_all()).await;
    assert_eq!(served.len(), 100);
    assert_eq!(entries(&server), Vec::<String>::new());
}

/// How much processor time this thread has used; zero without `/proc`.
fn spent() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap_or_default();
    // After the program's name in parentheses: user and system time, in hundredths of a second.
    let fields = stat.rsplit(')').next().unwrap_or_default();
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks = ticks.map(|ticks| ticks.parse::<u32>().unwrap());
    10 * MS * ticks.sum::<u32>()
}
