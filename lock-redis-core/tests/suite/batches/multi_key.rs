//! Batches that use `MSETEX` and `MGET`, and the cases in which they fall back to a command for
//! each lock. The answers and the stored values are the same on servers without `MSETEX`.

use super::*;

/// The permissions that batches use if the user has them.
const OPTIONAL_RIGHTS: &str = "+exists +mget +msetex";

/// The last of [`ten_locks`], and its fencing counter.
const LAST: &str = "lock:9";
const LAST_COUNTER: &str = "lock:{lock:9}:fencelock:fence";

pub fn has_msetex(server: &RedisServer) -> bool {
    let info = server.cli(&["COMMAND", "INFO", "MSETEX"]);
    matches!(info.array(), [Reply::Array(_)])
}

/// The first lock goes alone, and the other nine are a batch.
fn ten_locks() -> Vec<LockKey> {
    (0..10).map(|n| prefixed(&n.to_string())).collect()
}

fn counter(key: &LockKey) -> String {
    format!("lock:{{{}}}:fencelock:fence", key.as_str())
}

/// A client that has sent batches before. The server's statistics start after that.
async fn client(server: &RedisServer, url: &str) -> Backend {
    let backend = used(url, "lock:warm").await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    backend
}

/// A client with the minimum permissions, those for the wait queue, and `more`.
async fn client_with_rights(server: &RedisServer, more: &str) -> Backend {
    let rights = format!("{LEAST_RIGHTS} {RIGHTS_FOR_THE_QUEUE} {more}");
    server.add_user("locks", "pw", &rights);
    client(server, &server.url_for("locks", "pw")).await
}

/// The optional permissions without `missing`. A server refuses those for unknown commands.
fn optional_rights(server: &RedisServer, missing: &str) -> String {
    let rights = OPTIONAL_RIGHTS.split(' ').filter(|it| *it != missing);
    let rights = rights.filter(|it| *it != "+msetex" || has_msetex(server));
    rights.collect::<Vec<_>>().join(" ")
}

/// Checks the entry and the counter of a granted lock, and returns its token.
#[track_caller]
fn assert_stored(
    server: &RedisServer,
    key: &LockKey,
    owner: &Owner,
    answer: Result<Attempt, BackendError>,
) -> u64 {
    let (token, counter) = (granted(answer).first().get(), counter(key));
    assert_eq!(server.cli(&["GET", key.as_str()]).text(), owner.expose());
    assert_eq!(server.cli(&["GET", &counter]).text(), token.to_string());
    assert!((1..=60_000).contains(&pttl(server, key.as_str())));
    assert!((900_000..=960_000).contains(&pttl(server, &counter)));
    token
}

/// Takes the locks at once, checks what is stored, and releases them.
async fn take_and_release(server: &RedisServer, backend: &Backend, keys: &[LockKey]) {
    let mine = owner();
    for (key, answer) in keys.iter().zip(take_all(backend, keys, &mine).await) {
        assert_stored(server, key, &mine, answer);
    }
    for answer in release_all(backend, keys, &mine).await {
        still_held(answer);
    }
    assert!(entries(server).is_empty());
}

#[tokio::test]
async fn free_locks_are_taken_with_msetex_and_released_with_mget() {
    let server = RedisServer::start();
    let backend = client_with_rights(&server, &optional_rights(&server, "")).await;
    let (keys, mut newest) = (ten_locks(), [0; 10]);
    // Also the lock that goes alone needs two `SET`, and a `GETRANGE`.
    let writes = if has_msetex(&server) { [2, 2] } else { [0, 20] };
    let reads = if server.is_before_redis_7() { 10 } else { 1 };
    // No counter exists at first, then all do, and then all but one.
    for round in 0..3 {
        if round == 2 {
            server.cli(&["DEL", LAST_COUNTER]);
        }
        server.cli(&["CONFIG", "RESETSTAT"]);
        let owners: Vec<_> = keys.iter().map(|_| owner()).collect();
        let locks = || keys.iter().zip(&owners);
        let answers = join_all(locks().map(|(key, owner)| attempt(&backend, key, owner))).await;
        assert_eq!(["msetex", "set"].map(|name| calls(&server, name)), writes);
        for (((key, owner), answer), newest) in locks().zip(answers).zip(&mut newest) {
            let token = assert_stored(&server, key, owner, answer);
            assert!(token > *newest);
            *newest = token;
        }
        for answer in join_all(locks().map(|(key, owner)| backend.release(key, owner))).await {
            still_held(answer);
        }
        assert_eq!(calls(&server, "getrange"), reads);
        assert_eq!(calls(&server, "publish"), 10);
        assert!(entries(&server).is_empty() && refusals(&server).is_empty());
    }
}

