//! A connection of tokio-postgres, and the task that reads its messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use lock_core::backend::BackendError;
use lock_core::backend::kit::boxed;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_postgres::{AsyncMessage, Client, Error};

use crate::driver::OnMessage;
use crate::error::Failure;

/// How long a dropped connection waits for its last replies, since it may be unresponsive.
const CLOSING: Duration = Duration::from_secs(3);

/// The server's messages. The client makes progress only while this stream is polled.
pub(super) type Messages = BoxStream<'static, Result<AsyncMessage, Error>>;

pub(super) struct ClientConnection {
    pub(super) client: Client,
    /// How often the server has stopped waiting for a synchronous standby.
    unreplicated: Arc<AtomicU64>,
    /// The task that reads the messages holds the receiver, so each side notices when the other
    /// ends.
    alive: watch::Sender<Option<!>>,
}

impl ClientConnection {
    /// Starts the task of a new connection on the current runtime.
    pub(super) fn start(client: Client, messages: Messages, on_message: OnMessage) -> Self {
        let (alive, mut dropped) = watch::channel(None);
        let unreplicated = Arc::<AtomicU64>::default();
        let reading = read(messages, on_message, Arc::clone(&unreplicated));
        Handle::current().spawn(boxed(async move {
            tokio::select! {
                () = reading => {}
                () = dropped.changed().then(|_| tokio::time::sleep(CLOSING)) => {}
            }
        }));
        Self {
            client,
            unreplicated,
            alive,
        }
    }

    pub(super) async fn closed(&self) {
        self.alive.closed().await;
    }

    /// If the wait for a synchronous standby is cancelled, the server only sends a warning, and a
    /// failover may lose the commit. The warning does not identify a request, so it applies to all
    /// requests in flight.
    pub(super) async fn replicated<T>(
        &self,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let before = self.unreplicated.load(Ordering::Acquire);
        let answer = request.await?;
        if self.unreplicated.load(Ordering::Acquire) != before {
            let text = "the server has committed the request, but its wait for the standby was \
                 cancelled, so the change may not be replicated";
            return Err(BackendError::unknown(text).into());
        }
        Ok(answer)
    }
}

/// Ends when the client is dropped or the connection has failed.
async fn read(mut messages: Messages, mut on_message: OnMessage, unreplicated: Arc<AtomicU64>) {
    while let Some(Ok(message)) = messages.next().await {
        match message {
            AsyncMessage::Notification(it) => on_message(it.process_id().into(), it.payload()),
            // The text of the warning depends on the server's language.
            AsyncMessage::Notice(notice) if notice.routine() == Some("SyncRepWaitForLSN") => {
                unreplicated.fetch_add(1, Ordering::Release);
            }
            _ => {}
        }
    }
}
