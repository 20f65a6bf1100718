//! The server of a [`TcpFixture`](super::TcpFixture).

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use lock_core::{BackendError, Moment};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::Store;
use crate::cases::steps::{BOUND, MILLISECOND};
use crate::deployment::steps::{RECOVERY, new_key};
use crate::server::{Directory, Port, Process};

/// The process is declared first, so that it ends before its directory is removed.
#[derive(Debug)]
pub(super) struct Server {
    process: Mutex<Option<Process>>,
    store: &'static Store,
    command: Command,
    port: Port,
    directory: Directory,
}

impl Server {
    pub(super) async fn start(store: &'static Store) -> Self {
        let (directory, port) = (Directory::new(), Port::free());
        let server = Self {
            process: Mutex::new(None),
            store,
            command: block_in_place(|| (store.command)(port.number(), directory.path())),
            port,
            directory,
        };
        server.restart().await;
        server
    }

    pub(super) const fn port(&self) -> u16 {
        self.port.number()
    }

    /// Kills the server.
    pub(super) fn stop(&self) {
        *self.process() = None;
    }

    /// Kills the server, starts it with its files, and waits until it responds to a client.
    pub(super) async fn restart(&self) {
        block_in_place(|| self.spawn());
        let start = Moment::now();
        while let Err(error) = self.inspect().await {
            assert!(
                start.elapsed() < RECOVERY,
                "the server listens, but a client cannot read a lock that does not exist: {error:?}"
            );
            sleep(50 * MILLISECOND).await;
        }
    }

    pub(super) fn set_paused(&self, is_paused: bool) {
        let process = self.process();
        let process = process.as_ref().expect("the server runs");
        process.set_paused(is_paused);
    }

    fn spawn(&self) {
        self.stop();
        let process = Process::start(&self.command, self.directory.path(), "KILL");
        let mut process = process.expect("sh can be started");
        let address = (Ipv4Addr::LOCALHOST, self.port());
        assert!(
            process.wait_until(|| TcpStream::connect(address).is_ok()),
            "{:?} has exited. It must be installed, and stay in the foreground. Its output:\n{}",
            self.command,
            process.output()
        );
        *self.process() = Some(process);
    }

    async fn inspect(&self) -> Result<(), BackendError> {
        let inspection = async {
            let client = (self.store.connect)(self.port()).await?;
            client.inspect(&new_key()).await.map(drop)
        };
        let result = timeout(BOUND, inspection).await;
        result.unwrap_or_else(|_| Err(BackendError::transient("the call does not return")))
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
