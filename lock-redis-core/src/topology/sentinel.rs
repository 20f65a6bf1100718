//! Finding the primary through Sentinel: the server that most of the answering sentinels name.
//!
//! The sentinels are asked each time a connection is opened. A task also asks them all the time,
//! because after a switch the old primary can keep its connections and accept writes.

mod question;
mod votes;
mod watcher;

use std::fmt;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{FuturesOrdered, FuturesUnordered};
use lock_core::__plaintext_password as plaintext_password;

use super::ENCRYPTION;
use super::server::{Connected, connect};
use crate::connect::endpoint::{Address, Endpoint};
use crate::driver::{Client, Connection};
use crate::errors::failure::{Failure, FailureKind};
use crate::reply::Reply;
use question::Question;
use votes::Votes;
pub(crate) use watcher::Switch;
use watcher::Watcher;

/// The pause before the sentinels are asked again. It doubles each time, with jitter.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(400);

/// The sentinels of a primary.
pub(crate) struct Sentinels<C: Client> {
    question: Arc<Question<C>>,
    watcher: Watcher,
    /// How to connect to the primary, wherever it is.
    primary: Endpoint<C::Settings>,
    /// Whether a warning was logged about the primary's password.
    has_warned: AtomicBool,
}

impl<C: Client> Sentinels<C> {
    pub(super) fn new(
        sentinels: Vec<Endpoint<C::Settings>>,
        name: String,
        primary: Endpoint<C::Settings>,
    ) -> Self {
        Self {
            watcher: Watcher::new(sentinels.len()),
            question: Arc::new(Question { sentinels, name }),
            primary,
            has_warned: AtomicBool::new(false),
        }
    }

    /// How to connect to the primary, wherever it is.
    pub(super) const fn primary(&self) -> &Endpoint<C::Settings> {
        &self.primary
    }

    /// Connects to the primary as `primary` says, and returns its endpoint and the signal of
    /// the next switch. While there is no primary, this tries again.
    pub(super) async fn connect(
        &self,
        primary: &Endpoint<C::Settings>,
    ) -> Result<(Connected<C>, Switch), Failure> {
        let mut last = None;
        let attempts = async {
            let mut pause = FIRST_PAUSE;
            loop {
                match self.attempt(primary).await {
                    Ok(connected) => return Ok(connected),
                    Err(Break(failure)) => return Err(failure),
                    Err(Continue(failure)) => last = Some(failure),
                }
                tokio::time::sleep(pause.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
                pause = pause.saturating_mul(2).min(LONGEST_PAUSE);
            }
        };
        // Ends before the caller's timeout does, so that the error says what went wrong.
        let timeout = primary.connect_timeout.mul_f64(0.9);
        if let Ok(result) = tokio::time::timeout(timeout, attempts).await {
            return result;
        }
        Err(last.unwrap_or_else(no_answer))
    }

    /// Connects to the server that most sentinels name. In a tie, all clients must choose the same
    /// one: the first that works. `Break`: the next attempt would fail too.
    async fn attempt(
        &self,
        primary: &Endpoint<C::Settings>,
    ) -> Result<(Connected<C>, Switch), ControlFlow<Failure, Failure>> {
        let leaders = self.leaders().await.map_err(Continue)?;
        let switch = self.watcher.watch(&self.question, &leaders);
        let switch = switch.map_err(Continue)?;
        let attempts = leaders.iter().map(|it| self.attempt_at(it, primary));
        let mut attempts: FuturesOrdered<_> = attempts.collect();
        let mut last = Continue(no_answer());
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(connected) => return Ok((connected, switch)),
                Err(failure) if last.is_continue() => last = failure,
                Err(_) => {}
            }
        }
        Err(last)
    }

    /// Asks all sentinels at once, and returns the servers with the most votes. It waits only for
    /// answers that can change the result. A minority does not overrule a slow majority that the
    /// watcher has heard.
    async fn leaders(&self) -> Result<Vec<Address>, Failure> {
        let sentinels = &self.question.sentinels;
        let answers = sentinels.iter().enumerate();
        let answers = answers.map(|(index, sentinel)| async move {
            let limit = sentinel.connect_timeout.mul_f64(0.3);
            (index, self.question.ask(sentinel, &mut None, limit).await)
        });
        let mut answers: FuturesUnordered<_> = answers.collect();
        let (mut votes, mut last) = (Votes::new(sentinels.len()), no_answer());
        while let Some((index, answer)) = answers.next().await {
            votes.set(index, answer.map_err(|failure| last = failure).ok());
            if let Some(leaders) = votes.leaders() {
                let majority = votes
                    .majority()
                    .cloned()
                    .or_else(|| self.watcher.majority());
                return Ok(majority.map_or(leaders, |primary| vec![primary]));
            }
        }
        Err(last)
    }

    /// Connects to a server that sentinels name.
    async fn attempt_at(
        &self,
        address: &Address,
        primary: &Endpoint<C::Settings>,
    ) -> Result<Connected<C>, ControlFlow<Failure, Failure>> {
        let timeout = primary.connect_timeout.mul_f64(0.5);
        let connecting = self.connect_to(primary.at(address.clone()));
        match tokio::time::timeout(timeout, connecting).await {
            Ok(Ok(connected)) => Ok(connected),
            Ok(Err(failure)) if failure.is_lasting() => Err(Break(failure)),
            Ok(Err(failure)) => Err(Continue(failure)),
            Err(_) => {
                let text = format!("no answer from {address}");
                Err(Continue(Failure::new(FailureKind::NotSent, text)))
            }
        }
    }

    /// Connects to `server`, if that also takes itself for the primary.
    async fn connect_to(&self, server: Endpoint<C::Settings>) -> Result<Connected<C>, Failure> {
        if server.sends_plaintext_password() && !self.has_warned.swap(true, Ordering::Relaxed) {
            plaintext_password::warn(&[server.address.to_string()], ENCRYPTION);
        }
        let connected = connect::<C>(&server).await?;
        match connected.0.send(&["ROLE"]).await {
            Ok(Reply::List(role)) => match role.first() {
                Some(Reply::Text(role)) if role == b"master" => Ok(connected),
                _ => Err(Failure::new(
                    FailureKind::NotSent,
                    format!("{} is not a primary", server.address),
                )),
            },
            // The user has no right to send ROLE, or it was renamed. A replica will refuse the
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

fn no_answer() -> Failure {
    Failure::new(FailureKind::NotSent, "no sentinel answers")
}

/// The primary's name and the sentinels' addresses.
impl<C: Client> fmt::Display for Sentinels<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Question { sentinels, name } = &*self.question;
        write!(f, "the primary {name:?} of the sentinels at")?;
        for sentinel in sentinels {
            write!(f, " {}", sentinel.address)?;
        }
        Ok(())
    }
}
