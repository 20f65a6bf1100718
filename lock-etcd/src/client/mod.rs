//! Sends requests over the one connection of a backend, which runs on the connection thread.
//!
//! A request is retried only after etcd has rejected its auth token, so it is never applied twice.

mod connection;
mod connector;
mod dialer;
mod error;
mod keys;
pub(crate) mod messages;
mod survey;
#[cfg_attr(not(feature = "tls"), path = "no_tls.rs")]
mod tls;

use std::sync::Arc;

use lock_core::backend::kit::{Open, Reconnecting};
use lock_core::backend::{BackendError, Moment, SharedRuntime};
use tokio::sync::oneshot;
use tonic::{Status, Streaming};

use connection::Connection;
pub(crate) use connector::Connector;
pub(crate) use error::Effect;
pub(crate) use keys::Keys;
use messages::{Call, Lease, Watch, WatchResponse};

/// The events of a watch. Dropping this value cancels the watch.
pub(crate) struct Events {
    stream: Streaming<WatchResponse>,
    /// Dropping this ends the request stream. hyper does not cancel a call while that stream is
    /// open.
    _end: oneshot::Sender<()>,
}

impl Events {
    /// Waits for events. Returns false if the watch has ended.
    pub(crate) async fn next(&mut self) -> bool {
        matches!(self.stream.message().await, Ok(Some(events)) if !events.canceled)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Client(Reconnecting<Connector>);

impl Client {
    pub(crate) fn new(runtime: SharedRuntime, connector: Connector) -> Self {
        Self(Reconnecting::on(runtime, connector))
    }

    pub(crate) fn connector(&self) -> &Connector {
        self.0.connector()
    }

    pub(crate) async fn connect(&self) -> Result<(), BackendError> {
        self.0.get().await.map(drop)
    }

    pub(crate) async fn call<C: Call>(
        &self,
        request: C,
        effect: Effect,
    ) -> Result<C::Response, BackendError> {
        let call = |open: Arc<Open<Connection>>| {
            let request = request.clone();
            async move { open.call(request).await }
        };
        self.send(effect, call).await
    }

    pub(crate) async fn keep_alive(&self, id: i64, effect: Effect) -> Result<Lease, BackendError> {
        let call = |open: Arc<Open<Connection>>| async move { open.keep_alive(id).await };
        self.send(effect, call).await
    }

    /// Returns the events of a watch, as soon as etcd has confirmed it.
    pub(crate) async fn watch(&self, watch: &Watch) -> Result<Events, BackendError> {
        let call = |open: Arc<Open<Connection>>| async move {
            let (mut stream, _end) = open.open_stream(watch.clone()).await?;
            match stream.message().await? {
                Some(first) if !first.canceled => Ok(Events { stream, _end }),
                // etcd 3.4 gives the same reason for an expired token as for a missing permission.
                Some(first) => Err(Status::unauthenticated(first.cancel_reason)),
                None => Err(Status::unavailable("the watch stream was closed")),
            }
        };
        self.send(Effect::None, call).await
    }

    async fn send<T, F: Future<Output = Result<T, Status>>>(
        &self,
        effect: Effect,
        call: impl Fn(Arc<Open<Connection>>) -> F,
    ) -> Result<T, BackendError> {
        let mut is_repeated = false;
        loop {
            let open = self.0.get().await?;
            let pending = self.0.pending_reply(&open, Moment::now());
            let answer = pending
                .unless_replaced(Box::pin(call(Arc::clone(&open))))
                .await;
            let answer = answer.unwrap_or_else(|error| Err(Status::cancelled(error.summary())));
            match &answer {
                Err(status) if error::is_unknown(status) => pending.fail(),
                _ => pending.finish(),
            }
            let status = match answer {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            if error::needs_login(&status) {
                self.connector().prefer(&open.member);
            }
            if error::ends_connection(&status) {
                self.0.discard(&open);
            }
            if is_repeated || !error::needs_login(&status) {
                return Err(error::classify(&status, effect, &open.member));
            }
            is_repeated = true;
        }
    }
}