#[tokio::test]
async fn a_batch_of_fewer_than_six_locks_does_not_use_msetex() {
    let server = RedisServer::start();
    let backend = client(&server, &server.url()).await;
    take_and_release(&server, &backend, &ten_locks()[..6]).await;
    assert_eq!(calls(&server, "msetex"), 0);
    take_and_release(&server, &backend, &ten_locks()[..7]).await;
    assert_eq!(calls(&server, "msetex") > 0, has_msetex(&server));
}

#[tokio::test]
async fn a_foreign_value_is_left_alone_and_the_other_locks_are_granted() {
    use BackendErrorKind::{Conflict, Permanent};

    let server = RedisServer::start();
    let backend = client(&server, &server.url()).await;
    let (mine, keys) = (owner(), ten_locks());
    for (command, attempted, released) in [
        (["SET", LAST, "foreign"], None, Ok(Ownership::Taken)),
        (["SET", LAST, ""], None, Ok(Ownership::Taken)),
        (["RPUSH", LAST, "x"], Some(Conflict), Err(Conflict)),
        (
            ["SET", LAST_COUNTER, "0dd"],
            Some(Permanent),
            Ok(Ownership::Absent),
        ),
        (
            ["RPUSH", LAST_COUNTER, "x"],
            Some(Permanent),
            Ok(Ownership::Absent),
        ),
    ] {
        server.cli(&["DEL", LAST, LAST_COUNTER]);
        server.cli(&command);
        let stored = || [LAST, LAST_COUNTER].map(|key| server.cli(&["DUMP", key]));
        let before = stored();
        let mut answers = take_all(&backend, &keys, &mine).await;
        let last = answers.pop().unwrap();
        assert!(!matches!(last, Ok(Attempt::Granted(_))), "{command:?}");
        assert_eq!(last.err().map(|error| error.kind()), attempted);
        for (key, answer) in keys.iter().zip(answers) {
            assert_stored(&server, key, &mine, answer);
        }
        let mut answers = release_all(&backend, &keys, &mine).await;
        let last = answers.pop().unwrap();
        assert_eq!(last.map_err(|error| error.kind()), released, "{command:?}");
        for answer in answers {
            still_held(answer);
        }
        assert_eq!(stored(), before, "{command:?}");
    }
}

#[tokio::test]
async fn a_counter_that_is_ahead_of_the_clock_keeps_growing() {
    let server = RedisServer::start();
    let backend = client(&server, &server.url()).await;
    let (mine, keys) = (owner(), ten_locks());
    server.cli(&["SET", LAST_COUNTER, "8000000000000000"]);
    server.cli(&["CONFIG", "RESETSTAT"]);
    let mut answers = take_all(&backend, &keys, &mine).await;
    let token = granted(answers.pop().unwrap()).first().get();
    assert_eq!(token, 8_000_000_000_000_001);
    for (key, answer) in keys.iter().zip(answers) {
        assert_stored(&server, key, &mine, answer);
    }
    // Only the last lock is sent again.
    assert_eq!(calls(&server, "evalsha"), 3);
}

#[tokio::test]
async fn a_lock_that_is_twice_in_a_batch_is_granted_once() {
    let server = RedisServer::start();
    let backend = client(&server, &server.url()).await;
    let (mine, theirs, keys) = (owner(), owner(), ten_locks());
    let attempts = keys.iter().map(|key| (key, &mine));
    let attempts = attempts.chain([(&keys[9], &theirs)]);
    let mut answers = join_all(attempts.map(|(key, owner)| attempt(&backend, key, owner))).await;
    busy(answers.pop().unwrap());
    for (key, answer) in keys.iter().zip(answers) {
        assert_stored(&server, key, &mine, answer);
    }
}

#[tokio::test]
async fn a_repeated_batch_gets_the_same_tokens() {
    let server = RedisServer::start();
    let backend = client(&server, &server.url()).await;
    let (mine, keys) = (owner(), ten_locks());
    let first = take_all(&backend, &keys, &mine).await;
    let second = take_all(&backend, &keys, &mine).await;
    for ((key, first), second) in keys.iter().zip(first).zip(second) {
        let token = assert_stored(&server, key, &mine, second);
        assert_eq!(granted(first).first().get(), token);
    }
}

