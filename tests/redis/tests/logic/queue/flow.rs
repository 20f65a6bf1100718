//! The queue admits all waiters that fit.

use super::*;

#[tokio::test]
async fn a_release_wakes_all_readers_before_the_next_writer() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = (key("k"), owner());
    take(&holder, &key, &mine).await;
    let mut readers = Vec::new();
    for _ in 0..20 {
        readers.push(Waiter::enter_with(&backend, &key, UNLIMITED).await);
    }
    let writer = Waiter::enter(&backend, &key).await;
    let last = Waiter::enter_with(&backend, &key, UNLIMITED).await;
    still_held(holder.release(&key, &mine).await);
    for reader in readers.iter_mut().rev() {
        soon("a wake-up", reader.wakeup.notified()).await;
        granted(reader.attempt(&owner()).await);
        busy(last.attempt(&owner()).await);
    }
    busy(writer.attempt(&owner()).await);
}

#[tokio::test]
async fn a_new_reader_does_not_wait_for_readers_that_were_woken() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = (key("k"), owner());
    take(&holder, &key, &mine).await;
    let woken = Waiter::enter_with(&backend, &key, UNLIMITED).await;
    still_held(holder.release(&key, &mine).await);
    let single = AcquireRequest::new(&key, &mine, TTL).without_waiting();
    busy(holder.try_acquire(single).await);
    granted(holder.try_acquire(single.with_at_most(UNLIMITED)).await);
    granted(woken.attempt(&owner()).await);
}

#[tokio::test]
async fn a_semaphore_keeps_a_place_for_each_waiter_that_was_woken() {
    let (_server, holder, backend) = start().await;
    let (key, mine) = (key("k"), owner());
    take(&holder, &key, &mine).await;
    let mut waiters = Vec::new();
    for _ in 0..5 {
        waiters.push(Waiter::enter_with(&backend, &key, 3).await);
    }
    still_held(holder.release(&key, &mine).await);
    busy(waiters[3].attempt(&owner()).await);
    granted(waiters[2].attempt(&mine).await);
    busy(waiters[3].attempt(&owner()).await);
    // The first two have not come yet.
    still_held(backend.release(&key, &mine).await);
    soon("a wake-up", waiters[3].wakeup.notified()).await;
    busy(waiters[4].attempt(&owner()).await);
    for n in [3, 1, 0] {
        granted(waiters[n].attempt(&owner()).await);
    }
    busy(waiters[4].attempt(&owner()).await);
}

/// Each reader that has waited once stays subscribed for some seconds.
#[tokio::test]
async fn only_the_last_reader_publishes_its_release_to_all() {
    let (server, backend) = server_and_client().await;
    let (key, readers) = (key("k"), [owner(), owner(), owner()]);
    for reader in &readers {
        granted(share(&backend, &key, reader).await);
    }
    let before = calls(&server, "publish");
    for (reader, messages) in readers.iter().zip([0, 0, 1]) {
        still_held(backend.release(&key, reader).await);
        assert_eq!(calls(&server, "publish") - before, messages);
    }
}

/// No release wakes them if the entry of the holder ends.
#[tokio::test]
async fn the_first_reader_that_finds_the_lock_free_wakes_the_others() {
    let (server, holder, backend) = start().await;
    let key = key("k");
    take(&holder, &key, &owner()).await;
    let mut readers = Vec::new();
    for _ in 0..5 {
        readers.push(Waiter::enter_with(&backend, &key, UNLIMITED).await);
    }
    server.cli(&["DEL", "k"]);
    granted(readers.remove(2).attempt(&owner()).await);
    for reader in &mut readers {
        soon("a wake-up", reader.wakeup.notified()).await;
    }
}

#[tokio::test]
async fn two_thousand_tasks_wait_for_a_semaphore_with_four_requests_each() {
    const TASKS: u64 = 2000;
    let server = RedisServer::start();
    let semaphore = locks(&server).await.lock("k").permits(10);
    let mut tasks = JoinSet::new();
    for _ in 0..TASKS {
        let semaphore = semaphore.clone();
        tasks.spawn(async move {
            let guard = semaphore.acquire().await.unwrap();
            sleep(5 * MS).await;
            guard.release().await.unwrap();
        });
    }
    soon("all are served", tasks.join_all()).await;
    let requests = calls(&server, "evalsha") + calls(&server, "eval");
    assert!(requests <= 4 * TASKS, "{requests}");
}

#[tokio::test]
async fn readers_and_semaphores_are_renewed_on_a_full_server() {
    let (server, backend) = server_and_client().await;
    let (key, mine) = (key("k"), owner());
    granted(share(&backend, &key, &mine).await);
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    for (ttl, how) in [(3 * TTL, Renew::AtLeast), (2 * TTL, Renew::Exactly)] {
        still_held(renew(&backend, &key, &mine, ttl, how).await);
        let left = backend.inspect(&key).await.unwrap().unwrap().remaining;
        assert!((ttl - TTL..=ttl).contains(&left.unwrap()), "{left:?}");
    }
    still_held(backend.release(&key, &mine).await);
}
