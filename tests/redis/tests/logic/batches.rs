//! Attempts and releases that are ready at the same time: they share a request, and each has its
//! own response.

use std::assert_matches;
use std::pin::pin;
use std::slice;

use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::support::runtimes::runtime;
use crate::support::*;

/// Takes all locks concurrently. The first attempt meets no other one, and goes out alone.
async fn take_all(
    backend: &Backend,
    keys: &[LockKey],
    owner: &Owner,
) -> Vec<Result<Attempt, BackendError>> {
    join_all(keys.iter().map(|key| attempt(backend, key, owner))).await
}

async fn release_all(
    backend: &Backend,
    keys: &[LockKey],
    owner: &Owner,
) -> Vec<Result<Ownership, BackendError>> {
    join_all(keys.iter().map(|key| backend.release(key, owner))).await
}

/// How many scripts the servers run to take the locks, and how many to release them.
async fn scripts(servers: &[RedisServer], backend: &Backend, keys: &[LockKey]) -> [u64; 2] {
    let mine = owner();
    let run = || -> u64 {
        let run = servers.iter().map(|server| calls(server, "evalsha"));
        run.sum()
    };
    let mut counts = [0; 2];
    // The same as `send_batches`, and the last time, all scripts are known.
    for _ in 0..4 {
        let start = run();
        for answer in take_all(backend, keys, &mine).await {
            granted(answer);
        }
        let taken = run();
        for answer in release_all(backend, keys, &mine).await {
            still_held(answer);
        }
        counts = [taken - start, run() - taken];
    }
    counts
}

/// Takes and releases these locks until that happens in batches. The first attempt checks the
/// user's permissions, and the releases after it ask whether this is one server. The response comes
/// before those of the second round.
pub async fn send_batches(backend: &Backend, keys: &[LockKey]) {
    let mine = owner();
    for _ in 0..3 {
        for answer in take_all(backend, keys, &mine).await {
            granted(answer);
        }
        for answer in release_all(backend, keys, &mine).await {
            still_held(answer);
        }
    }
}

/// A client of the server at `url` that has sent batches before.
async fn used(url: &str, prefix: &str) -> Backend {
    let backend = connected(url).await;
    send_batches(&backend, &warm(prefix)).await;
    backend
}

/// Locks that no test needs.
fn warm(prefix: &str) -> [LockKey; 3] {
    ["1", "2", "3"].map(|name| LockKey::with_prefix(prefix, name).unwrap())
}

/// A server, a proxy for it, and a client of the proxy that has sent batches before.
async fn used_behind_proxy() -> (RedisServer, Proxy, Backend) {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = used(&proxy.url(), "").await;
    (server, proxy, backend)
}

#[tokio::test]
async fn up_to_24_requests_that_are_ready_together_are_one_command() {
    let server = RedisServer::start();
    let keys: Vec<_> = (0..100).map(|n| key(&n.to_string())).collect();
    for (protocol, count, expected) in [("resp3", 20, 2), ("resp3", 100, 6), ("resp2", 20, 20)] {
        let backend = connected(format!("{}?protocol={protocol}", server.url())).await;
        let counts = scripts(slice::from_ref(&server), &backend, &keys[..count]).await;
        assert_eq!(counts, [expected; 2], "{count} over {protocol}");
    }
}

#[tokio::test]
async fn a_batch_looks_for_waiters_once_if_the_user_has_the_right() {
    let server = RedisServer::start();
    let keys: Vec<_> = (0..11).map(|n| prefixed(&n.to_string())).collect();
    let checks_rights = ["EVAL", "return redis.acl_check_cmd and 1 or 0", "0"];
    // The first lock goes alone.
    let fewer = if server.cli(&checks_rights).integer() == 1 {
        [2, 2]
    } else {
        [22, 11]
    };
    for (right, expected) in [("-exists", [22, 11]), ("+exists", fewer)] {
        let rights = format!("{LEAST_RIGHTS} {RIGHTS_FOR_THE_QUEUE} {right}");
        server.add_user("locks", "pw", &rights);
        let (backend, mine) = (used(&server.url_for("locks", "pw"), "lock:").await, owner());
        server.cli(&["CONFIG", "RESETSTAT"]);
        take_all(&backend, &keys, &mine).await;
        release_all(&backend, &keys, &mine).await;
        assert_eq!(["zcard", "del"].map(|name| calls(&server, name)), expected);
        assert_eq!(calls(&server, "publish"), 11);
        assert!(entries(&server).is_empty() && refusals(&server).is_empty());
    }
}

