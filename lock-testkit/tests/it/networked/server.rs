//! The servers of the tiny store. They share one backend, and only the primary uses it.
//!
//! The protocol has one line for each message:
//!
//! | Request | Answer |
//! |---|---|
//! | `login PASSWORD` | `ok`, `refused`, or `read-only` from a server that is not the primary |
//! | `run NUMBER TEXT` | `ok` after the job with this number has run, `read-only`, or `denied` |
//! | `force NUMBER TEXT` | `ok` after the job has run. A server that is not the primary runs it on data of its own |
//! | `listen` | `wake` after each job that may free a lock, and `ok` or `read-only` in between |

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::broken::{Broken, Flaw};

/// What a request does. It stays in this process, so that nothing needs a wire format.
pub(super) type Job = Arc<dyn Fn(Broken) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

pub(super) struct Store {
    pub(super) backend: Broken,
    /// The data of a server that is not the primary.
    diverged: Broken,
    pub(super) is_restored: AtomicBool,
    pub(super) jobs: Mutex<Vec<Job>>,
    pub(super) primary: AtomicUsize,
    pub(super) password: Mutex<String>,
    /// For each further user, whether it has its permissions.
    pub(super) users: Mutex<HashMap<String, bool>>,
    /// The releases at each server.
    releases: [watch::Sender<()>; 2],
}

impl Store {
    pub(super) fn new(flaw: Flaw) -> Arc<Self> {
        Arc::new(Self {
            backend: Broken::new(flaw),
            diverged: Broken::new(flaw),
            is_restored: AtomicBool::new(false),
            jobs: Mutex::default(),
            primary: AtomicUsize::new(0),
            password: Mutex::default(),
            users: Mutex::default(),
            releases: Default::default(),
        })
    }

    /// Starts the server with this number, and returns its port. It ends with the runtime.
    pub(super) async fn listen(self: &Arc<Self>, server: usize) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, store) = (listener.local_addr().unwrap().port(), Arc::clone(self));
        Handle::current().spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                Handle::current().spawn(Arc::clone(&store).serve(server, Wire::new(stream)));
            }
        });
        port
    }

    async fn serve(self: Arc<Self>, server: usize, mut wire: Wire) -> Option<()> {
        let role = || match self.primary.load(Ordering::SeqCst) == server {
            true => "ok",
            false => "read-only",
        };
        let (mut user, may) = (None, |name: &str| {
            self.users.lock().unwrap().get(name).copied()
        });
        loop {
            let line = wire.receive().await?;
            let mut answer = role();
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["login", name] if may(name).is_some() => user = Some(name.to_owned()),
                ["run", ..] if user.as_deref().is_some_and(|it| may(it) != Some(true)) => {
                    answer = "denied";
                }
                ["login", password] if password != *self.password.lock().unwrap() => {
                    answer = "refused";
                }
                [verb @ ("run" | "force"), number, kind, ..]
                    if answer == "ok" || verb == "force" =>
                {
                    let number: usize = number.parse().unwrap();
                    let job = Arc::clone(&self.jobs.lock().unwrap()[number]);
                    let data = if answer == "ok" {
                        &self.backend
                    } else {
                        &self.diverged
                    };
                    job(data.clone()).await;
                    answer = "ok";
                    if ["release", "leave"].contains(&kind) {
                        self.releases[server].send_replace(());
                    }
                }
                ["listen"] => break,
                _ => {}
            }
            wire.send(answer).await?;
        }
        let (mut releases, mut message) = (self.releases[server].subscribe(), role());
        loop {
            wire.send(message).await?;
            let release = timeout(Duration::from_millis(500), releases.changed()).await;
            message = if release.is_ok() { "wake" } else { role() };
        }
    }
}

/// One end of a connection. Its methods return `None` if it is closed.
pub(super) struct Wire(BufReader<TcpStream>);

impl Wire {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self(BufReader::new(stream))
    }

    pub(super) async fn send(&mut self, line: &str) -> Option<()> {
        self.0.write_all(format!("{line}\n").as_bytes()).await.ok()
    }

    pub(super) async fn receive(&mut self) -> Option<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).await.ok()?;
        line.strip_suffix('\n').map(str::to_owned)
    }

    pub(super) async fn ask(&mut self, line: &str) -> Option<String> {
        self.send(line).await?;
        self.receive().await
    }

    /// Only between requests.
    pub(super) fn is_closed(&self) -> bool {
        matches!(self.0.get_ref().try_read(&mut [0]), Ok(0))
    }
}
