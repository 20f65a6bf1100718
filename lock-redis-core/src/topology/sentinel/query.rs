//! Querying one sentinel for the address of the primary.

use std::time::Duration;

use lock_core::backend::BackendErrorCause;
use tokio::time::timeout;

use crate::connect::dial::connect;
use crate::connect::endpoint::{Address, Endpoint};
use crate::driver::Connection;
use crate::errors::failure::{Failure, FailureKind};
use crate::reply::Reply;

/// The minimum time that a sentinel has to accept a connection, whatever the connect timeout is.
const MIN_CONNECT_TIME: Duration = Duration::from_secs(5);

const CREDENTIALS_ADVICE: &str = "sentinels have their own credentials, in their URLs or in \
    `sentinelUsername` and `sentinelPassword`";

/// The sentinels to query, and the name under which they monitor the primary.
pub(super) struct SentinelQuery {
    pub(super) sentinels: Vec<Endpoint>,
    pub(super) name: String,
}

impl SentinelQuery {
    /// Queries `sentinel` over `connection`, or over a new one. Stores the connection in
    /// `connection` if it works.
    pub(super) async fn ask(
        &self,
        sentinel: &Endpoint,
        connection: &mut Option<Box<dyn Connection>>,
    ) -> Result<Address, Failure> {
        let ask = async {
            let open = match connection.take() {
                Some(open) => open,
                None => {
                    let limit = MIN_CONNECT_TIME.max(sentinel.connect_timeout.mul_f64(0.5));
                    // A client library may apply the connect timeout itself.
                    let mut patient = sentinel.clone();
                    (patient.connect_timeout, patient.connection_wait) = (limit, limit);
                    let Ok(connected) = timeout(limit, connect(&patient)).await else {
                        return Ok(None);
                    };
                    connected?.0
                }
            };
            let command = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &self.name];
            let Ok(reply) = timeout(sentinel.probe_timeout, open.send(&command)).await else {
                return Ok(None);
            };
            let reply = reply?;
            *connection = Some(open);
            Ok::<_, Failure>(Some(reply))
        };
        let answer = ask.await;
        // A TLS error is transient once a login has worked.
        let cause = answer.as_ref().err().and_then(Failure::cause);
        let cause = cause.filter(|cause| *cause == BackendErrorCause::Tls);
        let mut advice = match &answer {
            Ok(Some(_)) => String::new(),
            Ok(None) => sentinel.scheme_advice().to_owned(),
            Err(failure) => failure.advice().to_owned(),
        };
        // Each failure names the sentinel, so that it is not mistaken for a failure of the primary.
        let (is_lasting, what) = match answer {
            Ok(Some(Reply::Nil)) => (false, format!("knows no primary called {:?}", self.name)),
            Ok(Some(reply)) => match address(&reply) {
                Some(address) => return Ok(address),
                None => (false, "sent an unexpected reply".to_owned()),
            },
            Err(failure) if rejects_credentials(&failure) => {
                if let Some(own) = sentinel.client.sentinel_credentials_advice() {
                    advice = own.to_owned();
                    (true, "rejected the credentials".to_owned())
                } else {
                    (
                        true,
                        format!("rejected the credentials: {CREDENTIALS_ADVICE}"),
                    )
                }
            }
            Err(failure) => (failure.is_lasting(), format!("failed: {}", failure.text())),
            Ok(None) => (false, "does not respond".to_owned()),
        };
        let kind = if is_lasting {
            FailureKind::Rejected
        } else {
            FailureKind::NotSent
        };
        let text = format!("the sentinel at {} {what}", sentinel.address);
        Err(Failure::new(kind, text)
            .with_cause(cause)
            .with_advice(&advice))
    }
}

/// The failure if no sentinel has returned a response or an error.
pub(super) fn no_answer() -> Failure {
    Failure::new(FailureKind::NotSent, "no sentinel responds")
}

/// A sentinel without a password also rejects a client that sends one.
fn rejects_credentials(failure: &Failure) -> bool {
    failure.is_about_credentials() || failure.mentions(&["without any password configured"])
}

fn address(reply: &Reply) -> Option<Address> {
    let Reply::List(parts) = reply else {
        return None;
    };
    let text = |part: &Reply| match part {
        Reply::Text(text) => String::from_utf8(text.clone()).ok(),
        _ => None,
    };
    match parts.as_slice() {
        [host, port] => Some(Address::Tcp(text(host)?, text(port)?.parse().ok()?)),
        _ => None,
    }
}
