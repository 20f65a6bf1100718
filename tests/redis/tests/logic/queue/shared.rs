//! Locks with several holders.

use lock_core::{ForceRelease, Renew, RenewRequest};

use super::*;

#[tokio::test]
async fn a_shared_lock_is_not_taken_if_the_user_may_not_limit_its_time() {
    let server = RedisServer::start();
    for (missing, others) in [("ZRANGE", ""), ("PEXPIREAT", "+zrange")] {
        let rights = format!("{LEAST_RIGHTS} {RIGHTS_FOR_THE_QUEUE} {others}");
        server.add_user("locks", "pw", &rights);
        let backend = connected(server.url_for("locks", "pw")).await;
        let answer = share(&backend, &prefixed("k"), &owner()).await;
        assert_error(&answer.unwrap_err(), BackendErrorKind::Permanent, missing);
        assert_eq!(entries(&server), Vec::<String>::new(), "{missing}");
    }
}

/// The failed renewal extends the entry, but not the key.
#[tokio::test]
async fn a_shared_lock_lasts_as_confirmed_after_a_renewal_that_lacked_a_permission() {
    let server = RedisServer::start();
    let rights = format!("{LEAST_RIGHTS} {RIGHTS_FOR_THE_QUEUE} {RIGHTS_FOR_SHARED_LOCKS}");
    server.add_user("locks", "pw", &rights);
    let backend = connected(server.url_for("locks", "pw")).await;
    let k = prefixed("k");
    let me = owner();
    share(&backend, &k, &me).await.unwrap();
    let renew_for = async |hours: u32| {
        let request = RenewRequest::new(&k, &me, hours * 3600 * SECOND, Renew::AtLeast);
        backend.renew(&[request]).await.remove(0)
    };
    server.cli(&["ACL", "SETUSER", "locks", "-pexpireat"]);
    renew_for(20).await.unwrap_err();
    server.cli(&["ACL", "SETUSER", "locks", "+pexpireat"]);
    assert_eq!(renew_for(10).await.unwrap(), Ownership::Held);
    let seconds = server.cli(&["TTL", k.as_str()]).integer();
    assert!(seconds > 9 * 3600, "the key expires in {seconds} s");
}

#[tokio::test]
async fn shared_locks_are_listed_and_released_by_force() {
    let (server, operator, backend) = start().await;
    let lock = locks(&server).await.lock("k").shared();
    let guard = lock.acquire().await.unwrap();
    let _other = lock.acquire().await.unwrap();
    // Its queue is a sorted set too.
    let _writer = Waiter::enter(&backend, &key("k")).await;
    server.cli(&["ZADD", "scores", "1", "x"]);
    let listed = operator.list("", 10).await.unwrap();
    let [(key, holder)] = &listed[..] else {
        panic!("{listed:?}")
    };
    assert_eq!((key.as_str(), holder.others), ("k", 1));
    assert_eq!(holder.fencing, guard.fencing_token());
    assert!(holder.remaining.is_some());
    let forced = operator.force_release(key).await.unwrap().unwrap();
    assert_eq!(forced.holder.others, 1);
    assert!(forced.fencing > guard.fencing_token());
    assert!(!exists(&server, "k"));
}

/// The server's clock can be ahead of the one with which it lets keys expire.
#[tokio::test]
async fn the_first_attempt_of_a_client_takes_a_shared_lock_whose_holders_have_all_ended() {
    let server = RedisServer::start();
    server.cli(&[
        "ZADD",
        "k",
        "0",
        "#fencelock",
        "1000000000",
        "#old",
        "1000000001",
        "old",
    ]);
    let backend = connected(server.url()).await;
    granted(attempt(&backend, &key("k"), &owner()).await);
}

/// The writer has no room before the first reader has gone.
#[tokio::test]
async fn a_reader_behind_a_writer_tries_again_once_a_second() {
    let (_server, reader, writer) = start().await;
    let (key, mine) = hold(&reader).await;
    reader.release(&key, &mine).await.unwrap();
    granted(share(&reader, &key, &mine).await);
    let _writer = Waiter::enter(&writer, &key).await;
    let answer = busy(share(&reader, &key, &owner()).await);
    assert_eq!(answer.recheck, Some(SECOND));
}

/// Their entries may still be there.
#[tokio::test]
async fn a_writer_takes_the_lock_after_all_readers_have_ended() {
    let (server, holder, writer) = start().await;
    // The first grant of a client also checks the user's permissions.
    round_trip(&writer).await;
    let key = key("k");
    take(&holder, &key, &owner()).await;
    let waiter = Waiter::enter(&writer, &key).await;
    server.cli(&["DEL", "k"]);
    server.cli(&["ZADD", "k", "0", "#fencelock", "1e9", "#r", "2e9", "r"]);
    granted(waiter.attempt(&owner()).await);
}

#[tokio::test]
async fn a_ticket_of_a_semaphore_keeps_its_limit() {
    let server = RedisServer::start();
    let (here, there) = (locks(&server).await, locks(&server).await);
    let moved = here.lock("k").permits(2).acquire().await.unwrap();
    let three = here.lock("k").permits(3);
    let _other = three.acquire().await.unwrap();
    let ticket = moved.into_ticket().await.unwrap();
    let resumed = there.resume(&ticket).await.unwrap();
    assert!(three.try_acquire().await.unwrap_err().is_busy());
    resumed.release().await.unwrap();
    assert!(three.try_acquire().await.is_ok());
}

/// The server does nothing else meanwhile.
#[tokio::test]
async fn one_request_removes_at_most_a_thousand_holders_that_have_ended() {
    const HOLDERS: &str = "
        redis.call('ZADD', KEYS[1], 0, '#fencelock', 1, '#living', 1e13, 'living')
        for n = 1, 1500 do redis.call('ZADD', KEYS[1], 2, '#' .. n, 2e9, n) end";
    let (server, backend) = server_and_client().await;
    server.cli(&["EVAL", HOLDERS, "1", "k"]);
    let (key, mine) = (key("k"), owner());
    for holders in [501, 1] {
        let request = AcquireRequest::new(&key, &mine, TTL).with_at_most(2);
        busy(backend.try_acquire(request).await);
        assert_eq!(server.cli(&["ZCARD", "k"]).integer(), 1 + 2 * holders);
    }
}
