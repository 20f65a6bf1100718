//! The steps that deployment cases share.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use lock_core::{
    DistributedLock, LockBackend as _, LockError, LockGuard, LockKey, LockOptions, Locks, Moment,
    RenewalPolicy, Wakeup,
};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use super::Servers;
use super::time_limits::assert_in_time;
use crate::cases::steps::{SECOND, eventually_within, hold, owner, with_all};
use crate::deployment::held_locks::HeldLocks;
use crate::runner::erased::Client;
use crate::stall::fail_unless_stalled;
use crate::tcp_proxy::TcpProxy;

/// How long a client may take to recover from a fault of its network or its server.
pub(crate) const RECOVERY: Duration = Duration::from_secs(30);

/// A ttl that is longer than any case.
pub(super) const LASTING: Duration = Duration::from_secs(200);

/// After this time without a request, a client may expect that its connection is closed.
pub(super) const IDLE: Duration = Duration::from_secs(6);

/// The longest unit in which a store may count time.
pub(crate) const ROUNDING: Duration = Duration::from_secs(2);

/// A shorter stall of the machine excuses no loss of a lock with the default ttl. A renewal may
/// take 9 s, and the cases use up to 7 s of that.
pub(super) const STALL_WITH_DEFAULT_TTL: Duration = Duration::from_secs(2);

/// The same for a ttl of a few seconds. The cases leave the machine less than half a second for a
/// login or a renewal. Each passes several threads, and a busy machine delays it at every one.
pub(super) const STALL_WITH_SHORT_TTL: Duration = Duration::from_millis(100);

/// A key that no other part of the case uses.
pub(crate) fn new_key() -> LockKey {
    LockKey::new(format!("case-{}", &owner().expose()[..12])).expect("a valid key")
}

/// Locks with the default operation timeout, whose entries last without renewals.
pub(super) fn locks(client: &Client) -> Locks {
    let options = LockOptions::default().with_ttl(LASTING).with_wait(RECOVERY);
    Locks::new(client.clone()).with_options(options.with_renewal(RenewalPolicy::never()))
}

pub(super) fn new_lock(locks: &Locks) -> DistributedLock {
    locks.lock(new_key().name())
}

/// Takes a new lock that is renewed every two seconds.
pub(super) async fn hold_renewed(locks: &Locks) -> LockGuard {
    hold(&new_lock(locks).with_renewal(RenewalPolicy::per_ttl(100))).await
}

/// Takes and releases locks of several keys, which may each use another connection.
pub(super) async fn use_all_connections(locks: &Locks) {
    with_all(0..16, async |_| {
        // A failed release is retried in the background.
        let _ = hold(&new_lock(locks)).await.release().await;
    })
    .await;
}

/// Waits for a renewal of `guard` that is sent from now on.
pub(super) async fn is_renewed(guard: &LockGuard) {
    for _ in 0..2 {
        let before = guard.deadline();
        eventually_within(RECOVERY, "the lock is renewed", async || {
            assert!(guard.is_held(), "the lock is lost: {:?}", guard.check());
            guard.deadline() > before + SECOND
        })
        .await;
    }
}

/// The remaining time of the entry of `key`, as another client sees it. `None` if it is free.
pub(super) async fn remaining(other: &Client, key: &LockKey) -> Option<Duration> {
    let mut answer = None;
    eventually_within(RECOVERY, "an inspection gets a response", async || {
        answer = other.inspect(key).await.ok();
        answer.is_some()
    })
    .await;
    let left = answer.flatten().map(|holder| holder.remaining);
    left.map(|left| left.unwrap_or_else(|| panic!("the entry of {key} has no expiry")))
}

/// Checks that the entry of `guard`, as another client sees it, does not expire before the guard.
pub(super) async fn assert_entry_outlives(other: &Client, guard: &LockGuard) {
    assert!(guard.is_held(), "the lock is lost: {:?}", guard.check());
    let (asked, believed) = (Moment::now(), guard.remaining());
    let left = remaining(other, guard.key()).await.unwrap_or_default();
    assert!(
        left + asked.elapsed() + ROUNDING >= believed,
        "a second holder is possible: the entry lasts {left:?}, but its guard lasts {believed:?}"
    );
}

