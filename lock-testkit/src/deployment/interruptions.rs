//! One request of a call is delayed, or its reply is lost. The cases do that to each request of an
//! attempt, a renewal and a release in turn, so they need not know the store's protocol.

use std::pin::pin;

use lock_core::{
    AcquireRequest, Attempt, BackendError, LockBackend as _, LockKey, Owner, Ownership, Renew,
    RenewRequest,
};
use tokio::time::{sleep, timeout};

use super::Servers;
use super::steps::*;
use crate::cases::steps::{
    ANSWER, SECOND, attempt, eventually_within, owner, release, report_progress,
};
use crate::runner::erased::Client;
use crate::skip::not_applicable;
use crate::tcp_proxy::{Interception, LateCopy, TcpProxy};

/// Ends the search on a client that never stops sending, such as one with frequent pings.
const MAX_REQUESTS: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Call {
    /// The key was never used, so the store may have to create something.
    FirstAttempt,
    Attempt,
    Renewal,
    Release,
}

/// The server applies a request, and the connection closes before the reply. The call must not
/// report that it was not applied, that a free lock is busy, or that a held lock was lost.
pub async fn a_lost_reply_is_not_reported_as_not_applied(servers: Servers) {
    each_request(&servers, Interception::Stall, async |round, request| {
        let Round {
            other, key, call, ..
        } = round;
        let lose_reply = async |mut request: LateCopy| {
            // The server does not reply to a part of a request.
            let _ = timeout(SECOND, request.deliver()).await;
            if *call == Call::Release && remaining(other, key).await.is_none() {
                // A client that reads the record again must not find its own write there.
                for holder in [owner(), owner(), owner()] {
                    attempt(other, key, &holder, LASTING).await;
                    release(other, key, &holder).await;
                }
            }
        };
        let (result, ()) = request.during(round.send(*call), lose_reply).await?;
        let left = remaining(other, key).await;
        let is_applied = match call {
            Call::FirstAttempt | Call::Attempt => left.is_some(),
            Call::Renewal => left.is_some_and(|left| left > LASTING + ROUNDING),
            Call::Release => left.is_none(),
        };
        match result {
            Err(error) => assert!(
                error.may_have_been_applied() || !is_applied,
                "{round}: the store has applied the call, but the error says that it has not: \
                 {error:?}. After a write was sent, each failure must be `BackendError::unknown`"
            ),
            Ok(is_done) => assert!(
                is_done || *call == Call::Release && round.ours.capabilities().resends,
                "{round}: the call was valid, but reports a busy or lost lock. A lost reply must \
                 be `BackendError::unknown`, and never a rejection"
            ),
        }
        Some(())
    })
    .await;
}

/// The server applies an attempt, and the network fails before the reply, until the call has ended.
/// Another client releases the entry. It must not come back when the network works again, unless
/// the client declares [`Capabilities::resends`](field@lock_core::Capabilities::resends).
pub async fn a_failed_attempt_is_not_sent_again(servers: Servers) {
    let ((ours, network), other) = (servers.proxied().await, servers.direct().await);
    if ours.capabilities().resends {
        return not_applicable("the client declares `Capabilities::resends`");
    }
    let dead = DeadPort::refusing();
    for skipped in 0..MAX_REQUESTS {
        let round = Round::start(&ours, &other, Call::Attempt, skipped).await;
        let Round { key, me, .. } = &round;
        let cut_if_applied = async |mut request: LateCopy| {
            // The server does not reply to a part of a request.
            let _ = timeout(ANSWER, request.deliver()).await;
            let is_applied = remaining(&other, key).await.is_some();
            if is_applied {
                // After a cut alone, the call could reconnect and succeed.
                network.each(|proxy| proxy.redirect(dead.address()));
                network.each(TcpProxy::cut);
            }
            is_applied
        };
        let request = network.first().intercept(b"", skipped, Interception::Stall);
        let interrupted = request.during(round.send(Call::Attempt), cut_if_applied);
        let Some((result, is_applied)) = Box::pin(interrupted).await else {
            break;
        };
        release(&other, key, me).await;
        servers.reconnect(&network);
        if result.is_ok() || !is_applied {
            continue;
        }
        // Each of its connections may have kept the attempt.
        use_all_connections(&locks(&ours)).await;
        sleep(SECOND).await;
        assert!(
            remaining(&other, key).await.is_none(),
            "{round}: the attempt was sent again after it had failed, without \
             `Capabilities::resends`"
        );
        return;
    }
    not_applicable("no cut made an attempt fail that the store had applied");
}

