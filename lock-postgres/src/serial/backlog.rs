//! Joins the calls that wait for a connection into one request, and splits its reply. There is no
//! I/O here.
//!
//! ```sql
//! EXECUTE a(..); BEGIN; COMMIT; EXECUTE b(..); BEGIN; COMMIT; EXECUTE c(..)
//! ```
//!
//! `BEGIN; COMMIT` commits the call before it, so each call has its own transaction, row locks and
//! settings. A pooler sees one request with one `ReadyForQuery`. If other clients share the
//! session, each call has the statements of [`Login::begin`] in front.
//!
//! The invariant: a call gets its rows only if the reply shows its commit, and it is sent again
//! only if the reply shows that it has not run.
//!
//! A pooler may send each request over a different session. So a statement's first call on a
//! connection has a block in front that prepares the statement if the session lacks it. If a later
//! call finds it missing, that call is retried with the block. Sending the whole text instead would
//! be simpler, but planning it takes several times as long as running it.

use std::collections::{HashSet, VecDeque};
use std::mem;

use lock_core::backend::{BackendError, BackendErrorKind};
use tokio::sync::oneshot;

use crate::driver::Call;
use crate::error::{Failure, code};
use crate::request::foreign_reply;
use crate::row::Row;
use crate::statement::{Login, Preamble, tagged};

/// The statements that commit a call. The last call is committed by the end of the request.
pub(super) const SEPARATOR: [&str; 2] = ["BEGIN", "COMMIT"];

/// A statement waits for its table before its own limit on waits applies. With this in front, a
/// renewal can report that the table is locked.
const LIMIT_WAIT_FOR_TABLE: &str = "SELECT set_config('lock_timeout', '50ms', true)";

type Response = Result<Vec<Row>, Failure>;
type Caller = oneshot::Sender<Response>;

pub(super) enum Work {
    Call(Call),
    /// Any number of statements, which are sent alone.
    Text(String),
}

pub(super) struct Waiting {
    pub(super) work: Work,
    pub(super) caller: Caller,
}

/// The reply to a simple query.
#[derive(Default)]
pub(crate) struct Reply {
    /// The rows of each statement that has completed.
    pub(crate) results: Vec<Vec<Row>>,
    /// Why the other statements have not.
    pub(crate) failure: Option<Failure>,
}

/// The state of the connection after a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Usable,
    /// The next replies cannot be trusted, but the network is not to blame.
    OutOfStep,
    Closed,
}

#[derive(Default)]
pub(super) struct Backlog {
    renewals: VecDeque<Waiting>,
    others: VecDeque<Waiting>,
    in_flight: VecDeque<Sent>,
    /// The hashes of the statements that the next session probably has.
    prepared: HashSet<u64>,
    /// `None` if no other client can use the session.
    login: Option<Login>,
}

/// The part of a request that belongs to one caller.
struct Sent {
    waiting: Waiting,
    /// Whether it has the block that prepares the call.
    prepares: bool,
    /// The index of the statement that is the call itself. Only the separator comes after it.
    call_index: usize,
    /// The number of statements, including the separator.
    statements: usize,
}