/// Checks that `call` succeeds at the first try. Meanwhile a new client connects and asks. If that
/// is slow, the machine has stalled: a failure is then inconclusive.
pub(super) async fn assert_works_at_once<T>(
    servers: &Servers,
    what: &str,
    call: impl Future<Output = Result<T, LockError>>,
) {
    let control = async {
        let start = Moment::now();
        remaining(&servers.direct().await, &new_key()).await;
        start.elapsed()
    };
    if let (Err(error), took) = tokio::join!(call, control) {
        fail_unless_stalled(took, SECOND / 2, format!("the first {what} fails: {error}"));
    }
}

/// A client that holds locks through a fault of its network.
pub(super) struct Trial {
    pub(super) count: u32,
    pub(super) ttl: Duration,
    /// How long the locks are held after the fault has begun.
    pub(super) lasts: Duration,
    /// After such a stall of the machine, a loss is inconclusive.
    pub(super) tolerated_stall: Duration,
}

impl Trial {
    /// Opens the connections of a new client, takes the locks, and applies `fault` to each proxy.
    pub(super) async fn assert_no_loss(self, servers: &Servers, fault: impl Fn(&TcpProxy)) {
        let ((client, network), other) = (servers.proxied().await, servers.direct().await);
        let locks = Locks::new(client);
        use_all_connections(&locks).await;
        // Renewals may have a connection of their own, which stays open while a lock is held.
        let first = hold(&new_lock(&locks).with_renewal(RenewalPolicy::per_ttl(100))).await;
        let before = first.deadline();
        let is_renewed = async || first.deadline() > before + SECOND / 10;
        eventually_within(RECOVERY, "the lock is renewed", is_renewed).await;
        let trial = async {
            let held = HeldLocks::take(&locks.with_ttl(self.ttl), self.count, SECOND).await;
            // Its frequent renewals would find the fault for the other locks.
            let _ = first.release().await;
            network.each(fault);
            let result = held.hold_for(self.lasts).await;
            result.map_err(|losses| format!("with a ttl of {:?}, {losses}", self.ttl))
        };
        assert_in_time(&other, self.tolerated_stall, trial).await;
    }
}

/// A subscription to the wake-ups of a new key.
pub(super) struct Subscriber(Option<(LockKey, Box<dyn Wakeup>)>);

impl Subscriber {
    /// Does nothing, now and later, if the store has no wake-ups.
    pub(super) async fn new(client: &Client) -> Self {
        let Some(wakeups) = client.wakeups() else {
            return Self(None);
        };
        let (key, mut wakeup) = (new_key(), None);
        eventually_within(RECOVERY, "a subscription is confirmed", async || {
            wakeup = wakeups.subscribe(&key, None).await.ok();
            wakeup.is_some()
        })
        .await;
        Self(wakeup.map(|wakeup| (key, wakeup)))
    }

    /// Waits until the releases of `other` wake this subscriber. A client also wakes it when a
    /// connection ends, so only three wake-ups in a row count, each after a quiet time.
    pub(super) async fn hears(&mut self, other: &Client) {
        let Some((key, wakeup)) = &mut self.0 else {
            return;
        };
        let (lock, mut in_a_row) = (locks(other).lock(key.name()), 0);
        eventually_within(RECOVERY, "releases wake the subscriber", async || {
            if timeout(SECOND / 2, wakeup.notified()).await.is_ok() {
                return false;
            }
            let _ = hold(&lock).await.release().await;
            let is_woken = timeout(SECOND, wakeup.notified()).await.is_ok();
            in_a_row = if is_woken { in_a_row + 1 } else { 0 };
            in_a_row == 3
        })
        .await;
    }
}

/// A port of 127.0.0.1 that this process has bound, and at which no server responds.
pub(super) enum DeadPort {
    Refusing(TcpSocket),
    /// The system accepts its connections, and nothing reads them.
    Silent(TcpListener),
}

impl DeadPort {
    pub(super) fn refusing() -> Self {
        let socket = TcpSocket::new_v4().expect("a socket");
        let bound = socket.bind((Ipv4Addr::LOCALHOST, 0).into());
        bound.expect("a free port on 127.0.0.1");
        Self::Refusing(socket)
    }

    pub(super) fn silent() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        Self::Silent(listener.expect("a free port on 127.0.0.1"))
    }

    pub(super) fn address(&self) -> SocketAddr {
        let address = match self {
            Self::Refusing(socket) => socket.local_addr(),
            Self::Silent(listener) => listener.local_addr(),
        };
        address.expect("a bound socket")
    }
}
