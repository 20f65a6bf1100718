//! Many locks and many waiters of one client: what they cost the server and the process.

use futures_util::future::join_all;
use lock_core::LocalHandoff;
use lock_testkit::LeakCheck;

use crate::support::*;

/// How many requests of one client are in flight concurrently.
const AT_ONCE: usize = 50;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_locks_are_renewed_in_few_commands_and_little_memory() {
    if passed_in_own_process(concat!(
        module_path!(),
        "::thousands_of_locks_are_renewed_in_few_commands_and_little_memory"
    )) {
        return;
    }
    let server = RedisServer::start();
    // Renewed every second.
    let client = renewed_often(locks(&server).await).with_ttl(100 * SECOND);
    works(&client.lock("warm")).await;
    let (tasks, memory) = (LeakCheck::start(), resident());
    let count = scaled(2000, 10_000);
    let taken: Vec<_> = (0..count).map(|n| client.lock(format!("k{n}"))).collect();
    let mut guards = Vec::new();
    for some in taken.chunks(AT_ONCE) {
        let some = join_all(some.iter().map(|lock| lock.acquire())).await;
        guards.extend(some.into_iter().map(Result::unwrap));
    }
    server.cli(&["CONFIG", "RESETSTAT"]);
    let (mut most, mut renewals) = (0, 0);
    eventually("each is renewed twice", async || {
        most = most.max(tasks.extra());
        renewals = calls(&server, "pexpire");
        renewals >= 2 * count
    })
    .await;
    let commands = calls(&server, "evalsha");
    assert!(commands * 8 <= renewals, "{commands} for {renewals}");
    assert!(guards.iter().all(LockGuard::is_held));
    // None for each lock; one for each batch of renewals under way.
    assert!(most < 50, "{most} tasks");
    let grown = resident().saturating_sub(memory);
    let budget = usize::try_from(count).unwrap() * (10 << 10);
    assert!(grown < budget + (16 << 20), "{} MiB", grown >> 20);
    // The client's two, for requests and for renewals, and that of the test itself.
    eventually("three connections", async || connections(&server) == 3).await;
}

/// One grant reserves fencing tokens for many holders.
#[tokio::test]
async fn waiters_of_one_process_hand_a_lock_off_with_few_commands() {
    const WAITERS: usize = 50;
    let server = RedisServer::start();
    let handoff = LocalHandoff::at_most(64).within(LASTING);
    let lock = locks(&server).await.lock("k").with_local_handoff(handoff);
    let guard = lock.acquire().await.unwrap();
    let mut waiters = JoinSet::new();
    for _ in 0..WAITERS {
        let lock = lock.clone();
        waiters.spawn(async move {
            let guard = lock.acquire().await.unwrap();
            let token = token(&guard);
            guard.release().await.unwrap();
            token
        });
    }
    // Until all of them are in the queue.
    sleep(300 * MS).await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    let mut tokens = vec![token(&guard)];
    guard.release().await.unwrap();
    tokens.extend(soon("all are served", waiters.join_all()).await);
    let commands = calls(&server, "evalsha");
    assert!(commands < 25, "{commands} commands for {WAITERS} holders");
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(tokens.len(), WAITERS + 1, "each holder has its own token");
}

/// Neither the waiters nor their subscriptions occupy what the releases need.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_waiters_on_a_hundred_locks_share_two_connections() {
    let server = RedisServer::start();
    let clients = [locks(&server).await, locks(&server).await];
    a_hundred_waiters_do_not_delay_releases(clients, async || {
        // Each has one for all waiters, and one for this client.
        eventually("all wait", async || channels(&server) == 200).await;
        // The client's, that of its waiters, the holder's, and that of the test itself.
        eventually("four connections", async || connections(&server) == 4).await;
    })
    .await;
}

/// `client` waits for each of a hundred locks that `holder` releases after `all_wait` has returned.
async fn a_hundred_waiters_do_not_delay_releases(
    [holder, client]: [Locks; 2],
    all_wait: impl AsyncFnOnce(),
) {
    let held: Vec<_> = (0..100).map(|n| holder.lock(format!("k{n}"))).collect();
    let guards = join_all(held.iter().map(|lock| lock.acquire())).await;
    let mut waiters = JoinSet::new();
    for lock in &held {
        let lock = client.lock(lock.key().name());
        waiters.spawn(async move { lock.acquire().await.unwrap().release().await });
    }
    all_wait().await;
    for guard in guards {
        let released = soon("a release", guard.unwrap().release()).await;
        released.unwrap();
    }
    for released in soon("all are served", waiters.join_all()).await {
        released.unwrap();
    }
}

/// The guide names this number for a service that has its own client.
#[tokio::test]
async fn a_backend_from_the_settings_of_a_client_adds_three_connections() {
    let server = RedisServer::start();
    let backend = external(&server.url());
    assert!(backend.capabilities().any_runtime);
    let locks = renewed_often(Locks::new(backend));
    let guard = locks.lock("held").acquire().await.unwrap();
    server.cli(&["SET", "busy", "another library"]);
    let _waiting = start_waiter(locks.lock("busy"));
    eventually("a subscription", async || subscribers(&server, "busy") == 1).await;
    is_renewed(&guard).await;
    // The test asks over a fourth one.
    eventually("three connections", async || connections(&server) == 4).await;
}