/// While one request of a call is delayed, the caller's entry expires and another client takes the
/// lock. Neither the rest of the call nor the next renewal replaces that client's entry.
pub async fn a_delayed_request_leaves_the_next_holder_alone(servers: Servers) {
    each_request(&servers, Interception::Pause, async |round, request| {
        let Round { other, key, me, .. } = round;
        let rival = owner();
        let take_over = async |request: LateCopy| {
            let mut answer = pin!(async {
                release(other, key, me).await;
                attempt(other, key, &rival, LASTING).await
            });
            // A transaction of the delayed call may block the rival until that call continues.
            let early = timeout(ANSWER, &mut answer).await;
            drop(request);
            match early {
                Ok(answer) => answer,
                Err(_) => answer.await,
            }
        };
        let (_, answer) = request.during(round.send(round.call), take_over).await?;
        if matches!(answer, Attempt::Granted(_)) {
            let is_renewed = matches!(round.send(Call::Renewal).await, Ok(true));
            assert!(
                release(other, key, &rival).await == Ownership::Held && !is_renewed,
                "{round}: the caller has replaced the entry of a second holder. The store must \
                 compare and write in one step. A version must come with its text or with the \
                 reply to its write, and never from a separate read"
            );
        }
        Some(())
    })
    .await;
}

/// Runs `scenario` for the first request of each call, then for the second one, and so on. It
/// returns `None` if the call has no such request.
async fn each_request(
    servers: &Servers,
    interception: Interception,
    scenario: impl AsyncFn(&Round, LateCopy) -> Option<()>,
) {
    let ((ours, network), other) = (servers.proxied().await, servers.direct().await);
    for call in [
        Call::FirstAttempt,
        Call::Attempt,
        Call::Renewal,
        Call::Release,
    ] {
        for skipped in 0..MAX_REQUESTS {
            let round = Round::start(&ours, &other, call, skipped).await;
            let request = network.first().intercept(b"", skipped, interception);
            if Box::pin(scenario(&round, request)).await.is_none() {
                assert!(skipped > 0, "{round} does not go to the first port");
                break;
            }
        }
    }
}

/// One call for a new lock, and the request of it that is intercepted.
struct Round {
    ours: Client,
    other: Client,
    key: LockKey,
    me: Owner,
    call: Call,
    skipped: usize,
}

impl Round {
    async fn start(ours: &Client, other: &Client, call: Call, skipped: usize) -> Self {
        report_progress();
        let round = Self {
            ours: ours.clone(),
            other: other.clone(),
            key: new_key(),
            me: owner(),
            call,
            skipped,
        };
        Box::pin(round.prepare()).await;
        round
    }

    /// Opens our connections, so that no login shifts the requests, and brings the lock into the
    /// state that the call needs.
    async fn prepare(&self) {
        let Self { ours, key, me, .. } = self;
        eventually_within(RECOVERY, "the client is connected again", async || {
            let (key, mut results) = (new_key(), Vec::new());
            for call in [Call::Attempt, Call::Renewal, Call::Release] {
                results.push(send(ours, &key, me, call).await);
            }
            results.iter().all(Result::is_ok)
        })
        .await;
        match self.call {
            Call::FirstAttempt => {}
            Call::Attempt => {
                let earlier = owner();
                attempt(&self.other, key, &earlier, LASTING).await;
                release(&self.other, key, &earlier).await;
            }
            Call::Renewal | Call::Release => drop(attempt(ours, key, me, LASTING).await),
        }
    }

    async fn send(&self, call: Call) -> Result<bool, BackendError> {
        Box::pin(send(&self.ours, &self.key, &self.me, call)).await
    }
}

impl std::fmt::Display for Round {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let call = match self.call {
            Call::FirstAttempt => "the first attempt for a key",
            Call::Attempt => "an attempt",
            Call::Renewal => "a renewal",
            Call::Release => "a release",
        };
        write!(f, "request {} of {call}", self.skipped + 1)
    }
}

/// Returns whether the lock was granted, renewed or released. A renewal doubles the ttl if the
/// store allows that, so that others can see it.
async fn send(
    client: &Client,
    key: &LockKey,
    me: &Owner,
    call: Call,
) -> Result<bool, BackendError> {
    Ok(match call {
        Call::FirstAttempt | Call::Attempt => {
            let answer = client.try_acquire(AcquireRequest::new(key, me, LASTING));
            matches!(answer.await?, Attempt::Granted(_))
        }
        Call::Renewal => {
            let ttl = LASTING * if client.capabilities().any_ttl { 2 } else { 1 };
            let renewals = [RenewRequest::new(key, me, ttl, Renew::AtLeast)];
            client.renew(&renewals).await.remove(0)? == Ownership::Held
        }
        Call::Release => client.release(key, me).await? == Ownership::Held,
    })
}
