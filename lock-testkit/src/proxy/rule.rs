//! Which requests a rule selects, and what happens to them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::Proxy;

/// How long [`Matched::reach`] waits.
const PATIENCE: Duration = Duration::from_secs(10);

type Test = Arc<dyn Fn(&[Vec<u8>]) -> bool + Send + Sync>;

/// Selects requests. All its conditions must be true.
#[derive(Clone, Default)]
pub struct Match {
    tests: Vec<Test>,
}

impl Match {
    /// Every request.
    #[must_use]
    pub fn any() -> Self {
        Self::default()
    }

    /// Requests with one of these commands, in upper or lower case.
    #[must_use]
    pub fn command<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let names: Vec<String> = names.into_iter().map(str::to_ascii_uppercase).collect();
        Self::request(move |arguments| {
            let name = arguments.first().map(|name| name.to_ascii_uppercase());
            name.is_some_and(|name| names.iter().any(|known| known.as_bytes() == name))
        })
    }

    /// Requests for which `test` returns true. It gets the arguments, including the name of the
    /// command.
    #[must_use]
    pub fn request(test: impl Fn(&[Vec<u8>]) -> bool + Send + Sync + 'static) -> Self {
        Self::any().and(test)
    }

    /// The scripts with which fencelock's Redis backends acquire one lock or several. Their keys
    /// are the locks, the fencing counters, and perhaps the wait queues. The first two arguments
    /// are the owner and the ttl, or two times for several locks. This also matches `SET` with
    /// `NX`, which is enough without a fencing token.
    #[must_use]
    pub fn acquire() -> Self {
        Self::request(|request| match request {
            [name, _, _, condition, ..] if name == b"SET" => condition == b"NX",
            _ => script(request).is_some_and(|[keys, arguments]| takes_locks(keys, arguments)),
        })
    }

    /// The script with which the Redis backends renew locks. Its keys are the locks, and then
    /// perhaps their fencing counters. The last two arguments are a ttl, and `1` or nothing.
    #[must_use]
    pub fn renew() -> Self {
        Self::script(|keys, arguments| {
            let [.., ttl, shortens] = arguments else {
                return false;
            };
            !takes_locks(keys, arguments) && is_number(ttl) && matches!(&shortens[..], b"" | b"1")
        })
    }

    /// The script with which the Redis backends release locks. Its keys are the locks and perhaps
    /// their wait queues, and the last argument is the command that wakes waiters.
    #[must_use]
    pub fn release() -> Self {
        Self::script(|keys, arguments| {
            !has_counter(keys)
                && arguments
                    .last()
                    .is_some_and(|last| last.ends_with(b"PUBLISH"))
        })
    }

    /// The script with which the Redis backends inspect a lock. Its keys are the lock and its
    /// fencing counter, and it has no arguments.
    #[must_use]
    pub fn inspect() -> Self {
        Self::script(|keys, arguments| has_counter(keys) && arguments.is_empty())
    }

    /// Scripts for which `test` returns true. It gets the keys and the arguments. The script may be
    /// sent in full or by its digest.
    #[must_use]
    pub fn script(test: impl Fn(&[Vec<u8>], &[Vec<u8>]) -> bool + Send + Sync + 'static) -> Self {
        Self::request(move |request| {
            script(request).is_some_and(|[keys, arguments]| test(keys, arguments))
        })
    }

    /// Selects only requests with this key: as the first argument, or among the keys that a script
    /// declares.
    #[must_use]
    pub fn key(self, key: impl AsRef<[u8]>) -> Self {
        let key = key.as_ref().to_vec();
        self.and(move |request| match script(request) {
            Some([keys, _]) => keys.contains(&key),
            None => request.get(1) == Some(&key),
        })
    }

    /// Adds a condition. `test` gets the arguments, including the name of the command.
    #[must_use]
    pub fn and(mut self, test: impl Fn(&[Vec<u8>]) -> bool + Send + Sync + 'static) -> Self {
        self.tests.push(Arc::new(test));
        self
    }

    fn fits(&self, request: &[Vec<u8>]) -> bool {
        self.tests.iter().all(|test| test(request))
    }
}

impl fmt::Debug for Match {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Match({} tests)", self.tests.len())
    }
}

/// The keys and the other arguments of a request that runs a script.
fn script(request: &[Vec<u8>]) -> Option<[&[Vec<u8>]; 2]> {
    let [name, _, count, rest @ ..] = request else {
        return None;
    };
    let name = name.to_ascii_uppercase();
    let count = std::str::from_utf8(count).ok()?.parse().ok()?;
    [
        &b"EVAL"[..],
        b"EVALSHA",
        b"EVAL_RO",
        b"EVALSHA_RO",
        b"FCALL",
        b"FCALL_RO",
    ]
    .contains(&&*name)
    .then(|| rest.split_at_checked(count))?
    .map(|(keys, arguments)| [keys, arguments])
}

