//! Waiting where the server cannot keep a queue.

use super::*;

#[tokio::test]
async fn a_queue_that_has_another_type_does_not_matter() {
    let (server, backend, _) = start().await;
    server.cli(&["SET", "{k}:fencelock:queue", "x"]);
    // The first attempt also checks the user's permissions.
    for _ in 0..2 {
        round_trip(&backend).await;
    }
}

/// The documented permissions of the first release do not include those for the queue.
#[tokio::test]
async fn without_the_rights_for_the_queue_waiters_have_no_place_and_nothing_is_refused() {
    if !has_redis_7() {
        return;
    }
    let server = RedisServer::start();
    let least = format!("{LEAST_RIGHTS} {RIGHTS_TO_ASK}");
    // This user may not listen to the channel of its own waiters.
    let one_channel = least.replace("&lock:*", "&lock:{lock:k}:fencelock:wake");
    server.add_user("least", "pw", &least);
    let one_channel = format!("{one_channel} {RIGHTS_FOR_THE_QUEUE}");
    server.add_user("one-channel", "pw", &one_channel);
    let (key, mine) = (prefixed("k"), owner());
    for user in ["least", "one-channel"] {
        let backend = connected(server.url_for(user, "pw")).await;
        take(&backend, &key, &mine).await;
        let answer = busy(attempt(&backend, &key, &owner()).await);
        assert_eq!((answer.place, answer.recheck), (None, None), "{user}");
        let locks = Locks::new(backend.clone()).with_prefix("lock:");
        let waiting = start_waiter(locks.lock("k").with_options(lasting()));
        eventually("it waits", async || channels(&server) > 0).await;
        backend.release(&key, &mine).await.unwrap();
        is_served(waiting).await;
    }

    // A shared lock is a value that this user does not know.
    granted(share(&connected(server.url()).await, &key, &mine).await);
    let backend = connected(server.url_for("least", "pw")).await;
    for error in [
        attempt(&backend, &key, &owner()).await.unwrap_err(),
        backend.inspect(&key).await.unwrap_err(),
        backend.release(&key, &owner()).await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), BackendErrorKind::Conflict, "{error}");
    }
    assert_eq!(all_refusals(&server), Vec::<String>::new());
}

#[tokio::test]
async fn without_memory_for_the_queue_a_waiter_has_no_place() {
    if !has_redis_7() {
        return;
    }
    let (server, holder, backend) = start().await;
    let (key, mine) = hold(&holder).await;
    let place = busy(attempt(&backend, &key, &owner()).await).place;
    let waiter = Waiter::subscribe(&backend, &key, place.unwrap()).await;
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(busy(waiter.attempt(&owner()).await).place, None);
    still_held(holder.release(&key, &mine).await);
}
