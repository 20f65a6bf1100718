//! Locks for threads on a Redis server, as in a command-line tool.

use std::assert_matches;
use std::thread;
use std::time::Duration;

use fencelock::{LockError, Locks, Moment, RedisBackend, RenewalPolicy, blocking};
use lock_testkit::server::RedisServer;

const SECOND: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(60);

/// How long a request may take. Less than the default ttl.
const ANSWER: Duration = Duration::from_secs(20);

/// Locks with a client and a thread of their own, like those of another process.
fn connect(url: String) -> blocking::Locks {
    blocking::Locks::connect(async move {
        let builder = RedisBackend::builder(url).with_connect_timeout(PATIENCE);
        let backend = builder.with_response_timeout(ANSWER).connect().await?;
        let locks = Locks::new(backend).with_op_timeout(ANSWER);
        Ok(locks.with_prefix("tool:"))
    })
    .unwrap()
}

#[test]
fn threads_without_a_runtime_exclude_each_other_on_redis() {
    const THREADS: i64 = 4;
    const TURNS: i64 = 25;
    let server = RedisServer::start();
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                let locks = connect(server.url());
                let lock = locks.lock("counter").with_wait(PATIENCE);
                for _ in 0..TURNS {
                    let guard = lock.acquire().unwrap();
                    let count = server.cli(&["INCRBY", "count", "0"]).integer();
                    server.cli(&["SET", "count", &(count + 1).to_string()]);
                    guard.release().unwrap();
                }
            });
        }
    });
    assert_eq!(
        server.cli(&["GET", "count"]).text(),
        (THREADS * TURNS).to_string()
    );
}

#[test]
fn a_lock_is_renewed_while_the_thread_computes_and_released_at_the_end() {
    let server = RedisServer::start();
    let (tool, other) = (connect(server.url()), connect(server.url()));
    // Renewed every 300 ms at most, and still held if the machine stalls for many seconds.
    let guard = tool
        .lock(("nightly", 7))
        .with_ttl(30 * SECOND)
        .with_renewal(RenewalPolicy::per_ttl(100))
        .acquire()
        .unwrap();
    // The remaining time falls until a renewal sets it again.
    let remaining = || server.cli(&["PTTL", "tool:nightly:7"]).integer();
    let (start, mut last, mut renewals) = (Moment::now(), remaining(), 0);
    while renewals < 3 {
        assert!(start.elapsed() < PATIENCE, "renewed {renewals} times");
        thread::sleep(SECOND / 100);
        let left = remaining();
        renewals += u32::from(left > last);
        last = left;
    }
    guard.check().unwrap();
    assert!(other.lock("nightly:7").try_acquire().unwrap_err().is_busy());
    assert_eq!(server.cli(&["EXISTS", "tool:nightly:7"]).integer(), 1);

    // As at the end of `main`: dropping the last value waits for the release.
    drop(guard);
    drop(tool);
    assert_eq!(server.cli(&["EXISTS", "tool:nightly:7"]).integer(), 0);

    let woken = thread::scope(|scope| {
        let guard = other.lock("b").acquire().unwrap();
        let waiting = scope.spawn(|| connect(server.url()).lock("b").acquire().map(drop));
        thread::sleep(SECOND / 5);
        guard.release().unwrap();
        waiting.join().unwrap()
    });
    woken.unwrap();

    // Without the server, each call ends with an error.
    drop(server);
    let refused = other.lock("a").with_wait(SECOND / 2).acquire().unwrap_err();
    assert_matches!(
        refused,
        LockError::Backend { .. } | LockError::Unknown { .. }
    );
}
