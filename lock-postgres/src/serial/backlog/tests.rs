use std::sync::Arc;

use super::*;
use crate::error::ServerError;
use crate::request::Request;
use crate::row::Value;
use crate::serial::pace::MAX_CALLS;
use crate::statement::{Argument, INSPECT, Layout, TableName};

/// A caller that waits for its response.
struct Client {
    request: Arc<Request>,
    response: oneshot::Receiver<Response>,
}

impl Client {
    fn new(backlog: &mut Backlog, is_renewal: bool) -> Self {
        let text = INSPECT.text(&TableName::default(), Layout::Migrated);
        let key = Argument::Bytes("k".to_owned());
        let request = Arc::new(Request::new(Arc::new(text), vec![key]));
        let work = Work::Call(Call {
            request: Arc::clone(&request),
            is_renewal,
            is_by_name: true,
        });
        let (caller, response) = oneshot::channel();
        backlog.push(Waiting { work, caller });
        Self { request, response }
    }

    fn nonce(&self) -> String {
        self.request.arguments.last().unwrap().to_string()
    }

    fn outcome(&mut self) -> &'static str {
        match self.response.try_recv() {
            Err(_) => "waits",
            Ok(Ok(_)) => "rows",
            Ok(Err(failure)) if BackendError::from(failure.clone()).may_have_been_applied() => {
                "unknown"
            }
            Ok(Err(_)) => "failed",
        }
    }
}

fn error(code: &str) -> Failure {
    Failure::Refused(ServerError {
        code: code.to_owned(),
        message: String::new(),
        is_fatal: code == "57P01",
    })
}

/// The reply of a server that completes this many statements of `request`.
fn reply(request: &str, completed: usize, failure: Option<Failure>) -> Reply {
    // The block that prepares a statement has semicolons of its own.
    let statements = request.split("; ").filter(|text| !text.starts_with("END"));
    let rows = |statement: &str| {
        let nonce = statement.strip_suffix(')')?.rsplit(' ').next()?;
        Some(Row(vec![Value::Text(nonce.to_owned())]))
    };
    let results = statements.map(|statement| Vec::from_iter(rows(statement)));
    Reply {
        results: results.take(completed).collect(),
        failure,
    }
}

fn respond(backlog: &mut Backlog, reply: Reply) -> Health {
    let (responses, health) = backlog.receive(reply);
    for (caller, response) in responses {
        let _ = caller.send(response);
    }
    health
}

/// A backlog whose connection has prepared the statement.
fn warm_backlog() -> Backlog {
    let mut backlog = Backlog::default();
    let mut client = Client::new(&mut backlog, false);
    let request = backlog.next_request(MAX_CALLS).unwrap();
    assert!(request.contains("PREPARE"));
    respond(&mut backlog, reply(&request, usize::MAX, None));
    assert_eq!(client.outcome(), "rows");
    backlog
}

#[test]
fn only_committed_calls_get_rows_and_only_calls_that_have_not_run_are_sent_again() {
    use Health::{Closed, OutOfStep, Usable};

    let closed = || Some(BackendError::unknown("connection closed").into());
    let fails = |code| Some(error(code));
    // The statements: call, BEGIN, COMMIT, call, BEGIN, COMMIT, call.
    for (completed, failure, expected, health) in [
        (7, None, "rows rows rows", Usable),
        (0, fails("55P03"), "failed waits waits", Usable),
        (3, fails("55P03"), "rows failed waits", Usable),
        (5, fails("40001"), "rows failed waits", Usable),
        (5, fails("57014"), "rows failed waits", OutOfStep),
        (6, fails("40001"), "rows rows failed", Usable),
        (3, fails("26000"), "rows waits waits", Usable),
        (0, fails("08P01"), "unknown unknown unknown", Usable),
        (0, fails("XX000"), "failed unknown unknown", Usable),
        (3, fails("57P01"), "rows unknown unknown", Closed),
        (5, closed(), "rows unknown unknown", Closed),
        (7, closed(), "rows rows rows", Closed),
        (4, None, "unknown unknown unknown", OutOfStep),
    ] {
        let mut backlog = warm_backlog();
        let mut clients = [(); 3].map(|()| Client::new(&mut backlog, false));
        let request = backlog.next_request(MAX_CALLS).unwrap();
        let actual = respond(&mut backlog, reply(&request, completed, failure));
        let outcomes = clients.each_mut().map(Client::outcome);
        assert_eq!((&*outcomes.join(" "), actual), (expected, health));
        let next = backlog.next_request(MAX_CALLS).unwrap_or_default();
        for (client, outcome) in clients.iter().zip(outcomes) {
            assert_eq!(next.contains(&client.nonce()), outcome == "waits");
        }
    }
}

#[test]
fn an_error_after_foreign_rows_does_not_prove_that_a_call_has_not_run() {
    let mut backlog = warm_backlog();
    let mut clients = [(); 3].map(|()| Client::new(&mut backlog, false));
    let request = backlog.next_request(MAX_CALLS).unwrap();
    let foreign = request.replace(&clients[0].nonce(), "1");
    let health = respond(&mut backlog, reply(&foreign, 3, Some(error("55P03"))));
    assert_eq!(health, Health::OutOfStep);
    assert_eq!(clients.each_mut().map(Client::outcome), ["unknown"; 3]);
}

#[test]
fn a_standby_behind_a_pooler_counts_as_a_server_that_rejects_writes() {
    for (completed, expected) in [(0, code::READ_ONLY), (2, code::NOT_SUPPORTED)] {
        let mut backlog = Backlog::new(Some(Login::new(None)));
        let mut client = Client::new(&mut backlog, false);
        let request = backlog.next_request(MAX_CALLS).unwrap();
        let rejected = Some(error(code::NOT_SUPPORTED));
        respond(&mut backlog, reply(&request, completed, rejected));
        let response = client.response.try_recv().unwrap();
        assert!(response.is_err_and(|failure| failure.has_code(expected)));
    }
}

#[test]
fn a_call_whose_statement_is_missing_is_retried_once() {
    let mut backlog = warm_backlog();
    let mut client = Client::new(&mut backlog, false);
    for (prepares, outcome) in [(false, "waits"), (true, "failed")] {
        let request = backlog.next_request(MAX_CALLS).unwrap();
        assert_eq!(request.contains("PREPARE"), prepares);
        let missing = reply(&request, prepares.into(), Some(error("26000")));
        assert_eq!(respond(&mut backlog, missing), Health::Usable);
        assert_eq!(client.outcome(), outcome);
    }
}

#[test]
fn renewals_go_first_and_alone_and_callers_that_have_gone_are_skipped() {
    let mut backlog = warm_backlog();
    drop(Client::new(&mut backlog, false));
    let others = Vec::from_iter((0..=MAX_CALLS).map(|_| Client::new(&mut backlog, false)));
    let renewal = Client::new(&mut backlog, true);
    for (calls, last) in [
        (1, &renewal),
        (MAX_CALLS, &others[MAX_CALLS - 1]),
        (1, &others[MAX_CALLS]),
    ] {
        let request = backlog.next_request(MAX_CALLS).unwrap();
        assert_eq!(request.matches("EXECUTE").count(), calls);
        assert!(request.ends_with(&format!("{})", last.nonce())));
        respond(&mut backlog, reply(&request, usize::MAX, None));
    }
    assert!(backlog.next_request(MAX_CALLS).is_none());
}
