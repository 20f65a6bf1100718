//! One backend that several runtimes use. An application keeps it in a `static`, and each
//! `#[tokio::test]` has a runtime of its own.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use tokio::runtime::{Builder, Runtime};

use super::*;

/// Names that lie on different nodes of a cluster, and that no other test uses.
fn names() -> [String; 4] {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    ["a", "b", "c", "d"].map(|name| format!("runtimes:{number}:{name}"))
}

pub fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Everything that a backend does, each call once: none may fail.
async fn use_everything(backend: &Backend, key: &LockKey) {
    let mine = owner();
    let mut wakeup = subscribe(backend, key).await;
    take(backend, key, &mine).await;
    still_held(renew(backend, key, &mine, TTL, Renew::AtLeast).await);
    assert!(backend.inspect(key).await.unwrap().is_some());
    assert_eq!(backend.release(key, &mine).await.unwrap(), Ownership::Held);
    soon("a wake-up", wakeup.notified()).await;
}

/// How many clients are connected to these servers.
fn clients(servers: &[&RedisServer]) -> usize {
    let clients = servers.iter().map(|server| {
        let clients = server.cli(&["CLIENT", "LIST"]).text();
        let clients = clients.lines().filter(|line| !line.contains("cmd=client"));
        clients.count()
    });
    clients.sum()
}

/// A new backend, and the runtime that it connected on.
fn connected_on_its_own(connect: impl AsyncFnOnce() -> Backend) -> (Runtime, Backend) {
    let runtime = runtime();
    let backend = runtime.block_on(async {
        let backend = connect().await;
        for name in names() {
            use_everything(&backend, &key(&name)).await;
        }
        backend
    });
    (runtime, backend)
}

pub fn works_on_one_runtime_after_the_other(
    servers: &[&RedisServer],
    connect: impl AsyncFnOnce() -> Backend,
) {
    let (mut last, backend) = connected_on_its_own(connect);
    for _ in 0..4 {
        assert!(clients(servers) > 0);
        drop(last);
        last = runtime();
        last.block_on(async {
            eventually("the last ones are closed", async || clients(servers) == 0).await;
            for name in names() {
                use_everything(&backend, &key(&name)).await;
            }
        });
    }
}

pub fn works_on_many_runtimes_at_once(connect: impl AsyncFnOnce() -> Backend) {
    let (_first, backend) = connected_on_its_own(connect);
    let [name, ..] = &names();
    thread::scope(|scope| {
        for n in 0..4 {
            let backend = &backend;
            scope.spawn(move || {
                runtime().block_on(async {
                    for round in 0..10 {
                        use_everything(backend, &key(&format!("{name}:{n}:{round}"))).await;
                    }
                    // And one lock that all want.
                    let lock = Locks::new(backend.clone()).lock(name);
                    let lock = lock.with_options(lasting());
                    for _ in 0..10 {
                        works(&lock).await;
                    }
                });
            });
        }
    });
}

/// The first runtime still exists, with connections and a subscription, and nothing polls its
/// tasks.
pub fn works_beside_a_runtime_that_is_not_polled(connect: impl AsyncFnOnce() -> Backend) {
    let (first, backend) = connected_on_its_own(connect);
    let subscribed = names().map(|name| first.block_on(subscribe(&backend, &key(&name))));
    runtime().block_on(async {
        for name in names() {
            use_everything(&backend, &key(&name)).await;
        }
        // Only a wake-up ends the wait.
        let options = lasting().with_ttl(10 * LASTING);
        let options = options.with_wait(10 * LASTING).with_recheck(10 * LASTING);
        let [holder, other] = [(); 2].map(|()| Locks::new(backend.clone()));
        for name in names() {
            let guard = holder.lock(&name).with_options(options.clone());
            let guard = guard.acquire().await.unwrap();
            let waiting = start_waiter(other.lock(&name).with_options(options.clone()));
            sleep(100 * MS).await;
            guard.release().await.unwrap();
            is_served(waiting).await;
        }
    });
    drop(subscribed);
}

/// The waiter continues on another runtime: while nothing polls that of its subscription, and after
/// it has ended.
pub fn wakes_a_waiter_after_its_runtime_has_ended(connect: impl AsyncFnOnce() -> Backend) {
    let (first, backend) = connected_on_its_own(connect);
    let key = key(&names()[0]);
    let mut wakeup = first.block_on(subscribe(&backend, &key));
    let second = runtime();
    second.block_on(continues_here(&backend, &key, &mut wakeup));
    drop((first, second));
    runtime().block_on(continues_here(&backend, &key, &mut wakeup));
}

/// The waiter subscribes on this runtime, which counts as a wake-up, and the next release wakes it.
async fn continues_here(backend: &Backend, key: &LockKey, wakeup: &mut Box<dyn Wakeup>) {
    soon("a wake-up, to be safe", wakeup.notified()).await;
    // There may be more of these.
    while timeout(100 * MS, wakeup.notified()).await.is_ok() {}
    let mine = owner();
    take(backend, key, &mine).await;
    assert_eq!(backend.release(key, &mine).await.unwrap(), Ownership::Held);
    soon("a wake-up", wakeup.notified()).await;
}