#[tokio::test]
async fn a_batch_reads_its_owners_once_if_the_user_has_the_permission() {
    let server = RedisServer::start();
    let keys: Vec<_> = (0..11).map(|n| prefixed(&n.to_string())).collect();
    let checks_permissions = ["EVAL", "return redis.acl_check_cmd and 1 or 0", "0"];
    // The first lock goes alone.
    let fewer = match server.cli(&checks_permissions).integer() {
        1 => 1,
        _ => 11,
    };
    for (permission, expected) in [("-mget", 11), ("+mget", fewer)] {
        let rules = format!("{LEAST_RIGHTS} {RIGHTS_FOR_THE_QUEUE} +exists {permission}");
        server.add_user("locks", "pw", &rules);
        let backend = used(&server.url_for("locks", "pw"), "lock:").await;
        let mine = owner();
        take_all(&backend, &keys, &mine).await;
        server.cli(&["CONFIG", "RESETSTAT"]);
        release_all(&backend, &keys, &mine).await;
        assert_eq!(calls(&server, "getrange"), expected, "{permission}");
        assert!(entries(&server).is_empty() && refusals(&server).is_empty());
    }
}

#[tokio::test]
async fn a_batch_leaves_a_lock_to_its_waiter() {
    let server = RedisServer::start();
    let backend = used(&server.url(), "").await;
    let (mine, keys) = (owner(), ["first", "free", "wanted"].map(key));
    take_all(&backend, &keys, &mine).await;
    let waiter = Locks::new(connected(server.url()).await).lock("wanted");
    let mut waiting = pin!(waiter.acquire());
    let is_queued = async || exists(&server, "{wanted}:fencelock:queue");
    tokio::select! {
        _ = &mut waiting => panic!("the lock is held"),
        () = eventually("it waits", is_queued) => {}
    }
    // The waiter does not run meanwhile. It is skipped if this machine stops for long enough.
    let start = Moment::now();
    release_all(&backend, &keys, &mine).await;
    let answers = take_all(&backend, &keys, &mine).await;
    let [_, free, wanted] = <[_; 3]>::try_from(answers).unwrap();
    granted(free);
    assert!(matches!(wanted, Ok(Attempt::Busy(_))) || start.elapsed() > 50 * MS);
    release_all(&backend, &keys, &mine).await;
    assert!(waiting.await.unwrap().is_held());
}

#[tokio::test]
async fn a_batch_removes_no_more_dead_waiters_than_a_single_release() {
    let server = RedisServer::start();
    let backend = used(&server.url(), "").await;
    let (mine, keys) = (owner(), ["first", "a", "b"].map(key));
    let queues = ["{a}:fencelock:queue", "{b}:fencelock:queue"];
    take_all(&backend, &keys, &mine).await;
    for queue in queues {
        server.cli(&["EVAL", super::queue::CROWD, "1", queue, "1:dead"]);
    }
    let removed = || calls(&server, "zrem");
    let before = removed();
    release_all(&backend, &keys, &mine).await;
    assert_eq!(removed() - before, 1000);
}

