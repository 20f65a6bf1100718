//! The wait queue of a lock.

mod absent_waiters;
mod busy_replies;
mod costs;
mod flow;
mod order;
mod parked;
mod shared;
mod wakeups;
mod without_queue;

use futures_util::FutureExt;
use lock_core::Place;
use lock_core::backend::UNLIMITED;

use crate::support::stalls::{in_time, unless_stalled};
use crate::support::*;

/// A waiter that tries to take the lock only when it is woken.
struct Waiter {
    backend: Backend,
    key: LockKey,
    at_most: u32,
    /// Longer than any test, so that the waiter does not count as dead on a busy machine.
    max_silence: Duration,
    place: Place,
    wakeup: Box<dyn Wakeup>,
}

impl Waiter {
    /// Enters the queue of a lock that is held.
    async fn enter(backend: &Backend, key: &LockKey) -> Self {
        Self::enter_with(backend, key, 1).await
    }

    /// The same for a waiter that tolerates `at_most` holders.
    async fn enter_with(backend: &Backend, key: &LockKey, at_most: u32) -> Self {
        let first = owner();
        let request = AcquireRequest::new(key, &first, TTL).with_at_most(at_most);
        let answer = busy(backend.try_acquire(request).await);
        let mut waiter = Self::subscribe(backend, key, answer.place.unwrap()).await;
        waiter.at_most = at_most;
        busy(waiter.attempt(&owner()).await);
        waiter
    }

    async fn subscribe(backend: &Backend, key: &LockKey, place: Place) -> Self {
        let wakeups = backend.wakeups().unwrap();
        let subscribed = soon("a subscription", wakeups.subscribe(key, Some(&place))).await;
        let mut wakeup = subscribed.unwrap();
        // The first subscription of a connection wakes its waiters.
        let _ = wakeup.notified().now_or_never();
        Self {
            backend: backend.clone(),
            key: key.clone(),
            at_most: 1,
            max_silence: LASTING,
            place,
            wakeup,
        }
    }

    async fn attempt(&self, owner: &Owner) -> Result<Attempt, BackendError> {
        let mut request = AcquireRequest::new(&self.key, owner, TTL)
            .with_place(Some(&self.place))
            .with_at_most(self.at_most);
        request.max_silence = self.max_silence;
        self.backend.try_acquire(request).await
    }

    /// Takes the lock when it is woken, and releases it. Without a wake-up, this fails.
    async fn take_turn(&mut self) {
        let mine = owner();
        loop {
            soon("a wake-up", self.wakeup.notified()).await;
            if let Attempt::Granted(_) = self.attempt(&mine).await.unwrap() {
                break;
            }
        }
        still_held(self.backend.release(&self.key, &mine).await);
    }

    async fn leave(&self) {
        let wakeups = self.backend.wakeups().unwrap();
        wakeups.leave(&self.key, &self.place).await.unwrap();
    }
}

/// Takes the lock `k`, and returns its key and its owner.
async fn hold(holder: &Backend) -> (LockKey, Owner) {
    let (key, mine) = (key("k"), owner());
    take(holder, &key, &mine).await;
    (key, mine)
}

/// A server, and the clients of two processes.
async fn start() -> (RedisServer, Backend, Backend) {
    let server = RedisServer::start();
    let (one, other) = (connected(server.url()).await, connected(server.url()).await);
    (server, one, other)
}

async fn share(backend: &Backend, key: &LockKey, owner: &Owner) -> Result<Attempt, BackendError> {
    let request = AcquireRequest::new(key, owner, TTL).with_at_most(UNLIMITED);
    backend.try_acquire(request).await
}

/// How many waiters the server has for a lock.
fn queued(server: &RedisServer, key: &str) -> usize {
    let members = server.cli(&[
        "ZCOUNT",
        &format!("{{{key}}}:fencelock:queue"),
        "1e15",
        "+inf",
    ]);
    usize::try_from(members.integer()).unwrap()
}

/// Puts a thousand waiters of one client in front of all others. They count as alive for 3 s.
pub const CROWD: &str = "
    local time = redis.call('TIME')
    local ms = math.floor(time[1] * 1000 + time[2] / 1000)
    for n = 1, 1000 do
        local waiter = ARGV[1] .. '.' .. (1000000 + n)
        redis.call('ZADD', KEYS[1], 1e15 + n, waiter, ms + 3000, '!' .. waiter)
    end";

mod deployments {
    use lock_testkit::server::RedisCluster;

    use super::*;

    /// The queue, which does not exist, counts as a key that has moved already.
    #[tokio::test]
    async fn a_held_lock_is_busy_while_its_slot_moves() {
        let cluster = RedisCluster::start();
        let backend = unpaused(Backend::cluster(cluster.urls())).connect().await;
        let (backend, key, mine) = (backend.unwrap(), key("k"), owner());
        take(&backend, &key, &mine).await;
        let slot = cluster.slot_of("k");
        cluster.begin_move(slot, (cluster.master_of(slot) + 1) % 3);
        busy(attempt(&backend, &key, &owner()).await);
        still_held(backend.release(&key, &mine).await);
    }
}
