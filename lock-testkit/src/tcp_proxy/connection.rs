//! One connection of the client, and the connection to the server behind it.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Sleep, sleep};

use super::late_copy::{Interception, Trap};
use super::queue::WriteQueue;
use crate::relay::Link;

/// The maximum number of bytes in one read from a socket.
const READ_BYTES: usize = 1 << 16;

/// The maximum number of reads that are on their way in each direction.
const READS_IN_TRANSIT: usize = 4096;

/// Builds the response to the data of one read.
type Answer = fn(&[u8]) -> Vec<u8>;

/// The settings and counters that the proxy shares with its connections.
#[derive(Default)]
pub(super) struct Network {
    delay: Mutex<Duration>,
    handshake_time: Mutex<Duration>,
    queue: Mutex<WriteQueue>,
    traps: Mutex<Vec<Trap>>,
    pub(super) round_trips: AtomicUsize,
    pub(super) bytes_from_server: AtomicUsize,
    /// A change concerns the connections that are open at that time.
    pub(super) answer: watch::Sender<Option<Answer>>,
}

impl Network {
    pub(super) fn delay(&self) -> MutexGuard<'_, Duration> {
        self.delay.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn handshake_time(&self) -> MutexGuard<'_, Duration> {
        self.handshake_time
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn queue(&self) -> MutexGuard<'_, WriteQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn traps(&self) -> MutexGuard<'_, Vec<Trap>> {
        self.traps.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the first trap that wants `data`.
    fn take_trap(&self, data: &[u8]) -> Option<Trap> {
        let mut traps = self.traps();
        traps.retain(|trap| !trap.is_cancelled());
        let index = traps.iter_mut().position(|trap| trap.wants(data))?;
        Some(traps.remove(index))
    }

    /// The timer for data that is sent now. `None` if there is no delay.
    fn transit(&self) -> Option<Sleep> {
        let delay = *self.delay();
        (!delay.is_zero()).then(|| sleep(delay))
    }

    /// Forwards each read after its timer from `arrival`, until `from` ends or `intercept` returns
    /// a trap for a read. The data before that read still arrives.
    async fn forward(
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
        intercept: impl Fn(&[u8]) -> Option<Trap>,
        arrival: impl Fn() -> Option<Sleep>,
        on_arrival: impl Fn(),
    ) -> Option<(Trap, Vec<u8>)> {
        let (sender, mut in_transit) = mpsc::channel(READS_IN_TRANSIT);
        let read = async move {
            let mut buffer = vec![0; READ_BYTES];
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                let data = buffer[..count].to_vec();
                match intercept(&data) {
                    Some(trap) if trap.interception == Interception::Pause => trap.pause().await,
                    Some(trap) => return Some((trap, data)),
                    None => {}
                }
                let _ = sender.send((arrival(), data)).await;
            }
            None
        };
        let write = async {
            while let Some((arrival, data)) = in_transit.recv().await {
                if let Some(arrival) = arrival {
                    arrival.await;
                }
                on_arrival();
                // If the receiver has gone, the other direction ends the connection.
                let _ = to.write_all(&data).await;
            }
        };
        let (trapped, ()) = tokio::join!(read, write);
        if trapped.is_none() {
            let _ = to.shutdown().await;
        }
        trapped
    }

    /// Forwards both directions until the server closes the connection, or a trap wants a request.
    async fn exchange(
        &self,
        client: &mut TcpStream,
        server: &mut TcpStream,
    ) -> Option<(Trap, Vec<u8>)> {
        let handshake_time = *self.handshake_time();
        if !handshake_time.is_zero() {
            sleep(handshake_time).await;
        }
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        let is_answered = AtomicBool::new(true);
        let intercept = |data: &[u8]| {
            if is_answered.swap(false, Ordering::SeqCst) {
                self.round_trips.fetch_add(1, Ordering::SeqCst);
            }
            self.take_trap(data)
        };
        let answered = || is_answered.store(true, Ordering::SeqCst);
        let served = || {
            let transit = self.transit();
            self.queue().push(transit)
        };
        let requests = Self::forward(from_client, to_server, intercept, served, || ());
        let count = |data: &[u8]| {
            self.bytes_from_server
                .fetch_add(data.len(), Ordering::SeqCst);
            None
        };
        let replies = Self::forward(from_server, to_client, count, || self.transit(), answered);
        tokio::select! {
            Some(trapped) = requests => Some(trapped),
            _ = replies => None,
        }
    }
}

/// Serves `client` until the server closes the connection or the proxy cuts it.
pub(super) async fn serve(
    network: Arc<Network>,
    mut client: TcpStream,
    mut server: TcpStream,
    link: Link,
) {
    let mut answer = network.answer.subscribe();
    let exchange = async {
        tokio::select! {
            trapped = network.exchange(&mut client, &mut server) => return trapped,
            _ = answer.changed() => {}
        }
        let (answer, mut buffer) = ((*answer.borrow())?, vec![0; READ_BYTES]);
        while let Ok(count @ 1..) = client.read(&mut buffer).await {
            client.write_all(&answer(&buffer[..count])).await.ok()?;
        }
        None
    };
    let trapped = link.carry(exchange).await;
    if let Some((trap, data)) = trapped.flatten() {
        trap.keep(&data, client, server).await;
    }
}
