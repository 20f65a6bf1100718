//! A client library without a server, for tests in virtual time. It grants, renews and releases
//! every lock, and can break the connection at a chosen command.

use std::future::pending;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;

use crate::connect::endpoint::Endpoint;
use crate::driver::{ChannelKind, Client, Connection, Subscription};
use crate::errors::failure::{Failure, FailureKind};
use crate::reply::{Replies, Reply};
use crate::scripts;

/// Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct FakeServer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The name of each command so far. A script has the name of its constant.
    received: Vec<String>,
    /// The name of the next command that fails, and how it fails.
    fault: Option<(String, FailureKind)>,
}

impl FakeServer {
    /// Makes the next command with this name fail, and forgets the commands so far.
    pub(crate) fn fail_next(&self, name: &str, kind: FailureKind) {
        *self.0.lock().unwrap() = State {
            received: Vec::new(),
            fault: Some((name.to_owned(), kind)),
        };
    }

    /// How many commands had this name.
    pub(crate) fn count(&self, name: &str) -> usize {
        let state = self.0.lock().unwrap();
        state.received.iter().filter(|sent| *sent == name).count()
    }

    fn respond(&self, command: &[&str]) -> Result<Reply, Failure> {
        let name = match command {
            ["EVAL" | "EVALSHA", script, ..] => scripts::name_of(script),
            _ => command[0],
        };
        let mut state = self.0.lock().unwrap();
        state.received.push(name.to_owned());
        if let Some((_, kind)) = state.fault.take_if(|(faulty, _)| faulty == name) {
            return Err(Failure::new(kind, "the connection was closed"));
        }
        let text = |text: &str| Reply::Text(text.into());
        Ok(match name {
            "ACQUIRE" => text("granted 7"),
            "ACQUIRE_MANY" => text("granted 7 gg"),
            "RELEASE" => text("released h"),
            "RENEW" => Reply::List(vec![text("renewed"), text("h")]),
            "SETTLE" => Reply::List(vec![text("held")]),
            "FACTS" | "MARKER" | "ROLE" => Reply::List(vec![text("hidden")]),
            "HELLO" => Reply::List(vec![text("id"), Reply::Number(1)]),
            "SET" => text("OK"),
            "TYPE" => text("none"),
            "GETRANGE" => text(""),
            "PTTL" => Reply::Number(-2),
            "DELIFEQ" | "WAIT" => Reply::Number(1),
            _ => Reply::List(vec![text("absent")]),
        })
    }
}

#[async_trait]
impl Client for FakeServer {
    fn feature(&self) -> &'static str {
        "fake"
    }

    fn has_tls(&self) -> bool {
        false
    }

    async fn connect(&self, _: &Endpoint) -> Result<Box<dyn Connection>, Failure> {
        Ok(Box::new(self.clone()))
    }

    async fn subscriber(&self, _: &Endpoint, _: ChannelKind) -> Result<Subscription, Failure> {
        pending().await
    }
}

#[async_trait]
impl Connection for FakeServer {
    fn is_closed(&self) -> bool {
        false
    }

    async fn send(&self, command: &[&str]) -> Result<Reply, Failure> {
        // Concurrent requests overlap, as they do on a network.
        tokio::task::yield_now().await;
        self.respond(command)
    }

    async fn send_all(&self, commands: &[Vec<&str>]) -> Result<Replies, Failure> {
        tokio::task::yield_now().await;
        let replies = commands.iter().map(|command| self.respond(command).map(Ok));
        replies.collect()
    }
}