/// Whether a script with these keys and arguments is one of those for [`Match::acquire`].
fn takes_locks(keys: &[Vec<u8>], arguments: &[Vec<u8>]) -> bool {
    has_counter(keys) && arguments.get(1).is_some_and(|ttl| is_number(ttl))
}

fn is_number(argument: &[u8]) -> bool {
    !argument.is_empty() && argument.iter().all(u8::is_ascii_digit)
}

/// Whether a fencing counter is among these keys. The key of a lock never ends like that of a
/// counter.
fn has_counter(keys: &[Vec<u8>]) -> bool {
    // A release that can grant a parked attempt has the counter last.
    !matches!(keys, [_, queue, _] if queue.ends_with(b":queue"))
        && keys
            .iter()
            .any(|key| key.ends_with(b":fencelock:fence") || key.ends_with(b":fencelock:tag:fence"))
}

/// A rule under construction. It says which of the matching requests the rule applies to. Created
/// by [`Proxy::on`].
#[derive(Debug)]
#[must_use = "finish the rule with `action` or `count`"]
pub struct On<'a> {
    pub(super) proxy: &'a Proxy,
    pub(super) requests: Match,
    pub(super) first: u64,
    pub(super) last: u64,
}

impl On<'_> {
    /// Applies the rule to the `n`-th matching request from now on. It counts from 1, across all
    /// connections. The default is the first.
    pub const fn nth(mut self, n: u64) -> Self {
        (self.first, self.last) = (n, n);
        self
    }

    /// Applies the rule to the `n`-th matching request and all later ones.
    pub const fn from(mut self, n: u64) -> Self {
        (self.first, self.last) = (n, u64::MAX);
        self
    }

    /// Applies the rule to every matching request.
    pub const fn always(self) -> Self {
        self.from(1)
    }

    /// Finishes the rule with this action. If several rules apply to a request, the oldest one
    /// decides.
    pub fn action(self, action: Action) -> Matched {
        let seen = watch::Sender::new(0);
        let matched = Matched(seen.subscribe());
        let rule = Rule {
            requests: self.requests,
            turns: (self.first, self.last),
            action: Some(action),
            seen,
        };
        self.proxy.shared.rules().push(rule);
        matched
    }

    /// Finishes the rule without an action. It only counts the matching requests.
    #[must_use]
    pub fn count(self) -> Matched {
        self.from(u64::MAX).action(Action::pass())
    }
}

/// Counts the requests that have matched a rule.
#[derive(Debug, Clone)]
pub struct Matched(watch::Receiver<u64>);

impl Matched {
    /// The number of requests that have matched so far, including those without an action.
    #[must_use]
    pub fn count(&self) -> u64 {
        *self.0.borrow()
    }

    /// Waits until `n` requests have matched.
    ///
    /// # Panics
    ///
    /// If there are fewer within ten seconds, or if the rules are [cleared](Proxy::clear) first.
    pub async fn reach(&self, n: u64) {
        let mut counter = self.0.clone();
        let reached = timeout(PATIENCE, counter.wait_for(|seen| *seen >= n)).await;
        let reached = matches!(reached, Ok(Ok(_)));
        assert!(reached, "{} requests have matched, not {n}", self.count());
    }
}

pub(super) struct Rule {
    requests: Match,
    turns: (u64, u64),
    action: Option<Action>,
    seen: watch::Sender<u64>,
}

impl Rule {
    /// Counts `request` if it matches. Returns the action if the rule applies to it.
    pub(super) fn apply(&self, request: &[Vec<u8>]) -> Option<Action> {
        if !self.requests.fits(request) {
            return None;
        }
        let mut turn = 0;
        self.seen.send_modify(|seen| {
            *seen += 1;
            turn = *seen;
        });
        let (first, last) = self.turns;
        (first <= turn && turn <= last)
            .then(|| self.action.clone())
            .flatten()
    }
}

/// What happens to a request and its reply.
///
/// Except for [`inject`](Self::inject) and [`replace_reply`](Self::replace_reply), an action does
/// only what a network can do. If something is lost, everything after it in that direction of the
/// connection is lost or late too.
#[derive(Debug, Clone)]
pub struct Action {
    pub(super) request: RequestAction,
    pub(super) reply: ReplyAction,
    /// Whether `reply` applies without waiting for the server's reply.
    pub(super) at_once: bool,
}

