//! Each request with its rule for resending, as a server sees it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::force::{ForceCondition, ForceRelease as _};
use lock_core::backend::{
    AcquireRequest, LockBackend as _, LockKey, Owner, Place, Renew, RenewRequest,
};

use crate::builder::{Builder, Servers};
use crate::errors::failure::FailureKind;
use crate::fake_server::FakeServer;
use crate::locks::backend::Backend;
use crate::scripts;

const TTL: Duration = Duration::from_secs(30);

/// When a request is sent again, after its connection broke while it waited for the reply. Each
/// request is sent again if it never left the client.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Rule {
    Never,
    AfterIdle,
    Always,
}

#[derive(Debug, Clone, Copy)]
enum Call {
    Attempt,
    AttemptUnderNewPrefix,
    AttemptWithoutToken,
    Attempts,
    HandOver,
    Renew(&'static [Renew]),
    Release,
    Releases,
    LeaveQueue,
    Force,
    ForceIf,
    Inspect,
    Inspections,
    Details,
    Role,
    MayEvict,
    List,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Mode {
    Scripts,
    Native,
    Replicas,
}

/// A call, the script or command that it sends, and the rule for that.
const RULES: &[(Mode, Call, &str, Rule)] = {
    use {Mode::*, Renew::*, Rule::*};
    &[
        (Scripts, Call::Attempt, "ACQUIRE", AfterIdle),
        (Scripts, Call::AttemptWithoutToken, "SET", AfterIdle),
        (Scripts, Call::Attempts, "ACQUIRE_MANY", AfterIdle),
        (Scripts, Call::HandOver, "ACQUIRE", AfterIdle),
        // The inspection precedes the attempt, which was therefore not sent.
        (Scripts, Call::AttemptUnderNewPrefix, "MARKER", Always),
        (Scripts, Call::Renew(&[AtLeast]), "RENEW", AfterIdle),
        (Scripts, Call::Renew(&[Exactly]), "RENEW", Never),
        (Scripts, Call::Renew(&[AtLeast, Exactly]), "RENEW", Never),
        (Scripts, Call::Release, "RELEASE", Always),
        (Scripts, Call::Releases, "RELEASE", Always),
        (Scripts, Call::LeaveQueue, "RELEASE", Always),
        (Scripts, Call::Force, "FORCE", Never),
        (Scripts, Call::ForceIf, "FORCE_IF", Never),
        (Scripts, Call::Inspect, "INSPECT", AfterIdle),
        (Scripts, Call::Inspections, "INSPECT", AfterIdle),
        (Scripts, Call::Details, "DETAILS", AfterIdle),
        (Scripts, Call::Role, "ROLE", AfterIdle),
        (Scripts, Call::MayEvict, "FACTS", AfterIdle),
        (Scripts, Call::List, "SCAN", AfterIdle),
        // The wait for replicas starts over once, on a new connection.
        (Replicas, Call::Attempt, "SETTLE", Always),
        (Native, Call::Attempt, "SET", AfterIdle),
        (Native, Call::HandOver, "SET", AfterIdle),
        (Native, Call::Renew(&[AtLeast]), "SET", AfterIdle),
        (Native, Call::Release, "DELIFEQ", Always),
        (Native, Call::Inspect, "TYPE", AfterIdle),
    ]
};

impl Call {
    /// Ignores the result, because the fake server does not know each reply.
    async fn make(self, backend: &Backend) {
        let keys = ["a", "b", "c"].map(|name| LockKey::with_prefix("lock:", name).unwrap());
        let key = &keys[0];
        let [owner, predecessor] = &[(); 2].map(|()| Owner::fresh(None).unwrap());
        let attempt = |key| AcquireRequest::new(key, owner, TTL);
        match self {
            Self::Attempt => drop(backend.try_acquire(attempt(key)).await),
            Self::AttemptUnderNewPrefix => {
                let key = LockKey::with_prefix("new:", "a").unwrap();
                let attempt = AcquireRequest::new(&key, owner, TTL);
                drop(backend.try_acquire(attempt).await);
            }
            Self::AttemptWithoutToken => {
                let attempt = attempt(key).without_tokens().without_waiting();
                drop(backend.try_acquire(attempt).await);
            }
            Self::Attempts => {
                join_all(keys.iter().map(|key| backend.try_acquire(attempt(key)))).await;
            }
            Self::HandOver => {
                let hand_over = attempt(key).with_from(Some(predecessor));
                drop(backend.try_acquire(hand_over).await);
            }
            Self::Renew(modes) => {
                let renewal = |(key, how): (_, &Renew)| RenewRequest::new(key, owner, TTL, *how);
                let renewals = Vec::from_iter(keys.iter().zip(modes).map(renewal));
                backend.renew(&renewals).await;
            }
            Self::Release => drop(backend.release(key, owner).await),
            Self::Releases => {
                join_all(keys.iter().map(|key| backend.release(key, owner))).await;
            }
            Self::LeaveQueue => {
                let wakeups = backend.wakeups().unwrap();
                drop(wakeups.leave(key, &Place::new("1:client.0 5")).await);
            }
            Self::Force => drop(backend.force_release(key).await),
            Self::ForceIf => {
                let condition = ForceCondition::default();
                drop(backend.force_release_if(key, &condition).await);
            }
            Self::Inspect => drop(backend.inspect(key).await),
            Self::Inspections => drop(join_all(keys.iter().map(|key| backend.inspect(key))).await),
            Self::Details => drop(backend.details(key).await),
            Self::Role => drop(backend.role(key).await),
            Self::MayEvict => drop(backend.may_evict().await),
            Self::List => drop(backend.list("lock:", 1).await),
        }
    }
}

/// Whether `command` is sent once more if it fails with `fault` after the connection was `idle`.
async fn is_resent(
    mode: Mode,
    call: Call,
    command: &str,
    fault: FailureKind,
    idle: Duration,
) -> bool {
    let mut counts = Vec::new();
    for has_fault in [false, true] {
        let server = FakeServer::default();
        let servers = Servers::Server("redis://127.0.0.1".to_owned());
        let mut builder = Builder::new(servers, Arc::new(server.clone()));
        builder.settings.is_native = mode == Mode::Native;
        builder.min_replicas = (mode == Mode::Replicas).into();
        builder.recovery_pause = Some(TTL);
        let mut backend = builder.connect_lazy().unwrap();
        if mode == Mode::Native {
            // Each attempt would first test a subscription, which the fake server never confirms.
            backend = backend.without_wakeups();
        }
        // The first calls check the permissions, and whether requests can share a batch.
        for call in [Call::Attempt, Call::Attempts, Call::Attempts] {
            call.make(&backend).await;
        }
        tokio::time::sleep(idle).await;
        server.fail_next(if has_fault { command } else { "" }, fault);
        call.make(&backend).await;
        counts.push(server.count(command));
    }
    assert!(counts[0] > 0, "{call:?} sends no {command}");
    counts[1] > counts[0]
}

#[tokio::test(start_paused = true)]
async fn each_request_is_resent_by_its_rule() {
    use FailureKind::{Disconnected, NotSent, Protocol};
    let [busy, idle] = [0, 6].map(Duration::from_secs);
    for &(mode, call, command, rule) in RULES {
        let resent = |fault, idle| is_resent(mode, call, command, fault, idle);
        let seen = match (
            resent(Disconnected, busy).await,
            resent(Disconnected, idle).await,
        ) {
            (false, false) => Some(Rule::Never),
            (false, true) => Some(Rule::AfterIdle),
            (true, true) => Some(Rule::Always),
            (true, false) => None,
        };
        assert_eq!(seen, Some(rule), "{mode:?} {call:?}");
        assert!(resent(NotSent, busy).await, "{mode:?} {call:?}");
        // The connection may still work, and deliver the first copy later.
        let is_retried = resent(Protocol, idle).await;
        assert_eq!(is_retried, mode == Mode::Replicas, "{mode:?} {call:?}");
    }
}

#[test]
fn each_script_has_a_rule() {
    // A reclaim stays on the connection of its inspection, so not even `Never` applies to it.
    for (name, ..) in scripts::ALL.iter().filter(|(name, ..)| *name != "RECLAIM") {
        assert!(RULES.iter().any(|rule| rule.2 == *name), "{name}");
    }
}
