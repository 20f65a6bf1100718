//! etcd format 2, which adds the keys of waiters, written and read with etcdctl.
//!
//! A waiter watches for the deletion of the key before its own, or of a holder's key if it is the
//! first. So a deletion is the wake-up, in both directions.

use fencelock::backend::UNLIMITED;
use fencelock::{AcquireRequest, Attempt, EtcdBackend, LockBackend, Owner, Place, Wakeup};
use lock_testkit::server::EtcdServer;
use tokio::time::timeout;

use super::etcd::{assert_written, json, lease, start};
use super::{RELEASED, TODAY, attempt, key, release};
use crate::{SOON, TTL};

const DIRECTORY: &str = "/locks/k/";
const QUEUE: &str = "/locks/k%queue/";
const HOLDER: &str = "/locks/k/fencelock-0";

/// Writes a waiter's key as the released version does. Returns the key.
fn put_waiter(server: &EtcdServer, prefix: &str, value: &str) -> String {
    let lease = lease(server);
    let path = format!("{prefix}{lease}");
    server.cli(&["put", "--lease", &lease, &path, value]);
    path
}

/// Replaces the holder with a new one of the released version. `more` follows its last field.
fn put_holder(server: &EtcdServer, more: &str) {
    let fields = "ttl=600 term=2 tokens=1 first=0 fixed=false";
    let value = format!("fencelock limit=1 owner={RELEASED}\n{fields}{more}");
    server.cli(&["del", HOLDER]);
    server.cli(&["put", "--lease", &lease(server), HOLDER, &value]);
}

/// The keys of the waiters with this prefix, the oldest first.
fn waiters(server: &EtcdServer, prefix: &str) -> Vec<String> {
    let keys = server.cli(&["get", "--prefix", "--keys-only", "--sort-by=CREATE", prefix]);
    let keys = keys.split_whitespace().filter(|it| *it != HOLDER);
    keys.map(str::to_owned).collect()
}

/// Asserts that the released version finds an exclusive waiter at `path`. Returns the waiter's id.
fn assert_waiter(server: &EtcdServer, prefix: &str, path: &str, is_barrier: bool) -> u64 {
    let lease = json(server, &["get", path])["kvs"][0]["lease"].as_u64();
    assert_eq!(path, format!("{prefix}{:x}", lease.unwrap()));
    let value = server.cli(&["get", "--print-value-only", path]);
    let fields = value.trim_end().strip_prefix("fencelock ").expect(&value);
    let field = |name| fields.split(' ').find_map(|it| it.strip_prefix(name));
    assert_eq!(field("limit="), Some("1"), "{value}");
    assert_eq!(field("barrier="), Some(&*is_barrier.to_string()), "{value}");
    field("waiter=").expect(&value).parse().unwrap()
}

/// An attempt of today's exclusive waiter.
async fn attempt_at(backend: &EtcdBackend, place: Option<&Place>) -> Attempt {
    let (key, owner) = (key("k"), Owner::from_exposed(TODAY));
    let mut request = AcquireRequest::new(&key, &owner, TTL).with_place(place);
    request.max_silence = TTL;
    backend.try_acquire(request).await.unwrap()
}

async fn is_granted(backend: &EtcdBackend, place: &Place) -> bool {
    matches!(attempt_at(backend, Some(place)).await, Attempt::Granted(_))
}

/// Puts today's waiter into the queue of the lock, which must be busy.
async fn enqueue(backend: &EtcdBackend) -> (Place, Box<dyn Wakeup>) {
    let Attempt::Busy(busy) = attempt_at(backend, None).await else {
        panic!("today's waiter has overtaken the released process");
    };
    let (place, wakeups) = (busy.place.unwrap(), backend.wakeups().unwrap());
    let wakeup = wakeups.subscribe(&key("k"), Some(&place)).await.unwrap();
    assert!(!is_granted(backend, &place).await);
    (place, wakeup)
}

#[tokio::test]
async fn the_waiters_of_both_versions_share_one_queue_and_wake_each_other() {
    let Some((server, backend)) = start().await else {
        return;
    };
    let first = put_waiter(&server, QUEUE, "fencelock waiter=7 limit=1 barrier=false");
    let (place, mut wakeup) = enqueue(&backend).await;
    let last = put_waiter(&server, QUEUE, "fencelock waiter=8 limit=1 barrier=false");
    let queue = waiters(&server, QUEUE);
    assert_eq!(queue.len(), 3, "{queue:?}");
    assert_waiter(&server, QUEUE, &queue[1], false);

    // The first waiter takes the lock, and releases it.
    put_holder(&server, " queued=true");
    server.cli(&["del", &first]);
    assert!(!is_granted(&backend, &place).await);
    server.cli(&["del", HOLDER]);
    timeout(SOON, wakeup.notified()).await.unwrap();

    assert!(is_granted(&backend, &place).await);
    assert_written(&server, HOLDER, 1, 0);
    let value = server.cli(&["get", "--print-value-only", HOLDER]);
    assert!(
        value.split_whitespace().any(|it| it == "queued=true"),
        "{value}"
    );
    assert_eq!(waiters(&server, QUEUE), [last]);
    release(&backend, "k", TODAY).await;
    assert_eq!(server.cli(&["get", "--prefix", DIRECTORY]), "");
    assert_eq!(attempt(&backend, "k", 1).await, None, "the last one's turn");
}

#[tokio::test]
async fn todays_reader_passes_a_released_reader_but_not_its_barrier() {
    let Some((server, backend)) = start().await else {
        return;
    };
    let reader = "fencelock waiter=7 limit=4294967295";
    put_waiter(&server, QUEUE, &format!("{reader} barrier=false"));
    assert_eq!(attempt(&backend, "k", 1).await, None, "a writer waits");
    assert!(attempt(&backend, "k", UNLIMITED).await.is_some());
    release(&backend, "k", TODAY).await;

    put_waiter(&server, DIRECTORY, &format!("{reader} barrier=true"));
    assert_eq!(attempt(&backend, "k", UNLIMITED).await, None);
    // A key of `etcdctl lock` has the same name, but would be a holder.
    assert!(backend.inspect(&key("k")).await.unwrap().is_none());
}

#[tokio::test]
async fn todays_waiter_raises_the_released_barrier_if_a_holder_has_ignored_the_queue() {
    let Some((server, backend)) = start().await else {
        return;
    };
    put_holder(&server, "");
    let (place, _wakeup) = enqueue(&backend).await;
    let id = assert_waiter(&server, QUEUE, &waiters(&server, QUEUE)[0], false);

    put_holder(&server, " queued=true");
    assert!(!is_granted(&backend, &place).await);
    assert_eq!(waiters(&server, DIRECTORY), [""; 0]);

    put_holder(&server, "");
    assert!(!is_granted(&backend, &place).await);
    let barrier = waiters(&server, DIRECTORY).pop().expect("a barrier");
    assert_eq!(assert_waiter(&server, DIRECTORY, &barrier, true), id);

    let wakeups = backend.wakeups().unwrap();
    wakeups.leave(&key("k"), &place).await.unwrap();
    assert_eq!(waiters(&server, "/locks/"), [""; 0]);
}
