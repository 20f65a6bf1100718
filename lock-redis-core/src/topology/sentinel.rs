//! Finding the primary through Sentinel: the server that most of the responding sentinels report.
//!
//! A task polls the sentinels continuously, because after a failover the old primary can keep its
//! connections and accept writes. New connections use the results of that task too.

mod query;
mod votes;
mod watcher;

use std::fmt;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::kit::boxed;
use lock_core::backend::plaintext_password;
use lock_core::backend::{BackendError, Moment};

use crate::connect::dial::{Connected, connect};
use crate::connect::endpoint::{Address, ENCRYPTION, Endpoint};
use crate::errors::failure::{Failure, FailureKind};
use crate::errors::request_failed;
use crate::reply::Reply;
use query::{SentinelQuery, no_answer};
pub(crate) use watcher::Switch;
use watcher::Watcher;

/// The backoff between attempts to connect to the primary. It doubles each time, with jitter.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(400);

/// The sentinels of a primary.
pub(crate) struct Sentinels {
    watcher: Watcher,
    /// How to connect to the primary, wherever it is.
    primary: Endpoint,
    /// Whether a warning was logged about the primary's password.
    has_warned: AtomicBool,
}

impl Sentinels {
    pub(super) fn new(sentinels: Vec<Endpoint>, name: String, primary: Endpoint) -> Self {
        Self {
            watcher: Watcher::new(SentinelQuery { sentinels, name }),
            primary,
            has_warned: AtomicBool::new(false),
        }
    }

    /// How to connect to the primary, wherever it is.
    pub(super) const fn primary(&self) -> &Endpoint {
        &self.primary
    }

    /// Returns each sentinel with the primary that it reports.
    pub(super) async fn ask_each(&self) -> Vec<(String, Result<Option<String>, BackendError>)> {
        let query = self.watcher.query();
        let asked = query.sentinels.iter().map(|sentinel| async {
            let primary = boxed(query.ask(sentinel, &mut None)).await;
            let primary = primary.map_err(|failure| request_failed(&failure));
            (
                sentinel.address.to_string(),
                primary.map(|it| Some(it.to_string())),
            )
        });
        join_all(asked).await
    }

    /// Connects to the primary with the settings in `primary`. Returns its endpoint and a signal
    /// for the next switch. While there is no primary, this retries for as long as a request waits.
    pub(super) async fn connect(&self, primary: &Endpoint) -> Result<(Connected, Switch), Failure> {
        // Both limits are shorter than the caller's, so that the error can say what went wrong.
        let last_start = Moment::now().after(primary.connection_wait.mul_f64(0.9));
        let timeout = primary.connect_timeout.mul_f64(0.95);
        let mut last = None;
        let attempts = async {
            let mut pause = FIRST_PAUSE;
            loop {
                let failure = match self.attempt(primary).await {
                    Ok(connected) => return Ok(connected),
                    Err(Break(failure)) => return Err(failure),
                    Err(Continue(failure)) => failure,
                };
                let jittered = pause.mul_f64(0.5 + fastrand::f64() / 2.0);
                if last_start.left(&Moment::now()) <= jittered {
                    return Err(failure);
                }
                last = Some(failure);
                tokio::time::sleep(jittered).await;
                pause = pause.saturating_mul(2).min(LONGEST_PAUSE);
            }
        };
        if let Ok(result) = tokio::time::timeout(timeout, boxed(attempts)).await {
            return result;
        }
        Err(last.unwrap_or_else(no_answer))
    }

    /// Connects to the server that most sentinels report, and starts over if they report another
    /// one meanwhile. `Break` means that a retry would fail too.
    async fn attempt(
        &self,
        primary: &Endpoint,
    ) -> Result<(Connected, Switch), ControlFlow<Failure, Failure>> {
        loop {
            let leaders = self.watcher.leaders(primary.connect_timeout.mul_f64(0.5));
            let (leaders, switch) = leaders.await.map_err(Continue)?;
            tokio::select! {
                biased;
                () = switch.clone().happened() => {}
                connected = boxed(self.attempt_at_one_of(&leaders, primary)) => {
                    return Ok((connected?, switch));
                }
            }
        }
    }

    /// Connects to the only one of `leaders` that works as a primary. Fails if several do, because
    /// other clients may have seen more votes and chosen differently.
    async fn attempt_at_one_of(
        &self,
        leaders: &[Address],
        primary: &Endpoint,
    ) -> Result<Connected, ControlFlow<Failure, Failure>> {
        let attempts = leaders.iter().map(|it| boxed(self.attempt_at(it, primary)));
        let (mut only, mut last) = (None, Continue(no_answer()));
        for attempt in join_all(attempts).await {
            match attempt {
                Ok(_) if only.is_some() => return Err(Continue(disagreement(leaders))),
                Ok(connected) => only = Some(connected),
                Err(failure) if last.is_continue() => last = failure,
                Err(_) => {}
            }
        }
        only.ok_or(last)
    }

    /// Connects to a server that sentinels report as the primary.
    async fn attempt_at(
        &self,
        address: &Address,
        primary: &Endpoint,
    ) -> Result<Connected, ControlFlow<Failure, Failure>> {
        let timeout = primary.connect_timeout.mul_f64(0.5);
        let connecting = boxed(self.connect_to(primary.at(address.clone())));
        match tokio::time::timeout(timeout, connecting).await {
            Ok(Ok(connected)) => Ok(connected),
            Ok(Err(failure)) if failure.is_lasting() => Err(Break(failure)),
            Ok(Err(failure)) => Err(Continue(failure)),
            Err(_) => {
                let text = format!("no response from {address}");
                Err(Continue(Failure::new(FailureKind::NotSent, text)))
            }
        }
    }

    /// Connects to `server`, and checks that it also considers itself the primary.
    async fn connect_to(&self, server: Endpoint) -> Result<Connected, Failure> {
        if server.sends_plaintext_password() && !self.has_warned.swap(true, Ordering::Relaxed) {
            plaintext_password::warn(&[server.address.to_string()], ENCRYPTION);
        }
        let connected = connect(&server).await?;
        match connected.0.send(&["ROLE"]).await {
            Ok(Reply::List(role)) => match role.first() {
                Some(Reply::Text(role)) if role == b"master" => Ok(connected),
                _ => Err(Failure::new(
                    FailureKind::NotSent,
                    format!("{} is not a primary", server.address),
                )),
            },
            // The user has no permission to send ROLE, or it was renamed. A replica will reject the
            // first write.
            Err(failure) if failure.is_missing_command() => Ok(connected),
            Ok(_) => Err(Failure::new(
                FailureKind::Protocol,
                "unexpected reply to ROLE",
            )),
            Err(failure) => Err(failure),
        }
    }
}

fn disagreement(leaders: &[Address]) -> Failure {
    let names: Vec<_> = leaders.iter().map(Address::to_string).collect();
    let text = format!(
        "the sentinels disagree about the primary: they name {}",
        names.join(" and ")
    );
    Failure::new(FailureKind::NotSent, text)
}

/// The primary's name and the sentinels' addresses.
impl fmt::Display for Sentinels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SentinelQuery { sentinels, name } = self.watcher.query();
        write!(f, "the primary {name:?} of the sentinels at")?;
        for sentinel in sentinels {
            write!(f, " {}", sentinel.address)?;
        }
        Ok(())
    }
}