#[tokio::test]
async fn a_lock_that_is_twice_in_a_batch_is_released_once() {
    let server = RedisServer::start();
    let backend = used(&server.url(), "").await;
    let (mine, keys) = (owner(), ["first", "twice", "twice"].map(key));
    take_all(&backend, &keys[..2], &mine).await;
    let released = release_all(&backend, &keys, &mine).await;
    assert_matches!(released[1..], [Ok(Ownership::Held), Ok(Ownership::Absent)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_for_one_lock_keep_their_order_across_batches() {
    let server = RedisServer::start();
    let locks = Locks::new(used(&server.url(), "").await).with_op_timeout(10 * SECOND);
    let mut tasks = JoinSet::new();
    for n in 0..40 {
        let lock = locks.lock(n.to_string());
        tasks.spawn(async move {
            // An attempt follows a release in the background, and then a release an attempt.
            for _ in 0..10 {
                drop(lock.try_acquire().await.unwrap());
            }
            lock.try_acquire().await.unwrap().release().await.unwrap();
            drop(lock.try_acquire().now_or_never());
        });
    }
    tasks.join_all().await;
    assert!(locks.shutdown().await && entries(&server).is_empty());
}

/// The second attempt opens a batch, because the first one has no response yet.
#[tokio::test]
async fn an_attempt_that_no_other_one_joins_is_one_command() {
    let server = RedisServer::start();
    let backend = used(&server.url(), "").await;
    server.cli(&["SET", "taken", "x"]);
    let before = calls(&server, "evalsha");
    let answers = take_all(&backend, &["first", "taken"].map(key), &owner()).await;
    let [first, taken] = <[_; 2]>::try_from(answers).unwrap();
    granted(first);
    busy(taken);
    assert_eq!(calls(&server, "evalsha") - before, 2);
}

#[tokio::test]
async fn requests_of_several_tasks_share_a_command() {
    let server = RedisServer::start();
    let backend = used(&server.url(), "").await;
    let (before, mut tasks) = (calls(&server, "evalsha"), JoinSet::new());
    for n in 0..20 {
        let backend = backend.clone();
        tasks.spawn(async move { take(&backend, &key(&n.to_string()), &owner()).await });
    }
    soon("all are taken", tasks.join_all()).await;
    assert_eq!(calls(&server, "evalsha") - before, 2);
}

#[tokio::test]
async fn each_request_of_a_batch_has_its_own_answer() {
    let server = RedisServer::start();
    let backend = used(&server.url(), "").await;
    let (mine, theirs) = (owner(), owner());
    let counter = |name: &str| format!("{{{name}}}:fencelock:fence");
    server.cli(&["SET", "taken", theirs.expose(), "PX", "60000"]);
    server.cli(&["RPUSH", "list", "x"]);
    server.cli(&["SET", &counter("odd"), "odd"]);
    server.cli(&["SET", &counter("ahead"), "8000000000000000"]);
    let keys = ["first", "free", "taken", "list", "odd", "ahead"].map(key);
    let answers = take_all(&backend, &keys, &mine).await;
    let [first, free, taken, list, odd, ahead] = <[_; 6]>::try_from(answers).unwrap();
    assert!(granted(first).first().get() > 0);
    let token = granted(free).first().to_string();
    assert_eq!(server.cli(&["GET", &counter("free")]).text(), token);
    assert!(pttl(&server, &counter("free")) > 0);
    assert_eq!(busy(taken).holder.label.as_deref(), Some("tester"));
    assert_error(&list.unwrap_err(), BackendErrorKind::Conflict, "list");
    assert_error(&odd.unwrap_err(), BackendErrorKind::Permanent, "number");
    assert_eq!(server.cli(&["GET", &counter("odd")]).text(), "odd");
    assert_eq!(granted(ahead).first().get(), 8_000_000_000_000_001);

    let released = release_all(&backend, &keys, &mine).await;
    let released = released.into_iter();
    let released = released.map(|answer| answer.map_err(|error| error.kind()));
    let expected = [
        Ok(Ownership::Held),
        Ok(Ownership::Held),
        Ok(Ownership::Taken),
        Err(BackendErrorKind::Conflict),
        Ok(Ownership::Absent),
        Ok(Ownership::Held),
    ];
    assert_eq!(released.collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn an_attempt_that_is_dropped_before_its_batch_is_sent_takes_nothing() {
    let server = RedisServer::start();
    let backend = used(&server.url(), "").await;
    let (mine, keys) = (owner(), ["first", "dropped", "last"].map(key));
    let mut first = pin!(attempt(&backend, &keys[0], &mine));
    assert!(first.as_mut().now_or_never().is_none());
    // This one opens the batch, which is sent for the other one.
    let dropped = attempt(&backend, &keys[1], &mine).now_or_never();
    assert!(dropped.is_none());
    let (first, last) = tokio::join!(first, attempt(&backend, &keys[2], &mine));
    granted(first);
    granted(last);
    assert!(exists(&server, "last") && !exists(&server, "dropped"));
}

/// They fill a batch, which does not wait for the tasks that are ready.
#[tokio::test]
async fn many_attempts_that_are_dropped_before_they_are_sent_take_nothing() {
    let server = RedisServer::start();
    let backend = used(&server.url(), "").await;
    let (mine, first) = (owner(), key("first"));
    let keys: Vec<_> = (0..30).map(|n| key(&n.to_string())).collect();
    let mut sent = pin!(attempt(&backend, &first, &mine));
    assert!(sent.as_mut().now_or_never().is_none());
    let dropped = take_all(&backend, &keys, &mine).now_or_never();
    assert!(dropped.is_none());
    granted(sent.await);
    // By now the server has responded to everything that was sent before.
    assert!(backend.inspect(&first).await.unwrap().is_some());
    assert_eq!(entries(&server), ["first"]);
}

/// The server rejects a script as a whole if the user may not access one of its keys.
#[tokio::test]
async fn a_key_that_the_user_may_not_access_fails_alone() {
    let server = RedisServer::start();
    let all = format!("{LEAST_RIGHTS} {RIGHTS_FOR_THE_QUEUE}");
    for rights in [LEAST_RIGHTS, &all] {
        server.add_user("locks", "pw", rights);
        let backend = used(&server.url_for("locks", "pw"), "lock:").await;
        let (mine, keys) = (owner(), [prefixed("a"), prefixed("b"), key("c")]);
        let answers = take_all(&backend, &keys, &mine).await;
        let [first, second, refused] = <[_; 3]>::try_from(answers).unwrap();
        granted(first);
        granted(second);
        assert_error(&refused.unwrap_err(), BackendErrorKind::Permanent, "\"c\"");
        let released = release_all(&backend, &keys, &mine).await;
        let [first, second, refused] = <[_; 3]>::try_from(released).unwrap();
        still_held(first);
        still_held(second);
        assert_error(&refused.unwrap_err(), BackendErrorKind::Permanent, "\"c\"");
    }
}

#[tokio::test]
async fn a_batch_without_an_answer_is_unknown_for_each_attempt_and_releases_are_repeated() {
    let (server, proxy, backend) = used_behind_proxy().await;
    let (mine, keys) = (owner(), ["first", "a", "b", "ahead"].map(key));
    let ahead = "{ahead}:fencelock:fence";
    server.cli(&["SET", ahead, "8000000000000000"]);
    let attempts = proxy.on(Match::acquire().key("a").key("b"));
    let attempts = attempts.action(Action::cut_after_forwarding());
    let mut answers = take_all(&backend, &keys, &mine).await.into_iter();
    granted(answers.next().unwrap());
    for answer in answers {
        let error = answer.unwrap_err();
        assert!(error.may_have_been_applied(), "{error}");
    }
    assert_eq!(attempts.count(), 1);
    eventually("it was applied", async || exists(&server, "b")).await;
    // That lock must be asked for alone. Its counter stays until the clock has passed it.
    assert!(!exists(&server, "ahead") && pttl(&server, ahead) > 1_000_000_000);

    // The new connection has to be known too.
    send_batches(&backend, &warm("")).await;
    let releases = proxy.on(Match::release().key("a").key("b"));
    let releases = releases.action(Action::cut_before_forwarding());
    // The first copy of the release may have done this.
    server.cli(&["DEL", "b"]);
    let released = release_all(&backend, &keys[..3], &mine).await;
    let [first, a, b] = <[_; 3]>::try_from(released).unwrap();
    still_held(first);
    still_held(a);
    assert!(b.unwrap_err().may_have_been_applied());
    assert_eq!(releases.count(), 2);
}

/// After a pause, a batch is sent again over a new connection. The second copy finds both locks
/// taken, so each attempt is sent alone.
#[tokio::test]
async fn an_attempt_may_have_been_applied_if_its_batch_was_sent_twice() {
    let (_server, proxy, backend) = used_behind_proxy().await;
    let keys = ["first", "a", "b"].map(key);
    jump_ahead(6 * SECOND).await;
    let attempts = proxy.on(Match::acquire().key("a"));
    let attempts = attempts.action(Action::cut_after_forwarding());
    let refused = Action::inject("-OOM command not allowed\r\n");
    let _ = proxy.on(Match::acquire().key("a")).nth(3).action(refused);
    let answers = take_all(&backend, &keys, &owner()).await;
    let [first, a, b] = <[_; 3]>::try_from(answers).unwrap();
    granted(first);
    assert_error(&a.unwrap_err(), BackendErrorKind::Unknown, "OOM");
    granted(b);
    assert_eq!(attempts.count(), 3);
}

/// The client asks once for each connection whether it leads to one server.
#[tokio::test]
async fn there_are_batches_although_the_first_answer_about_the_server_is_lost() {
    let (server, proxy, backend) = server_behind_proxy().await;
    // So that the scripts are known, and no request follows the question.
    round_trip(&backend).await;
    let (mine, keys, gate) = (owner(), warm(""), Gate::new());
    let questions = proxy.on(Match::command(["HELLO"]));
    let questions = questions.action(Action::hold_replies(&gate));
    for answer in take_all(&backend, &keys, &mine).await {
        granted(answer);
    }
    questions.reach(1).await;
    // The client gives up after 20 s.
    jump_ahead(21 * SECOND).await;
    gate.open();
    for answer in release_all(&backend, &keys, &mine).await {
        still_held(answer);
    }
    let counts = scripts(slice::from_ref(&server), &backend, &keys).await;
    assert_eq!((counts, questions.count()), ([2; 2], 2));
}

#[tokio::test]
async fn an_attempt_that_gives_up_does_not_affect_the_others_of_its_batch() {
    let (_server, proxy, backend) = used_behind_proxy().await;
    let (mine, gate) = (owner(), Gate::new());
    let [first, other, impatient] = &["first", "other", "impatient"].map(key);
    let batch = proxy.on(Match::acquire().key("other").key("impatient"));
    let batch = batch.action(Action::hold_replies(&gate));
    let others = join_all([first, other].map(|key| attempt(&backend, key, &mine)));
    let giving_up = async {
        tokio::select! {
            _ = attempt(&backend, impatient, &mine) => panic!("there is no answer"),
            () = batch.reach(1) => {}
        }
        gate.open();
    };
    let (answers, ()) = tokio::join!(others, giving_up);
    for answer in answers {
        granted(answer);
    }
}

/// A cluster does so while it moves the slot of the locks.
#[tokio::test]
async fn attempts_of_a_batch_that_has_to_be_tried_again_are_sent_one_by_one() {
    let (_server, proxy, backend) = used_behind_proxy().await;
    let keys = ["first", "a", "b"].map(key);
    let refused = proxy.on(Match::acquire().key("a").key("b")).always();
    let refused = refused.action(Action::inject("-TRYAGAIN Multiple keys request\r\n"));
    for answer in take_all(&backend, &keys, &owner()).await {
        granted(answer);
    }
    assert_eq!(refused.count(), 1);
}

/// The script may have stopped in the middle. An attempt that is sent again could get the fencing
/// token of the last holder then.
#[tokio::test]
async fn after_an_error_with_an_unknown_outcome_there_are_no_batches() {
    let (_server, proxy, backend) = used_behind_proxy().await;
    let (mine, keys) = (owner(), ["first", "a", "b"].map(key));
    let batches = proxy.on(Match::acquire().key("a").key("b")).always();
    let batches = batches.action(Action::inject("-ERR next year's error\r\n"));
    let answers = take_all(&backend, &keys, &mine).await;
    let [first, a, b] = <[_; 3]>::try_from(answers).unwrap();
    granted(first);
    for answer in [a, b] {
        assert!(answer.unwrap_err().may_have_been_applied());
    }
    still_held(backend.release(&keys[0], &mine).await);
    for answer in take_all(&backend, &keys, &mine).await {
        granted(answer);
    }
    assert_eq!(batches.count(), 1);
}

#[test]
fn attempts_have_answers_if_the_runtime_ends_before_their_batches_are_sent() {
    let (server, ended) = (RedisServer::start(), runtime());
    let backend = ended.block_on(used(&server.url(), ""));
    let (mine, first) = (owner(), key("first"));
    let keys: Vec<_> = (0..30).map(|n| key(&n.to_string())).collect();
    let mut others = pin!(take_all(&backend, &keys, &mine));
    ended.block_on(async {
        let mut first = pin!(attempt(&backend, &first, &mine));
        assert!(first.as_mut().now_or_never().is_none());
        // These fill a batch, and open another one.
        assert!(others.as_mut().now_or_never().is_none());
    });
    drop(ended);
    for answer in runtime().block_on(soon("answers", others)) {
        assert!(answer.unwrap_err().may_have_been_applied());
    }
}

#[tokio::test]
async fn a_connection_that_does_not_answer_a_batch_is_replaced() {
    let (_server, proxy, backend) = used_behind_proxy().await;
    let (mine, keys) = (owner(), ["first", "a", "b"].map(key));
    let attempts = proxy.on(Match::acquire().key("a").key("b"));
    let attempts = attempts.action(Action::stall_replies());
    tokio::select! {
        _ = take_all(&backend, &keys, &mine) => panic!("there is no answer"),
        () = async { attempts.reach(1).await; sleep(600 * MS).await } => {}
    }
    // Until the task of the batch knows that its callers have gone.
    sleep(MS).await;
    assert!(backend.inspect(&keys[0]).await.unwrap().is_some());
}

mod deployments {
    use lock_testkit::server::RedisCluster;

    use super::*;

    #[tokio::test]
    async fn locks_of_a_cluster_share_a_command_if_they_have_the_same_hash_tag() {
        let cluster = RedisCluster::start();
        let backend = unpaused(Backend::cluster(cluster.urls())).connect().await;
        let backend = backend.unwrap();
        for (name, expected) in [("{tag}", 2), ("other", 20)] {
            let keys: Vec<_> = (0..20).map(|n| key(&format!("{name}{n}"))).collect();
            let counts = scripts(&cluster.nodes, &backend, &keys).await;
            assert_eq!(counts, [expected; 2], "{name}");
        }
    }
}