#[tokio::test]
async fn a_batch_with_a_waiter_does_not_use_msetex() {
    let server = RedisServer::start();
    let backend = client(&server, &server.url()).await;
    let (mine, mut keys) = (owner(), ten_locks());
    keys.push(key("wanted"));
    take(&backend, &keys[10], &mine).await;
    let waiter = locks(&server).await.lock("wanted");
    let mut waiting = pin!(waiter.acquire());
    let is_queued = async || exists(&server, "{wanted}:fencelock:queue");
    tokio::select! {
        _ = &mut waiting => panic!("the lock is held"),
        () = eventually("it waits", is_queued) => {}
    }
    // The lock is free now, and the waiter does not run.
    server.cli(&["DEL", "wanted"]);
    let answers = take_all(&backend, &keys, &mine).await;
    // The queue expires if this machine stops for long enough.
    assert!(calls(&server, "msetex") == 0 || !is_queued().await);
    for (key, answer) in keys.iter().zip(answers).take(10) {
        assert_stored(&server, key, &mine, answer);
    }
}

#[tokio::test]
async fn a_user_without_an_optional_permission_causes_no_refusal() {
    for missing in OPTIONAL_RIGHTS.split(' ') {
        let server = RedisServer::start();
        let backend = client_with_rights(&server, &optional_rights(&server, missing)).await;
        // Without wake-ups there are no wait queues, for which a batch needs `EXISTS` too.
        for backend in [backend.clone(), backend.without_wakeups()] {
            server.cli(&["DEL", LAST_COUNTER]);
            take_and_release(&server, &backend, &ten_locks()).await;
        }
        assert_eq!(calls(&server, "msetex"), 0, "{missing}");
        assert_eq!(refusals(&server), Vec::<String>::new(), "{missing}");
    }
}

#[tokio::test]
async fn batches_work_on_a_server_without_mget() {
    let server = server_without("MGET");
    let backend = client(&server, &server.url()).await;
    take_and_release(&server, &backend, &ten_locks()).await;
    assert_eq!(calls(&server, "msetex"), 0);
}

#[tokio::test]
async fn a_revoked_permission_is_named_and_leaves_no_entry() {
    let server = RedisServer::start();
    let backend = client_with_rights(&server, &optional_rights(&server, "")).await;
    server.cli(&["ACL", "SETUSER", "locks", "-time"]);
    for answer in take_all(&backend, &ten_locks(), &owner()).await {
        assert_error(&answer.unwrap_err(), BackendErrorKind::Permanent, "TIME");
    }
    assert!(entries(&server).is_empty());
}

#[tokio::test]
async fn entries_are_deleted_again_if_the_counters_refuse_mget_or_msetex() {
    for command in ["+mget", "+msetex"] {
        let server = RedisServer::start();
        if !has_msetex(&server) {
            return lock_testkit::skip("the test needs MSETEX");
        }
        let backend = client_with_rights(&server, &optional_rights(&server, command)).await;
        let only_for_locks = format!("({command} ~lock:?)");
        server.cli(&["ACL", "SETUSER", "locks", &only_for_locks]);
        server.cli(&["SET", LAST_COUNTER, "1000000000000000"]);
        server.cli(&["CONFIG", "RESETSTAT"]);
        take_and_release(&server, &backend, &ten_locks()).await;
        // No attempt is sent again.
        let counts = ["msetex", "evalsha"].map(|name| calls(&server, name));
        assert_eq!(counts, [1, 4], "{command}");

        server.cli(&["ACL", "SETUSER", "locks", "-del"]);
        let answers = take_all(&backend, &ten_locks(), &owner()).await;
        for answer in answers.into_iter().skip(1) {
            assert!(answer.unwrap_err().may_have_been_applied(), "{command}");
        }
    }
}

#[tokio::test]
async fn a_full_server_grants_no_lock_of_a_batch_and_still_releases() {
    let server = RedisServer::start();
    let backend = client(&server, &server.url()).await;
    let (mine, keys) = (owner(), ten_locks());
    take_all(&backend, &keys, &mine).await;
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    for answer in release_all(&backend, &keys, &mine).await {
        still_held(answer);
    }
    let last = server.cli(&["GET", LAST_COUNTER]);
    for answer in take_all(&backend, &keys, &mine).await {
        assert_error(&answer.unwrap_err(), BackendErrorKind::Transient, "OOM");
    }
    assert!(entries(&server).is_empty());
    assert_eq!(server.cli(&["GET", LAST_COUNTER]), last);
}
