//! Our locks and those of `etcdctl lock` exclude each other.

use lock_core::{AcquireRequest, ForceRelease as _, LockBackend as _, Locks};
use lock_testkit::server::{Directory, Process};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};

use crate::support::*;

/// `etcdctl lock`, which prints its key when it has the lock.
struct Etcdctl {
    process: Process,
    name: String,
    _directory: Directory,
}

impl Etcdctl {
    /// Returns when its key exists.
    async fn lock(name: &str) -> Self {
        let (name, directory) = (format!("/etcdctl/{name}"), Directory::new());
        let (prefix, mut command) = (format!("{name}/"), SHARED.etcdctl());
        let before = keys_in(&prefix).len();
        command.args(["lock", "--ttl=300", &name]);
        let process = Process::start(&command, directory.path(), "KILL").unwrap();
        eventually("etcdctl has a key", async || {
            keys_in(&prefix).len() > before
        })
        .await;
        Self {
            process,
            name,
            _directory: directory,
        }
    }

    fn holds(&self) -> bool {
        self.process.output().starts_with(&self.name)
    }

    async fn gets_the_lock(&self) {
        eventually("etcdctl gets the lock", async || self.holds()).await;
    }

    async fn keeps_waiting(&self) {
        sleep(SECOND).await;
        assert!(!self.holds(), "etcdctl has the lock too");
    }

    fn unlock(&self) {
        let pid = Pid::from_raw(self.process.id().try_into().unwrap()).unwrap();
        kill_process(pid, Signal::INT).unwrap();
    }
}

fn url() -> String {
    format!("{}/etcdctl/", SHARED.url())
}

async fn is_busy_for_readers(locks: &Locks, name: &str) -> bool {
    let refused = locks.lock(name).shared().try_acquire().await;
    refused.is_err_and(|error| error.is_busy())
}

#[tokio::test]
async fn etcdctl_waits_for_us_also_across_an_extension_and_a_hand_over() {
    need_etcd!();
    let (first, second) = (locks(&url()).await, locks(&url()).await);
    let guard = first.lock("ours").acquire().await.unwrap();
    let etcdctl = Etcdctl::lock("ours").await;
    guard.extend(LASTING).await.unwrap();
    let ticket = guard.into_ticket().await.unwrap();
    let guard = second.resume(&ticket).await.unwrap();
    etcdctl.keeps_waiting().await;
    assert_eq!(
        first.lock("ours").status().await.unwrap().unwrap().others,
        0
    );
    guard.release().await.unwrap();
    etcdctl.gets_the_lock().await;
}

#[tokio::test]
async fn we_wait_for_etcdctl_and_its_release_wakes_us() {
    need_etcd!();
    let (client, locks) = (connect(&url()).await, locks(&url()).await);
    let etcdctl = Etcdctl::lock("theirs").await;
    etcdctl.gets_the_lock().await;
    let lock = locks.lock("theirs");
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    assert!(is_busy_for_readers(&locks, "theirs").await);
    assert_eq!(client.list("theirs", 9).await.unwrap()[0].0, *lock.key());
    let wakeups = client.wakeups().unwrap();
    let mut wakeup = wakeups.subscribe(lock.key(), None).await.unwrap();
    let (guard, ()) = tokio::join!(lock.acquire(), async { etcdctl.unlock() });
    assert!(guard.unwrap().is_held());
    timeout(BOUND, wakeup.notified()).await.unwrap();
}

#[tokio::test]
async fn etcdctl_waits_for_all_readers_and_later_readers_wait_for_it() {
    need_etcd!();
    let (locks, late) = (locks(&url()).await, locks(&url()).await);
    let lock = locks.lock("read").shared();
    let (first, second) = (lock.acquire().await.unwrap(), lock.acquire().await.unwrap());
    let etcdctl = Etcdctl::lock("read").await;
    assert!(is_busy_for_readers(&late, "read").await);
    second.release().await.unwrap();
    etcdctl.keeps_waiting().await;
    first.release().await.unwrap();
    etcdctl.gets_the_lock().await;
}

#[tokio::test]
async fn force_takes_the_lock_from_its_holder_and_leaves_the_waiters() {
    need_etcd!();
    let (client, key) = (connect(&url()).await, key("forced"));
    take(&client, &key, LASTING).await;
    let waiters = [Etcdctl::lock("forced").await, Etcdctl::lock("forced").await];
    client.force_release(&key).await.unwrap().unwrap();
    waiters[0].gets_the_lock().await;
    waiters[1].keeps_waiting().await;
    client.force_release(&key).await.unwrap().unwrap();
    waiters[1].gets_the_lock().await;
}

#[tokio::test]
async fn our_waiter_goes_behind_a_later_etcdctl() {
    need_etcd!();
    let guard = locks(&url()).await.lock("back").acquire().await.unwrap();
    let (lock, mut waiter) = (
        locks(&url()).await.lock("back"),
        tokio::task::JoinSet::new(),
    );
    waiter.spawn(async move { lock.acquire().await });
    eventually("it is queued", async || keys_in("/etcdctl/back").len() == 2).await;
    let etcdctl = Etcdctl::lock("back").await;
    guard.release().await.unwrap();
    etcdctl.gets_the_lock().await;
    assert!(timeout(2 * SECOND, waiter.join_next()).await.is_err());
    etcdctl.unlock();
    assert!(waiter.join_next().await.unwrap().unwrap().is_ok());
}

#[tokio::test]
async fn a_barrier_gives_way_to_etcdctl() {
    need_etcd!();
    let (client, key, next) = (connect(&url()).await, key("barrier"), owner());
    let holder = take(&client, &key, LASTING).await;
    let place = enqueue(&client, &key).await;
    let request = AcquireRequest::new(&key, &next, LASTING).with_place(Some(&place));
    client.release(&key, &holder).await.unwrap();
    let holder = take(&client.clone().without_wakeups(), &key, LASTING).await;
    assert!(!is_granted(&client, request).await);
    assert_eq!(keys_in("/etcdctl/barrier/").len(), 2);
    let etcdctl = Etcdctl::lock("barrier").await;
    client.release(&key, &holder).await.unwrap();
    assert!(!is_granted(&client, request).await);
    etcdctl.gets_the_lock().await;
    etcdctl.unlock();
    eventually("it is our turn", async || {
        is_granted(&client, request).await
    })
    .await;
}

#[tokio::test]
async fn a_slow_waiter_or_a_claim_that_loses_to_etcdctl_blocks_no_other_waiter() {
    need_etcd!();
    let (client, key, next) = (connect(&url()).await, key("slow"), owner());
    let request = AcquireRequest::new(&key, &next, LASTING);
    let first = Etcdctl::lock("slow").await;
    let slow = enqueue(&client, &key).await;
    take(&client, &key.__helper("next").unwrap(), LASTING).await;
    let quick = enqueue(&client, &key).await;
    assert!(!is_granted(&client, request.with_place(Some(&slow))).await);
    // Older versions can still race for the next turn.
    assert_eq!(keys_in("/etcdctl/slow/").len(), 1);
    let second = Etcdctl::lock("slow").await;
    first.unlock();
    assert!(!is_granted(&client, request.with_place(Some(&slow))).await);
    second.gets_the_lock().await;
    second.unlock();
    let request = request.with_place(Some(&quick));
    eventually("it is granted", async || is_granted(&client, request).await).await;
}
