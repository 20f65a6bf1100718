//! Every command with every fault: the outcome that the caller gets is true, at most one client
//! holds the lock, and no entry outlives its ttl.

use std::assert_matches;
use std::sync::Arc;

use futures_util::future::join_all;
use lock_testkit::proxy::Matched;

use super::*;

/// What happens to one request.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    /// Applied; the connection ends instead of the reply.
    LostReply,
    /// Never sent; the connection ends.
    LostRequest,
    /// Applied; the connection delivers no more replies.
    Stalled,
    /// Not applied; the connection delivers nothing any more.
    Swallowed,
    /// The connection ends, and the request arrives when the next client holds the lock.
    Zombie,
    /// Applied; the reply comes late, but in time.
    Slow,
    /// Applied; the reply comes after the timeout.
    TooLate,
    /// Not applied: the server says this instead.
    Refused(&'static str, Outcome),
    /// Applied, and the server says this.
    Garbled(&'static str),
}

/// The outcome that the caller gets.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    Done,
    Unknown,
    Transient,
    Permanent,
}

const FAULTS: [Fault; 12] = [
    Fault::LostReply,
    Fault::LostRequest,
    Fault::Stalled,
    Fault::Swallowed,
    Fault::Zombie,
    Fault::Slow,
    Fault::TooLate,
    Fault::Refused("-BUSY Redis is busy running a script.", Outcome::Transient),
    Fault::Refused("-NOPERM this user has no permissions", Outcome::Permanent),
    Fault::Refused("-ERR of next year", Outcome::Unknown),
    Fault::Garbled("_"),
    Fault::Garbled("*1\r\n$4\r\nwhat"),
];

impl Fault {
    fn action(self, gate: &Gate) -> Action {
        match self {
            Self::LostReply => Action::cut_after_forwarding(),
            Self::LostRequest => Action::cut_before_forwarding(),
            Self::Stalled => Action::stall_replies(),
            Self::Swallowed => Action::blackhole(),
            Self::Zombie => Action::hold_request_and_cut(gate),
            Self::Slow | Self::TooLate => Action::hold_replies(gate),
            Self::Refused(text, _) => Action::inject(format!("{text}\r\n")),
            Self::Garbled(text) => Action::replace_reply(format!("{text}\r\n")),
        }
    }

    /// The outcome of the one request, if it is not tried again.
    fn outcome(self) -> Outcome {
        match self {
            Self::Slow => Outcome::Done,
            Self::Refused(_, outcome) => outcome,
            _ => Outcome::Unknown,
        }
    }

    /// With a short timeout where no response comes.
    fn options(self) -> LockOptions {
        match self {
            Self::Stalled | Self::Swallowed | Self::TooLate => unanswered(),
            _ => lasting(),
        }
    }
}

fn outcome<T>(result: &Result<T, LockError>) -> Outcome {
    match result {
        Ok(_) => Outcome::Done,
        Err(LockError::Unknown { .. }) => Outcome::Unknown,
        Err(LockError::Backend { transient, .. }) if *transient => Outcome::Transient,
        Err(LockError::Backend { .. }) => Outcome::Permanent,
        Err(error) => panic!("{error}"),
    }
}

/// One field of the matrix: a lock with two clients, of which one goes through a proxy.
struct Field {
    server: Arc<RedisServer>,
    proxy: Proxy,
    fault: Fault,
    gate: Gate,
    key: String,
    locks: Locks,
    here: DistributedLock,
    there: DistributedLock,
}

impl Field {
    /// The fault happens to the first request that matches.
    fn strike(&self, requests: Match) -> Matched {
        let action = self.fault.action(&self.gate);
        let met = self.proxy.on(requests).action(action);
        if self.fault == Fault::Slow {
            let (met, gate) = (met.clone(), self.gate.clone());
            Handle::current().spawn(async move {
                met.reach(1).await;
                sleep(200 * MS).await;
                gate.open();
            });
        }
        met
    }

    /// The lock, taken through the proxy.
    async fn taken(&self) -> LockGuard {
        soon(&self.key, self.here.acquire()).await.unwrap()
    }

    fn kind(&self, kind: Match) -> Match {
        kind.key(&self.key)
    }

    fn check<T>(&self, result: &Result<T, LockError>, expected: &[Outcome]) {
        let outcome = outcome(result);
        assert!(expected.contains(&outcome), "{}: {outcome:?}", self.key);
        if self.fault == Fault::TooLate {
            self.gate.open();
        }
    }

    /// No other client gets the lock while the guard is held, and the entry expires.
    async fn has_the_lock_alone(&self, guard: &LockGuard) {
        let other = self.there.try_acquire().await;
        if guard.is_held() {
            let error = other.map(drop).unwrap_err();
            assert!(error.is_busy(), "{}: {error}", self.key);
        }
        assert_deadline_is_before_expiry(&self.server, guard);
        let left = pttl(&self.server, &self.key);
        let longest = i64::try_from((LASTING + 2 * SECOND).as_millis()).unwrap();
        assert!(left <= longest && left != -1, "{}: PTTL {left}", self.key);
    }

    /// Afterwards the lock can be acquired long before a forgotten entry would expire, a request
    /// that arrives late does not harm the new holder, and nothing is left.
    async fn goes_on(&self) {
        let next = soon(&self.key, self.there.acquire()).await.unwrap();
        let value = self.server.cli(&["GET", &self.key]);
        self.gate.open();
        sleep(200 * MS).await;
        assert_eq!(self.server.cli(&["GET", &self.key]), value, "{}", self.key);
        assert!(next.is_held(), "{}", self.key);
        assert_deadline_is_before_expiry(&self.server, &next);
        next.release().await.unwrap();
        // The client that had the fault works as before.
        release_and_wait(&self.server, self.taken().await).await;
    }