impl Backlog {
    pub(super) fn new(login: Option<Login>) -> Self {
        Self {
            login,
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.renewals.is_empty() && self.others.is_empty()
    }

    pub(super) fn calls_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn push(&mut self, waiting: Waiting) {
        self.queue_for(&waiting).push_back(waiting);
    }

    pub(super) fn into_unsent(self) -> impl Iterator<Item = Waiting> {
        self.renewals.into_iter().chain(self.others)
    }

    fn queue_for(&mut self, waiting: &Waiting) -> &mut VecDeque<Waiting> {
        match &waiting.work {
            Work::Call(call) if call.is_renewal => &mut self.renewals,
            _ => &mut self.others,
        }
    }

    /// Removes the calls of the next request. Renewals go first, and without other calls.
    fn next_calls(&mut self, limit: usize) -> Vec<Waiting> {
        for queue in [&mut self.renewals, &mut self.others] {
            queue.retain(|waiting| !waiting.caller.is_closed());
        }
        let queue = if self.renewals.is_empty() {
            &mut self.others
        } else {
            &mut self.renewals
        };
        let can_share =
            |waiting: &&Waiting| matches!(&waiting.work, Work::Call(call) if call.is_by_name);
        let count = queue.iter().take(limit).take_while(can_share).count();
        queue.drain(..count.max(1).min(queue.len())).collect()
    }

    /// Returns the text of the next request, with up to `limit` calls, or `None` if all callers
    /// have gone. Its reply must be passed to [`receive`](Self::receive).
    pub(super) fn next_request(&mut self, limit: usize) -> Option<String> {
        let mut calls = self.next_calls(limit).into_iter();
        let mut preparing = HashSet::new();
        let mut request = Vec::new();
        while let Some(waiting) = calls.next() {
            let mut statements = Vec::new();
            let mut prepares = false;
            match &waiting.work {
                Work::Text(text) => statements.push(text.clone()),
                Work::Call(call) if call.is_by_name => {
                    statements = begin_call(self.login.as_ref(), call.is_renewal);
                    let text = &call.request.text;
                    prepares = !self.prepared.contains(&text.hash) && preparing.insert(text.hash);
                    if prepares {
                        statements.push(prepare_if_missing(&text.name(), &text.prepare()));
                    }
                    statements.push(text.execute(&call.request.arguments));
                }
                Work::Call(Call { request, .. }) => {
                    let login = self.login.as_ref();
                    let preamble = login.map_or(Preamble::LimitWaits, Preamble::Restore);
                    statements.push(request.text.with_arguments(preamble, &request.arguments));
                }
            }
            let call_index = statements.len().saturating_sub(1);
            if calls.len() > 0 {
                statements.extend(SEPARATOR.map(str::to_owned));
            }
            self.in_flight.push_back(Sent {
                waiting,
                prepares,
                call_index,
                statements: statements.len(),
            });
            request.append(&mut statements);
        }
        let text = request.join("; ");
        // Only calls count as stuck, and not the query that counts them.
        Some(match self.in_flight.front()?.waiting.work {
            Work::Call(_) => tagged(&text),
            Work::Text(_) => text,
        })
    }

    /// Returns the responses for the callers of the last request. The calls that have not run are
    /// queued again.
    pub(super) fn receive(&mut self, reply: Reply) -> (Vec<(Caller, Response)>, Health) {
        let mut sent = mem::take(&mut self.in_flight);
        let mut results = VecDeque::from(reply.results);
        let mut failure = reply.failure;
        let expected = sent.iter().map(|part| part.statements).sum();
        if let Some(Work::Text(_)) = sent.front().map(|part| &part.waiting.work) {
            // The number of its statements is unknown, so they count as one.
            let rows = results.drain(..).flatten().collect();
            results.extend(failure.is_none().then_some(rows));
        } else if results.len() > expected || results.len() < expected && failure.is_none() {
            results.clear();
            failure = Some(foreign_reply());
        }

        let mut responses = Vec::new();
        while let Some(count) = sent.front().map(|part| part.statements)
            && count <= results.len()
            && let Some(part) = sent.pop_front()
        {
            let rows = results.drain(..count).nth(part.call_index);
            let rows = rows.unwrap_or_default();
            let response = match &part.waiting.work {
                Work::Text(_) => Ok(rows),
                Work::Call(call) => {
                    self.prepared.insert(call.request.text.hash);
                    call.request.verify(rows)
                }
            };
            if let Err(foreign) = &response {
                // An error in this reply would be foreign too.
                failure = Some(foreign.clone());
            }
            responses.push((part.waiting.caller, response));
        }

        let Some(mut failure) = failure else {
            return (responses, Health::Usable);
        };
        // A standby rejects the first statement of `Login::begin` with a code that is not specific.
        if let Failure::Refused(error) = &mut failure
            && error.code == code::NOT_SUPPORTED
            && self.login.is_some()
            && results.is_empty()
            && sent.front().is_some_and(|part| part.call_index > 0)
        {
            code::READ_ONLY.clone_into(&mut error.code);
        }
        let is_in_separator = sent
            .front()
            .is_some_and(|part| results.len() > part.call_index);
        let health = health_after(&failure, is_in_separator);
        responses.extend(self.fail(sent, &failure));
        (responses, health)
    }

    /// Handles the calls that have not committed. The server stops at the first error.
    fn fail(&mut self, mut sent: VecDeque<Sent>, failure: &Failure) -> Vec<(Caller, Response)> {
        let lacks_statement = |part: &Sent| {
            let is_by_name = matches!(&part.waiting.work, Work::Call(call) if call.is_by_name);
            failure.has_code(code::UNKNOWN_STATEMENT) && is_by_name && !part.prepares
        };
        let mut responses = Vec::new();
        if sent.front().is_some_and(lacks_statement) {
            self.prepared.clear();
        } else if let Some(first) = sent.pop_front() {
            responses.push((first.waiting.caller, Err(failure.clone())));
        }
        let error = BackendError::from(failure.clone());
        // Such an error can come from a pooler, while the server goes on with the request.
        let may_have_run = error.may_have_been_applied() || failure.blames_server();
        for Sent { waiting, .. } in sent.into_iter().rev() {
            if may_have_run {
                let unknown = error.clone().with_kind(BackendErrorKind::Unknown);
                responses.push((waiting.caller, Err(unknown.into())));
            } else {
                self.queue_for(&waiting).push_front(waiting);
            }
        }
        responses
    }
}

fn health_after(failure: &Failure, is_in_separator: bool) -> Health {
    match failure {
        Failure::Refused(error) if error.is_fatal => Health::Closed,
        // A cancellation between `BEGIN` and `COMMIT` leaves an aborted transaction open. A
        // conflict comes from the commit itself, which has ended the transaction.
        Failure::Refused(_) if is_in_separator && !failure.is_conflict() => Health::OutOfStep,
        Failure::Refused(_) => Health::Usable,
        Failure::OutOfStep(_) => Health::OutOfStep,
        Failure::NotSent | Failure::Other(_) => Health::Closed,
    }
}

/// The statements in front of a call by name.
pub(super) fn begin_call(login: Option<&Login>, is_renewal: bool) -> Vec<String> {
    let limit = is_renewal.then(|| LIMIT_WAIT_FOR_TABLE.to_owned());
    login
        .into_iter()
        .flat_map(Login::begin)
        .chain(limit)
        .collect()
}

/// A statement that runs `prepare`, unless the session has a prepared statement called `name`.
pub(super) fn prepare_if_missing(name: &str, prepare: &str) -> String {
    format!(
        "DO $do$ BEGIN IF NOT EXISTS (SELECT FROM pg_prepared_statements WHERE name = '{name}') \
         THEN EXECUTE $prepare${prepare}$prepare$; END IF; END $do$"
    )
}

#[cfg(test)]
mod tests;
