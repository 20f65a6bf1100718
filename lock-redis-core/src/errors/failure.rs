//! Failures of requests, independent of the client library.

use std::error::Error;
use std::sync::Arc;

use lock_core::backend::kit::Quoted;
use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind};

use crate::errors::server_error::{self, code};
use crate::reply::Reply;

/// The reason why a request or a connection attempt failed.
#[derive(Debug, Clone)]
pub struct Failure {
    kind: FailureKind,
    text: String,
    /// What the user can do, or empty. It is apart from `text`, which errors truncate.
    advice: Box<str>,
    source: Option<Arc<dyn Error + Send + Sync>>,
    /// The error from which this failure was converted. lock-core receives it unchanged.
    original: Option<Arc<BackendError>>,
    may_be_resent: bool,
    follows_idle_period: bool,
    has_new_credentials: bool,
    cause: Option<BackendErrorCause>,
}

/// The kind of a [`Failure`]. It says whether the request may have been applied, and whether the
/// connection still works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The server returned an error. The text is the server's, starting with the error code.
    ServerError,
    /// The server rejected the credentials.
    Auth,
    /// The client library cannot work with its settings.
    Config,
    /// There is no connection, and nothing was sent.
    NotSent,
    /// There is no connection, nothing was sent, and the next attempt would fail in the same way.
    Rejected,
    /// An attempt was not sent, because the server may evict locks.
    Evicts,
    /// An attempt was not sent, because the server is in its recovery pause.
    Paused,
    /// No reply arrived in time. The connection may still work.
    Timeout,
    /// The connection closed, possibly after the request was sent.
    Disconnected,
    /// Anything else.
    Protocol,
}

impl Failure {
    /// Creates a failure. `text` must not quote a request or a reply. The exception is a
    /// [`FailureKind::ServerError`], whose text is the server's error reply.
    #[must_use]
    pub fn new(kind: FailureKind, text: impl Into<String>) -> Self {
        Self {
            kind,
            text: text.into(),
            advice: Box::default(),
            source: None,
            original: None,
            may_be_resent: false,
            follows_idle_period: false,
            has_new_credentials: false,
            cause: None,
        }
    }

    /// Wraps the error of a recovery pause.
    pub(crate) fn paused(error: BackendError) -> Self {
        Self::from(error).with_kind(FailureKind::Paused)
    }

    pub(crate) fn original(&self) -> Option<&BackendError> {
        self.original.as_deref()
    }

    /// Adds the client library's error as the source. That error must not print the contents of a
    /// request or a reply.
    #[must_use]
    pub fn with_source(mut self, source: impl Error + Send + Sync + 'static) -> Self {
        self.source = Some(Arc::new(source));
        self
    }

    /// Records that the request was sent more than once. The failure then describes only the last
    /// transmission, and an earlier one may have been applied.
    pub(crate) const fn resent(mut self) -> Self {
        self.may_be_resent = true;
        self
    }

    /// Records that there was no reply between a long idle period and the request.
    pub(crate) const fn after_idle_period(mut self) -> Self {
        self.follows_idle_period = true;
        self
    }

    /// Marks that the next connection attempt gets its credentials from the application, so they
    /// may be different.
    pub(crate) const fn with_new_credentials(mut self) -> Self {
        self.has_new_credentials = true;
        self
    }

    pub(crate) const fn with_kind(mut self, kind: FailureKind) -> Self {
        self.kind = kind;
        self
    }

    pub(crate) const fn with_cause(mut self, cause: Option<BackendErrorCause>) -> Self {
        self.cause = cause;
        self
    }

    pub(crate) fn cause(&self) -> Option<BackendErrorCause> {
        // Both client libraries report rustls errors only as text.
        let alerts = [
            "received fatal alert",
            "tls handshake eof",
            "AlertReceived(",
        ];
        if self.is_about_credentials() {
            Some(BackendErrorCause::Credentials)
        } else if self.kind == FailureKind::Config || alerts.iter().any(|it| self.text.contains(it))
        {
            Some(BackendErrorCause::Tls)
        } else if self.kind == FailureKind::Evicts {
            Some(BackendErrorCause::Eviction)
        } else {
            self.cause
        }
    }

    pub(crate) fn with_advice(mut self, advice: &str) -> Self {
        self.advice = advice.into();
        self
    }

    pub(crate) const fn advice(&self) -> &str {
        &self.advice
    }

    /// Appends the keys or channels of the request to an error that denies access to one of them,
    /// because the server does not say which.
    pub(crate) fn about(mut self, names: &[&str]) -> Self {
        if self.denies_access() {
            let quoted: Vec<_> = names.iter().map(|name| Quoted(name).to_string()).collect();
            self.text = format!("{}: {}", self.text, quoted.join(", "));
        }
        self
    }

