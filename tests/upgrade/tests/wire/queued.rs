//! Wire format 2, which adds the wait queue and shared locks: a process with its first scripts and
//! today's process share one queue.

use std::time::Duration;

use lock_testkit::server::Reply;
use tokio::time::{sleep, timeout};

use crate::released::{Released, Subscription, word};
use crate::{SOON, Stage};

// Joined as in the released `scripts.rs`.
const ACQUIRE: &str = include_str!("format2/acquire.lua");
const RELEASE: &str = include_str!("format2/release.lua");

/// The limit of readers.
const UNLIMITED: &str = "1000000000";

/// A stand-in for a process of format 2, with one waiter.
struct Queued<'a> {
    process: Released<'a>,
    queue: String,
}

impl<'a> Queued<'a> {
    fn new(process: Released<'a>) -> Self {
        let queue = format!("{{{}}}:fencelock:queue", process.key);
        Self { process, queue }
    }

    /// An attempt of the waiter, which came before all others. With `waits`, it enters the queue.
    fn attempt(&self, limit: &str, waits: bool) -> Reply {
        let old = &self.process;
        let member = format!("{limit}:old.7");
        let (member, arrival) = if waits {
            (&*member, "1000000000000001")
        } else {
            ("", "")
        };
        let args = [
            &old.owner,
            "600000",
            "900000",
            old.publish(),
            "1",
            "",
            limit,
            member,
            arrival,
        ];
        old.run(ACQUIRE, &[&old.key, &old.fence, &self.queue], &args)
    }

    fn is_granted(&self, limit: &str, waits: bool) -> bool {
        match self.attempt(limit, waits) {
            Reply::Bulk(text) => text.starts_with(b"granted "),
            reply => word(&reply) == "granted",
        }
    }

    fn release(&self) {
        let old = &self.process;
        let args = [&old.owner, &old.wake, old.publish()];
        old.run(RELEASE, &[&old.key, &self.queue], &args);
    }

    /// Subscribes to the wake-ups for the waiters of this process.
    fn subscribe(&self) -> Subscription {
        let old = &self.process;
        old.subscribe_to(&format!("{}:old", old.wake))
    }

    /// Waits until the queue has a waiter of today's process, and returns its channel.
    async fn channel_of_todays_waiter(&self) -> String {
        let old = &self.process;
        loop {
            let waiters = old
                .server
                .cli(&["ZRANGEBYSCORE", &self.queue, "1e15", "+inf"]);
            if let Some(waiter) = waiters.array().first().map(Reply::text) {
                let client = waiter.split([':', '.']).nth(1).unwrap();
                return format!("{}:{client}", old.wake);
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}

pub(crate) async fn todays_release_wakes_a_queued_waiter_of_format_2(stage: &Stage) {
    for (name, limit) in [("old-writer", "1"), ("old-reader", UNLIMITED)] {
        let (lock, old) = stage.lock(name);
        let old = Queued::new(old);
        let guard = lock.acquire().await.unwrap();
        let mut subscription = old.subscribe();
        assert!(!old.is_granted(limit, true));
        // The waiter must not count as dead on a busy machine.
        let alive = format!("!{limit}:old.7");
        let server = old.process.server;
        server.cli(&["ZINCRBY", &old.queue, "600000", &alive]);
        server.cli(&["PEXPIRE", &old.queue, "600000"]);
        guard.release().await.unwrap();
        assert_eq!(subscription.next()[2], "7 3");
        assert!(lock.try_acquire().await.unwrap_err().is_busy(), "its turn");
        assert!(old.is_granted(limit, true));
        assert!(lock.try_acquire().await.unwrap_err().is_busy());
        old.release();
        lock.try_acquire().await.unwrap().release().await.unwrap();
    }
}

pub(crate) async fn a_release_of_format_2_wakes_todays_queued_waiter(stage: &Stage) {
    for (name, at_most) in [("new-writer", 1), ("new-user", 5)] {
        let (lock, old) = stage.lock(name);
        let (lock, old) = (lock.at_most(at_most), Queued::new(old));
        assert!(old.is_granted("1", false));
        let release = async {
            let channel = old.channel_of_todays_waiter().await;
            let mut overheard = old.process.subscribe_to(&channel);
            old.release();
            assert!(overheard.next()[2].ends_with(" 3"));
        };
        let both = timeout(SOON, async { tokio::join!(lock.acquire(), release) });
        let guard = both.await.unwrap().0.unwrap();
        assert!(!old.is_granted("1", false));
        guard.release().await.unwrap();
    }
}

pub(crate) async fn a_semaphore_counts_the_holders_of_both_versions(stage: &Stage) {
    let (lock, old) = stage.lock("two-places");
    let (lock, old) = (lock.at_most(2), Queued::new(old));
    assert!(old.is_granted("2", false));
    let first = lock.try_acquire().await.unwrap();
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    old.release();
    let _second = lock.try_acquire().await.unwrap();
    assert!(!old.is_granted("2", false));
    first.release().await.unwrap();
    assert!(old.is_granted("2", false));
}
