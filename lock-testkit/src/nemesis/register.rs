//! A resource that rejects old fencing tokens.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lock_core::{Fence, FencingToken};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};

use crate::checks::history;

/// A resource that several processes write to under their locks. For each key, it rejects a write
/// if it has already admitted one with a greater token.
///
/// It listens on its own port of 127.0.0.1 until it is dropped. [`Writer`] is its client.
///
/// Checking the token and writing are one atomic step, under one mutex. A resource needs nothing
/// else to be safe from stale holders.
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> std::io::Result<()> {
/// use lock_core::FencingToken;
/// use lock_testkit::nemesis::{Register, Writer};
///
/// let register = Register::start().await;
/// let mut writer = Writer::new(register.address());
/// assert!(writer.write("k", "slow", FencingToken::new(7)).await?);
/// assert!(writer.write("k", "next", FencingToken::new(8)).await?);
/// assert!(!writer.write("k", "slow", FencingToken::new(7)).await?);
/// assert_eq!(register.writes().len(), 3);
/// # Ok(())
/// # }
/// ```
pub struct Register {
    state: Arc<Mutex<State>>,
    address: SocketAddr,
    accepting: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    fences: HashMap<String, Fence>,
    writes: Vec<Write>,
}

/// A write that reached the register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The key that was written to.
    pub key: String,
    /// The writer.
    pub who: String,
    /// The fencing token of the write.
    pub token: u64,
    /// When the register decided about the write: nanoseconds on the clock of
    /// [`History::new`](crate::History::new).
    pub at: u64,
    /// Whether the write was admitted. Otherwise it was rejected.
    pub admitted: bool,
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, name, token, at) = (&self.key, &self.who, self.token, self.at);
        write!(f, "{name} wrote to {key:?} with token {token} at {at} ns")
    }
}

impl Register {
    /// Starts a register without writes.
    ///
    /// # Panics
    ///
    /// If no port is free.
    pub async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.expect("a free port on 127.0.0.1");
        let state = Arc::<Mutex<State>>::default();
        Self {
            address: listener.local_addr().expect("a bound socket"),
            accepting: Handle::current().spawn(accept(listener, Arc::clone(&state))),
            state,
        }
    }

    /// The address that writers connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// All writes, in the order of the register's decisions.
    #[must_use]
    pub fn writes(&self) -> Vec<Write> {
        lock(&self.state).writes.clone()
    }
}

impl fmt::Debug for Register {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Register")
            .field("address", &self.address)
            .field("writes", &lock(&self.state).writes.len())
            .finish_non_exhaustive()
    }
}

impl Drop for Register {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl State {
    fn write(&mut self, key: &str, name: &str, token: u64) -> bool {
        let fence = self.fences.entry(key.to_owned()).or_default();
        let admitted = fence.admit(FencingToken::new(token)).is_ok();
        self.writes.push(Write {
            key: key.to_owned(),
            who: name.to_owned(),
            token,
            at: history::now(),
            admitted,
        });
        admitted
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Accepts connections until the task is aborted. That ends all connections too.
async fn accept(listener: TcpListener, state: Arc<Mutex<State>>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => if let Ok((writer, _)) = accepted {
                let state = Arc::clone(&state);
                connections.spawn(async move { serve(writer, &state).await });
            }
        }
    }
}

/// Responds to each line with one line, until the connection ends or a line comes that no
/// [`Writer`] wrote.
async fn serve(writer: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    writer.set_nodelay(true)?;
    let mut writer = BufReader::new(writer);
    let mut line = String::new();
    while writer.read_line(&mut line).await? > 0 && line.ends_with('\n') {
        let parts: Vec<_> = line.trim_end_matches('\n').split('\t').collect();
        let [token, name, key] = parts[..] else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let token = token.parse().map_err(|_| io::ErrorKind::InvalidData)?;
        let admitted = lock(state).write(key, name, token);
        let answer: &[u8] = if admitted {
            b"admitted\n"
        } else {
            b"refused\n"
        };
        writer.write_all(answer).await?;
        line.clear();
    }
    Ok(())
}

/// Writes to a [`Register`], over its own connection, which it opens for the first write.
#[derive(Debug)]
pub struct Writer {
    register: SocketAddr,
    connection: Option<BufReader<TcpStream>>,
}

impl Writer {
    /// Creates a writer for the register at this address.
    #[must_use]
    pub const fn new(register: SocketAddr) -> Self {
        Self {
            register,
            connection: None,
        }
    }

    /// Writes to `key` as `name`, with `token`. Returns whether the write was admitted.
    ///
    /// # Errors
    ///
    /// If the connection fails. The write may or may not have happened.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the write may or may not have happened. The writer can be used
    /// again.
    ///
    /// # Panics
    ///
    /// If `key` or `name` contains a tab or a line break.
    pub async fn write(&mut self, key: &str, name: &str, token: FencingToken) -> io::Result<bool> {
        assert!(
            !key.contains(['\t', '\n']) && !name.contains(['\t', '\n']),
            "`key` and `name` must not contain tabs or line breaks"
        );
        // If this future is dropped, the connection is dropped with it. Otherwise the next call
        // would read the response to this one.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let connection = TcpStream::connect(self.register).await?;
                connection.set_nodelay(true)?;
                BufReader::new(connection)
            }
        };
        connection
            .write_all(format!("{token}\t{name}\t{key}\n").as_bytes())
            .await?;
        let mut answer = String::new();
        connection.read_line(&mut answer).await?;
        let admitted = match answer.as_str() {
            "admitted\n" => true,
            "refused\n" => false,
            _ => return Err(io::ErrorKind::UnexpectedEof.into()),
        };
        self.connection = Some(connection);
        Ok(admitted)
    }
}