    /// Returns whether the request may have been applied, and whether the connection still works.
    #[must_use]
    pub const fn kind(&self) -> FailureKind {
        self.kind
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn source(&self) -> Option<&Arc<dyn Error + Send + Sync>> {
        self.source.as_ref()
    }

    pub(crate) const fn may_be_resent(&self) -> bool {
        self.may_be_resent
    }

    pub(crate) const fn follows_idle_period(&self) -> bool {
        self.follows_idle_period
    }

    pub(crate) const fn has_new_credentials(&self) -> bool {
        self.has_new_credentials
    }

    /// Returns the error text if the server returned an error. In that case the connection works.
    #[must_use]
    pub fn server_error(&self) -> Option<&str> {
        (self.kind == FailureKind::ServerError).then_some(&*self.text)
    }

    /// Whether this failure is an error reply from the server.
    #[must_use]
    pub fn is_server_error(&self) -> bool {
        self.kind == FailureKind::ServerError
    }

    pub(crate) fn has_code(&self, wanted: &str) -> bool {
        self.server_error().is_some_and(|text| code(text) == wanted)
    }

    /// Whether the server does not know the script, and therefore did nothing.
    pub(crate) fn is_no_script(&self) -> bool {
        self.has_code("NOSCRIPT")
    }

    /// Whether the keys of the request are on two nodes because their slot is migrating.
    pub(crate) fn is_split(&self) -> bool {
        self.has_code("TRYAGAIN")
    }

    /// Whether another node of the cluster has the keys of the request.
    pub(crate) fn is_redirection(&self) -> bool {
        self.has_code("ASK") || self.has_code("MOVED")
    }

    /// Whether the server's error reply shows that it is not a working primary. If so, the next
    /// request needs a new connection.
    #[must_use]
    pub fn is_demoted(&self) -> bool {
        self.server_error().is_some_and(server_error::is_demoted)
    }

    /// Whether the command is unavailable: the user has no permission to run it, or the server does
    /// not know it.
    #[must_use]
    pub fn is_missing_command(&self) -> bool {
        self.has_code("NOPERM") || self.is_unknown_command()
    }

    /// Whether the user has no access to a key or a channel of the request.
    fn denies_access(&self) -> bool {
        self.has_code("NOPERM") && self.text.contains("to access")
    }

    /// Whether the server has rejected the command itself, so that another command for the same key
    /// may work. Other failures concern the key, the connection or the server's state.
    pub(crate) fn rejects_only_this_command(&self) -> bool {
        self.is_unknown_error() || self.is_missing_command() && !self.denies_access()
    }

    /// Whether the server does not have the command.
    pub(crate) fn is_unknown_command(&self) -> bool {
        self.server_error()
            .is_some_and(server_error::is_unknown_command)
    }

    /// Whether the key holds a value of another type than the command works on.
    pub(crate) fn is_wrong_type(&self) -> bool {
        // Redis reports this for `DELEX` with the generic code `ERR`.
        self.has_code("WRONGTYPE")
            || self
                .server_error()
                .is_some_and(|text| text.starts_with("ERR Key should be of string type"))
    }

    /// Whether the server rejected RESP3 or closed the connection, and may support RESP2.
    pub(crate) fn may_speak_resp2(&self) -> bool {
        match self.server_error() {
            Some(text) => match code(text) {
                "NOPROTO" => true,
                "ERR" => !server_error::is_full(text),
                // Envoy leaves out the code.
                _ => server_error::is_unknown_command(text),
            },
            None => self.kind == FailureKind::Disconnected,
        }
    }

    /// Whether the server rejects all commands on this connection until the client logs in.
    pub(crate) fn is_logged_out(&self) -> bool {
        self.has_code("NOAUTH")
    }

    /// Whether the request was not run only because its connection is closed or logged out.
    pub(crate) fn was_not_run(&self) -> bool {
        self.kind == FailureKind::NotSent || self.is_logged_out()
    }

    /// Whether the server's certificate is for another name. Both client libraries report this
    /// rustls error only as text.
    pub(crate) fn is_name_mismatch(&self) -> bool {
        let texts = ["not valid for name", "NotValidForName"];
        self.kind == FailureKind::Config && texts.iter().any(|text| self.text.contains(text))
    }

    /// Whether the text has one of these phrases, which are in lower case. Both client libraries
    /// report most I/O errors only as text.
    pub(crate) fn mentions(&self, phrases: &[&str]) -> bool {
        let text = self.text.to_ascii_lowercase();
        phrases.iter().any(|phrase| text.contains(phrase))
    }

    /// Whether the other side has accepted the connection, and then closed it.
    pub(crate) fn is_closed_by_peer(&self) -> bool {
        self.kind == FailureKind::Disconnected
            && self.mentions(&["broken pipe", "reset", "closed", "terminated"])
    }

    /// Whether a login in plain text has failed as it does on a TLS port. Such a port closes the
    /// connection, ignores the request, or sends an alert, which is not a valid reply.
    pub(crate) fn may_need_tls(&self) -> bool {
        let symptoms = ["end of file", "timed out", "parse", "decode"];
        match self.kind {
            FailureKind::Timeout => true,
            FailureKind::Disconnected => self.is_closed_by_peer() || self.mentions(&symptoms),
            _ => false,
        }
    }

    pub(crate) fn is_about_credentials(&self) -> bool {
        self.kind == FailureKind::Auth
            || self
                .server_error()
                .is_some_and(server_error::is_about_credentials)
    }

    /// Whether the next request needs a new connection, because this one is closed, is logged out,
    /// or does not lead to a working primary.
    pub(crate) fn ends_connection(&self) -> bool {
        match self.kind {
            FailureKind::ServerError => self.is_demoted() || self.is_logged_out(),
            FailureKind::Auth | FailureKind::NotSent | FailureKind::Disconnected => true,
            _ => false,
        }
    }

    /// Whether the server returned an unrecognised error. It may come from a broken proxy or node
    /// whose address already points to a replacement.
    pub(crate) fn is_unknown_error(&self) -> bool {
        let is_unknown = |text| !server_error::is_refusal(text) && !self.is_wrong_type();
        self.server_error().is_some_and(is_unknown)
    }

    /// Whether the next attempt to connect would fail in the same way.
    pub(crate) fn is_lasting(&self) -> bool {
        self.is_about_credentials()
            || match self.kind {
                FailureKind::ServerError => server_error::is_permanent(&self.text),
                FailureKind::Config | FailureKind::Rejected => true,
                _ => false,
            }
    }
}

/// For an error that stopped a request before it was sent, such as a failure to connect.
impl From<BackendError> for Failure {
    fn from(error: BackendError) -> Self {
        let text = error.summary();
        let text = text.trim_prefix("cannot connect to ");
        let kind = match error.kind() {
            BackendErrorKind::Permanent => FailureKind::Rejected,
            _ => FailureKind::NotSent,
        };
        let mut failure = Self::new(kind, text)
            .with_cause(error.known_cause())
            .with_advice(error.advice().unwrap_or_default());
        failure.original = Some(Arc::new(error));
        failure
    }
}

/// Turns the results of pipelined commands into a single error if the server replied to none of the
/// commands. If it replied to any, returns the results unchanged.
///
/// # Errors
///
/// If no command got a reply, returns the first command's failure. The failure of a later command
/// would mislead: it can say that nothing was sent, although the first command was sent and may
/// have been applied.
pub fn unless_all_failed<T>(
    replies: Vec<Result<T, Failure>>,
) -> Result<Vec<Result<T, Failure>>, Failure> {
    let is_answered =
        |reply: &Result<_, Failure>| reply.as_ref().err().is_none_or(Failure::is_server_error);
    match replies.first() {
        Some(Err(failure)) if !replies.iter().any(is_answered) => Err(failure.clone()),
        _ => Ok(replies),
    }
}

/// Adjusts the result of a request if `is_resent` is set, which means that an earlier copy was sent
/// and may have been applied.
pub(crate) fn after_earlier_copy(
    is_resent: bool,
    result: Result<Reply, Failure>,
) -> Result<Reply, Failure> {
    if is_resent {
        result
            .map(Reply::after_earlier_copy)
            .map_err(Failure::resent)
    } else {
        result
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_connection_ends_when_it_is_broken_or_logged_out_or_leads_to_no_working_primary() {
        let server = |text| Failure::new(FailureKind::ServerError, text);
        for (failure, ends) in [
            (server("READONLY You can't write against a replica"), true),
            (server("LOADING Redis is loading the dataset"), true),
            (server("MASTERDOWN Link with MASTER is down"), true),
            (server("NOAUTH Authentication required."), true),
            (server("BUSY Redis is busy running a script."), false),
            (Failure::new(FailureKind::Disconnected, ""), true),
            (Failure::new(FailureKind::Timeout, ""), false),
        ] {
            assert_eq!(failure.ends_connection(), ends, "{failure:?}");
        }
    }

    #[test]
    fn resp2_is_tried_if_resp3_is_refused_and_not_if_the_server_is_full_or_busy() {
        for (text, may_speak_resp2) in [
            ("NOPROTO unsupported protocol version", true),
            ("ERR unknown command `HELLO`", true),
            ("unsupported command 'HELLO'", true),
            ("ERR max number of clients reached", false),
            ("ERR max concurrent connections exceeded", false),
            ("BUSY Redis is busy running a script.", false),
        ] {
            let failure = Failure::new(FailureKind::ServerError, text);
            assert_eq!(failure.may_speak_resp2(), may_speak_resp2, "{text}");
        }
    }

    #[test]
    fn one_answer_among_failures_is_kept() {
        let failed = |kind| Err::<i32, _>(Failure::new(kind, ""));
        let replies = unless_all_failed(vec![Ok(1), failed(FailureKind::NotSent)]).unwrap();
        assert_matches!(replies[..], [Ok(1), Err(_)]);
        let failures = [FailureKind::Disconnected, FailureKind::NotSent].map(failed);
        let first = unless_all_failed(failures.into()).unwrap_err();
        assert_eq!(first.kind(), FailureKind::Disconnected);
        assert!(unless_all_failed::<i32>(Vec::new()).unwrap().is_empty());
    }
}
