//! A request that reaches the server after its connection broke.

use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};

/// How long a delivery waits for the server's response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Data from a client that [`TcpProxy::keep_next`](super::TcpProxy::keep_next) holds back. If it is
/// dropped before it is delivered, the server never gets the data.
#[derive(Debug)]
pub struct LateCopy {
    stage: watch::Receiver<Stage>,
    deliver: Option<oneshot::Sender<()>>,
}

/// What happens to the client's connection when the proxy keeps its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interception {
    /// It closes.
    Cut,
    /// It stays open and silent, and closes when the [`LateCopy`] is dropped.
    Stall,
    /// It continues with the kept data when the [`LateCopy`] is dropped.
    Pause,
}

/// The proxy's side of a [`LateCopy`].
pub(super) struct Trap {
    needle: Vec<u8>,
    /// How many more reads with the needle pass first.
    skips: usize,
    pub(super) interception: Interception,
    stage: watch::Sender<Stage>,
    deliver: oneshot::Receiver<()>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Armed,
    Kept,
    Delivered,
}

pub(super) fn new(needle: &[u8], skips: usize, interception: Interception) -> (Trap, LateCopy) {
    let (stage_sender, stage) = watch::channel(Stage::Armed);
    let (deliver_sender, deliver) = oneshot::channel();
    let trap = Trap {
        needle: needle.to_vec(),
        skips,
        interception,
        stage: stage_sender,
        deliver,
    };
    let deliver = Some(deliver_sender);
    (trap, LateCopy { stage, deliver })
}

impl LateCopy {
    /// Whether the client has sent the data, and was cut off.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        *self.stage.borrow() >= Stage::Kept
    }

    /// Waits until the client has sent the data, and was cut off.
    ///
    /// # Panics
    ///
    /// If the proxy is dropped first.
    pub async fn kept(&mut self) {
        self.reach(Stage::Kept).await;
    }

    /// Sends the data to the server as soon as the proxy has intercepted it. Returns when the
    /// server has begun to respond, has closed the connection, or was silent for 20 s. The
    /// connection to the server stays open until this value is dropped.
    ///
    /// # Panics
    ///
    /// If the proxy is dropped first.
    pub async fn deliver(&mut self) {
        if let Some(deliver) = self.deliver.take() {
            let _ = deliver.send(());
        }
        self.reach(Stage::Delivered).await;
    }

    /// Awaits `call`, and runs `action` concurrently as soon as the data is kept. Returns `None` if
    /// the call ends without that.
    pub(crate) async fn during<T, U>(
        mut self,
        call: impl Future<Output = T>,
        action: impl AsyncFnOnce(Self) -> U,
    ) -> Option<(T, U)> {
        let mut call = pin!(call);
        tokio::select! {
            biased;
            () = self.kept() => {}
            _ = &mut call => return None,
        }
        Some(tokio::join!(call, action(self)))
    }

    async fn reach(&mut self, wanted: Stage) {
        let reached = self.stage.wait_for(|stage| *stage >= wanted).await;
        reached.expect("the proxy must outlive its late copies");
    }
}

impl Trap {
    /// Whether the test has dropped its [`LateCopy`].
    pub(super) fn is_cancelled(&self) -> bool {
        self.stage.is_closed()
    }

    /// Whether the trap keeps `data`. Data that it skips is counted.
    pub(super) fn wants(&mut self, data: &[u8]) -> bool {
        let is_match = self.matches(data);
        let is_skipped = is_match && self.skips > 0;
        self.skips -= usize::from(is_skipped);
        is_match && !is_skipped
    }

    /// Waits until the test lets the kept data pass.
    pub(super) async fn pause(self) {
        self.stage.send_replace(Stage::Kept);
        self.stage.closed().await;
    }

    fn matches(&self, data: &[u8]) -> bool {
        let needle = self.needle.as_slice();
        let hex: String = needle.iter().map(|byte| format!("{byte:02x}")).collect();
        let contains = |needle: &[u8]| data.windows(needle.len()).any(|part| part == needle);
        needle.is_empty() || contains(needle) || contains(hex.as_bytes())
    }

    /// Keeps `data` until the test delivers it to `server`.
    pub(super) async fn keep(mut self, data: &[u8], client: TcpStream, mut server: TcpStream) {
        self.stage.send_replace(Stage::Kept);
        let _client = (self.interception == Interception::Stall).then_some(client);
        // Replies to earlier requests must not count as the response to the copy.
        let mut ignored = [0; 4096];
        let is_wanted = loop {
            tokio::select! {
                biased;
                Ok(1..) = server.read(&mut ignored) => {}
                wanted = &mut self.deliver => break wanted.is_ok(),
            }
        };
        if is_wanted && server.write_all(data).await.is_ok() {
            tokio::select! {
                _ = tokio::time::timeout(ANSWER_TIMEOUT, server.read(&mut ignored)) => {}
                () = self.stage.closed() => {}
            }
        }
        self.stage.send_replace(Stage::Delivered);
        // The first response can be a ping, and gRPC cancels the requests of a closed connection.
        let drain = async { while let Ok(1..) = server.read(&mut ignored).await {} };
        tokio::select! {
            () = drain => {}
            () = self.stage.closed() => {}
        }
    }
}
