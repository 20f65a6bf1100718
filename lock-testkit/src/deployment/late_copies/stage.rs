//! Two processes, one of which loses a request to the network.

use std::time::Duration;

use lock_core::backend::UNLIMITED;
use lock_core::{DistributedLock, LockBackend as _, LockError, LockGuard, Locks};
use tokio::time::{sleep, timeout};

use crate::cases::steps::{BOUND, SECOND, eventually_within, hold, loss_of, with_all};
use crate::cases::timeouts::time_out;
use crate::deployment::Servers;
use crate::deployment::servers::Network;
use crate::deployment::steps::*;
use crate::runner::erased::Client;
use crate::tcp_proxy::{Interception, LateCopy};

/// The label of our owners. All requests about our entries contain it.
pub(super) const LABEL: &str = "late-owner";

/// Our process behind a proxy, and another process that reaches the server directly.
pub(super) struct Stage {
    pub(super) our_client: Client,
    pub(super) their_client: Client,
    pub(super) ours: Locks,
    pub(super) theirs: Locks,
    pub(super) network: Network,
    /// How long our process sends nothing before the request that is kept.
    pub(super) idle: Duration,
}

/// Runs `scenario` over a connection that is in use, and over one that was idle. A client may
/// resend more requests after an idle time.
pub(super) async fn busy_and_idle(servers: &Servers, scenario: impl AsyncFn(&Stage)) {
    with_all([Duration::ZERO, IDLE], async |idle| {
        let stage = Box::pin(Stage::new(servers, idle)).await;
        Box::pin(scenario(&stage)).await;
    })
    .await;
}

/// Like [`busy_and_idle`], with new locks for each kind of attempt: one exclusive lock, several at
/// once, and a lock with several holders if the store has them.
pub(super) async fn each_kind_of_attempt(
    servers: &Servers,
    scenario: impl AsyncFn(&Stage, Vec<DistributedLock>),
) {
    let declared = servers.direct().await.capabilities();
    let mut kinds = vec![(1, 1), (8, 1)];
    kinds.extend(declared.shared.then_some((1, UNLIMITED)));
    kinds.extend(declared.counted.then_some((1, 3)));
    with_all(kinds, async |(count, holders)| {
        busy_and_idle(servers, async |stage| {
            let locks = (0..count).map(|_| new_lock(&stage.ours).permits(holders));
            scenario(stage, locks.collect()).await;
        })
        .await;
    })
    .await;
}

impl Stage {
    async fn new(servers: &Servers, idle: Duration) -> Self {
        let (our_client, network) = servers.proxied().await;
        let their_client = servers.direct().await;
        let [ours, theirs] = [&our_client, &their_client].map(locks);
        let ours = ours.with_op_timeout(2 * BOUND).with_label(LABEL);
        // The server learns scripts and statements, so that it can run a late copy.
        let guard = hold(&new_lock(&ours)).await;
        let _ = guard.extend(SECOND).await;
        let _ = guard.release().await;
        for _ in 0..2 {
            use_all_connections(&ours).await;
        }
        Self {
            our_client,
            their_client,
            ours,
            theirs: theirs.with_op_timeout(2 * BOUND),
            network,
            idle,
        }
    }

    /// Awaits `call` after the idle time. The proxy keeps its request that contains `needle`, and
    /// closes that connection for the client. Returns when the client gets responses again.
    pub(super) async fn cut_off<T>(
        &self,
        needle: &str,
        call: impl AsyncFnOnce() -> T,
    ) -> (LateCopy, T) {
        sleep(self.idle).await;
        let mut late = self.network.first().keep_next(needle);
        let answer = call().await;
        is_kept(&mut late).await;
        remaining(&self.our_client, &new_key()).await;
        (late, answer)
    }

    /// Tries all `locks` concurrently, and cuts off the attempt for the last one. A client that
    /// resends an attempt gets its guard.
    pub(super) async fn cut_off_attempts(
        &self,
        locks: &[DistributedLock],
    ) -> (LateCopy, Vec<LockGuard>) {
        let last = locks.last().expect("there is a lock").key();
        let attempts = async || with_all(locks, DistributedLock::try_acquire).await;
        let (late, answers) = self.cut_off(last.as_str(), attempts).await;
        for error in answers.iter().filter_map(|answer| answer.as_ref().err()) {
            let may_pass = !error.is_busy() && error.is_retryable();
            assert!(may_pass, "an attempt that was cut off fails with: {error}");
        }
        (late, answers.into_iter().flatten().collect())
    }

    /// Takes a new lock, and cuts off the request that releases it.
    ///
    /// A client may read before it writes, and a release that fails at its read was not applied.
    /// This then cuts off each later request in turn, with another lock, until it finds the write.
    pub(super) async fn cut_off_release(&self) -> (DistributedLock, LateCopy) {
        let mut lock = new_lock(&self.ours);
        let guard = hold(&lock).await;
        let release = async || guard.release().await;
        let (mut late, mut released) = self.cut_off(lock.key().as_str(), release).await;
        for skips in 1.. {
            let error = match released {
                Ok(_) | Err(LockError::Unknown { .. }) => break,
                Err(error) => error,
            };
            // The failed release is retried in the background, and the proxy must not count that.
            let is_free = async || remaining(&self.their_client, lock.key()).await.is_none();
            eventually_within(RECOVERY, "the release is retried", is_free).await;
            lock = new_lock(&self.ours);
            let guard = hold(&lock).await;
            late = (self.network.first()).intercept(b"", skips, Interception::Cut);
            released = guard.release().await;
            let is_cut_off = late.is_kept();
            assert!(is_cut_off, "the release was sent, but fails with: {error}");
            remaining(&self.our_client, &new_key()).await;
        }
        (lock, late)
    }

    /// Checks that `guard` has its entry for as long as it believes, and releases it.
    pub(super) async fn assert_holds(&self, guard: LockGuard) {
        assert_entry_outlives(&self.their_client, &guard).await;
        let other = self.theirs.lock(guard.key().name()).try_acquire().await;
        let is_busy = other.as_ref().is_err_and(LockError::is_busy);
        assert!(is_busy, "a held lock is not busy: {other:?}");
        let loss = loss_of(guard.release().await);
        assert_eq!(loss, None, "the holder has lost its entry");
    }
}

/// Waits until the proxy has the request.
pub(super) async fn is_kept(late: &mut LateCopy) {
    if timeout(RECOVERY, late.kept()).await.is_err() {
        time_out("no request goes to the first port, with its key and its owner in plain text");
    }
}