    async fn acquire(&self) -> Matched {
        let met = self.strike(self.kind(Match::acquire()));
        let result = self.here.try_acquire().await;
        if let Ok(guard) = &result {
            self.has_the_lock_alone(guard).await;
        }
        let result = match result {
            Ok(guard) => guard.release().await.map(drop),
            Err(error) => Err(error),
        };
        self.check(&result, &[self.fault.outcome()]);
        met
    }

    async fn resume(&self) -> Matched {
        let lock = self.here.clone().with_options(lasting());
        let guard = soon(&self.key, lock.acquire()).await.unwrap();
        let before = token(&guard);
        let ticket = guard.into_ticket().await.unwrap();
        let met = self.strike(self.kind(Match::acquire()));
        let mut result = self.locks.resume(&ticket).await;
        self.check(&result, &[self.fault.outcome()]);
        // Either the ticket is still valid, or it was used and the lock was released.
        let retries = async {
            while result.as_ref().is_err_and(LockError::is_retryable) {
                sleep(20 * MS).await;
                result = self.locks.resume(&ticket).await;
            }
        };
        soon(&self.key, retries).await;
        if self.fault.outcome() == Outcome::Permanent {
            result = self.locks.resume(&ticket).await;
        }
        match result {
            Ok(guard) => {
                assert!(token(&guard) > before, "{}", self.key);
                self.has_the_lock_alone(&guard).await;
                let released = guard.release().await.map(drop);
                self.check(&released, &[Outcome::Done, Outcome::Unknown]);
            }
            Err(error) => assert_matches!(error, LockError::Lost { .. }),
        }
        met
    }

    async fn renew(&self) -> Matched {
        let guard = self.taken().await;
        // Renewals have a connection of their own, which must be open before.
        let connected = async { while guard.extend(SECOND).await.is_err() {} };
        soon(&self.key, connected).await;
        let met = self.strike(self.kind(Match::renew()));
        let result = guard.extend(SECOND).await;
        self.has_the_lock_alone(&guard).await;
        // The renewal may have been tried again.
        self.check(&result, &[Outcome::Done, self.fault.outcome()]);
        assert!(guard.is_held(), "{}: {:?}", self.key, guard.check());
        let result = guard.release().await.map(drop);
        self.check(&result, &[Outcome::Done, Outcome::Unknown]);
        met
    }

    async fn release(&self) -> Matched {
        let guard = self.taken().await;
        let met = self.strike(self.kind(Match::release()));
        let result = guard.release().await.map(drop);
        if matches!(self.fault, Fault::LostRequest | Fault::Zombie) {
            // It is sent again, because the connection has ended.
            self.check(&result, &[Outcome::Done]);
        } else {
            self.check(&result, &[self.fault.outcome()]);
        }
        met
    }

    async fn inspect(&self) -> Matched {
        let guard = self.there.try_acquire().await.unwrap();
        let met = self.strike(self.kind(Match::inspect()));
        let result = self.here.status().await;
        if let Ok(holder) = &result {
            assert!(holder.is_some(), "{}", self.key);
        }
        self.check(&result.map(drop), &[self.fault.outcome()]);
        self.has_the_lock_alone(&guard).await;
        guard.release().await.unwrap();
        met
    }

    async fn subscribe(&self) -> Matched {
        let guard = self.there.try_acquire().await.unwrap();
        let met = self.strike(Match::command(["SUBSCRIBE"]));
        let waiting = start_waiter(self.here.clone());
        met.reach(1).await;
        self.has_the_lock_alone(&guard).await;
        assert!(!waiting.is_finished(), "{}", self.key);
        guard.release().await.unwrap();
        let next = soon(&self.key, waiting).await.unwrap().unwrap();
        self.has_the_lock_alone(&next).await;
        release_and_wait(&self.server, next).await;
        met
    }
}

/// Runs all faults for one command, over both protocols.
async fn row(command: &str, act: impl AsyncFn(&Field) -> Matched) {
    let server = Arc::new(RedisServer::start());
    teach(&server).await;
    let there = locks(&server).await;
    let field = async |protocol: &str, fault: Fault| {
        let proxy = Proxy::start(server.port()).await;
        let url = format!("{}?protocol={protocol}", proxy.url());
        let locks = Locks::new(backend(&url).await).with_options(fault.options());
        let key = format!("{command} {protocol} {fault:?}");
        let field = Field {
            here: locks.lock(&key),
            locks,
            there: there.lock(&key),
            gate: Gate::new(),
            server: Arc::clone(&server),
            proxy,
            fault,
            key,
        };
        let met = act(&field).await;
        // The fault has happened.
        met.reach(1).await;
        field.goes_on().await;
    };
    tokio::join!(
        join_all(FAULTS.map(|fault| field("resp2", fault))),
        join_all(FAULTS.map(|fault| field("resp3", fault)))
    );
    eventually("nothing is left", async || entries(&server).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_fault_during_an_acquire_is_reported_correctly() {
    row("acquire", Field::acquire).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_fault_during_a_resume_is_reported_correctly() {
    row("resume", Field::resume).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_fault_during_a_renewal_is_reported_correctly() {
    row("renew", Field::renew).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_fault_during_a_release_is_reported_correctly() {
    row("release", Field::release).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_fault_during_a_status_is_reported_correctly() {
    row("inspect", Field::inspect).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_are_served_after_every_fault_of_a_subscription() {
    row("subscribe", Field::subscribe).await;
}