/// What happens to a request.
#[derive(Debug, Clone)]
pub(super) enum RequestAction {
    Forward,
    Hold(Gate),
    /// Only this request is lost.
    Skip,
    /// This request and all later ones are lost, and the server sees the connection close.
    Cut,
    /// This request and all later ones are lost, and neither side notices.
    Freeze,
}

/// What happens to a reply. It applies after all earlier replies have been delivered.
#[derive(Debug, Clone)]
pub(super) enum ReplyAction {
    Pass,
    Hold(Gate),
    Stall,
    Cut,
    Replace(Vec<u8>, Box<ReplyAction>),
}

impl Action {
    const fn new(request: RequestAction, reply: ReplyAction, at_once: bool) -> Self {
        Self {
            request,
            reply,
            at_once,
        }
    }

    /// Forwards the request and its reply.
    #[must_use]
    pub const fn pass() -> Self {
        Self::new(RequestAction::Forward, ReplyAction::Pass, false)
    }

    /// Forwards the request and all later ones. The client gets no more replies on this connection.
    #[must_use]
    pub const fn stall_replies() -> Self {
        Self::new(RequestAction::Forward, ReplyAction::Stall, false)
    }

    /// Forwards the request, and closes the client's connection instead of delivering the server's
    /// reply.
    #[must_use]
    pub const fn cut_after_forwarding() -> Self {
        Self::new(RequestAction::Forward, ReplyAction::Cut, false)
    }

    /// Closes the client's connection. The server never gets the request.
    #[must_use]
    pub const fn cut_before_forwarding() -> Self {
        Self::new(RequestAction::Cut, ReplyAction::Cut, true)
    }

    /// Holds the request and all later ones on this connection until `gate` opens. They then reach
    /// the server even if the client has closed the connection.
    #[must_use]
    pub fn hold_request(gate: &Gate) -> Self {
        Self::new(RequestAction::Hold(gate.clone()), ReplyAction::Pass, false)
    }

    /// Like [`hold_request`](Self::hold_request), and closes the client's connection immediately.
    /// The server gets the request after the client has given up on it.
    #[must_use]
    pub fn hold_request_and_cut(gate: &Gate) -> Self {
        Self::new(RequestAction::Hold(gate.clone()), ReplyAction::Cut, true)
    }

    /// Forwards the request and all later ones, and holds their replies until `gate` opens.
    #[must_use]
    pub fn hold_replies(gate: &Gate) -> Self {
        Self::new(
            RequestAction::Forward,
            ReplyAction::Hold(gate.clone()),
            false,
        )
    }

    /// Makes the connection silent in both directions from this request on. It stays open.
    #[must_use]
    pub const fn blackhole() -> Self {
        Self::new(RequestAction::Freeze, ReplyAction::Stall, true)
    }

    /// Responds with `reply`, and does not forward the request. A network does not do this, but a
    /// faulty server may.
    #[must_use]
    pub fn inject(reply: impl Into<Vec<u8>>) -> Self {
        let reply = ReplyAction::Replace(reply.into(), Box::new(ReplyAction::Pass));
        Self::new(RequestAction::Skip, reply, true)
    }

    /// Forwards the request, and replaces the server's reply with `reply`. Like
    /// [`inject`](Self::inject), this simulates a faulty server.
    #[must_use]
    pub fn replace_reply(reply: impl Into<Vec<u8>>) -> Self {
        let reply = ReplyAction::Replace(reply.into(), Box::new(ReplyAction::Pass));
        Self::new(RequestAction::Forward, reply, false)
    }

    /// After an injected or replaced reply, the client gets no more replies on this connection.
    #[must_use]
    pub fn and_stall(self) -> Self {
        self.and(ReplyAction::Stall)
    }

    /// After an injected or replaced reply, the client's connection closes.
    #[must_use]
    pub fn and_cut(self) -> Self {
        self.and(ReplyAction::Cut)
    }

    fn and(mut self, then: ReplyAction) -> Self {
        if let ReplyAction::Replace(_, next) = &mut self.reply {
            **next = then;
        } else {
            self.reply = then;
        }
        self
    }
}

/// Holds requests or replies until the test opens it. Clones are the same gate. An open gate stays
/// open.
#[derive(Debug, Clone, Default)]
pub struct Gate(Arc<watch::Sender<bool>>);

impl Gate {
    /// Creates a closed gate.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Lets everything pass, now and from now on.
    pub fn open(&self) {
        self.0.send_replace(true);
    }

    pub(super) async fn opened(&self) {
        // The sender lives as long as `self`, so this cannot fail.
        let _ = self.0.subscribe().wait_for(|open| *open).await;
    }
}
