//! A `RecordStore` on memcached's text protocol, and its tests.
//!
//! **Warning:** memcached evicts items and loses them in a restart, so it is unfit for real locks.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::{BackendError, LockKey};
use lock_record::{Draft, RecordBackend, RecordStore, Stored, WriteOutcome, hashed_name};
use sha1_smol::{Digest, Sha1};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// The client of one server.
#[derive(Debug)]
pub struct Memcached {
    address: String,
}

impl Memcached {
    /// Creates a backend for the server at `host:port`. The store has no clock.
    pub fn backend(address: String) -> RecordBackend<Self> {
        RecordBackend::new(Self { address }).without_stamps()
    }
}

#[async_trait]
impl RecordStore for Memcached {
    // A hash of the text. memcached's CAS numbers begin again after a restart, so an old holder
    // could remember the number of the next holder's record.
    type Version = Digest;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<Digest>>, BackendError> {
        let mut connection = Connection::open(&self.address).await?;
        let item = connection.gets(&hashed_name(key)).await?;
        Ok(item.map(|item| {
            let version = version_of(&item.text);
            Stored::new(Some(item.text), version, None)
        }))
    }

    // This client never retries a request, so a rejected write was certainly not applied.
    fn proves_rejections(&self) -> bool {
        true
    }

    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&Digest>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<Digest>, BackendError> {
        let (name, text) = (hashed_name(key), draft.text);
        // `gets` and `cas` share a connection, so no restart can come between them.
        let mut connection = Connection::open(&self.address).await?;
        // The zeros mean no flags and no expiry. A record must outlive its lock.
        let command = match expected {
            None => format!("add {name} 0 0 {}", text.len()),
            Some(expected) => match connection.gets(&name).await? {
                Some(item) if version_of(&item.text) == *expected => {
                    format!("cas {name} 0 0 {} {}", text.len(), item.cas)
                }
                _ => return Ok(WriteOutcome::Rejected),
            },
        };
        // From here on, the write may be applied even if no reply arrives.
        let request = format!("{command}\r\n{text}");
        let reply = limited(connection.send(&request)).await;
        match reply
            .map_err(|error| BackendError::unknown(error.to_string()))?
            .as_str()
        {
            "STORED" => Ok(WriteOutcome::Applied(version_of(text))),
            "NOT_STORED" | "EXISTS" | "NOT_FOUND" => Ok(WriteOutcome::Rejected),
            // The reply may quote the record, which must not appear in an error.
            _ => Err(BackendError::unknown("unexpected reply to a write")),
        }
    }
}

fn version_of(text: &str) -> Digest {
    Sha1::from(text).digest()
}

struct Item {
    text: String,
    cas: String,
}

/// Each call has its own connection, so a dropped call cannot leave its reply to the next one.
struct Connection(BufReader<TcpStream>);

impl Connection {
    async fn open(address: &str) -> Result<Self, BackendError> {
        let stream = limited(TcpStream::connect(address))
            .await
            .map_err(not_applied)?;
        // Otherwise each closed connection would block a local port for a minute.
        stream.set_zero_linger().map_err(not_applied)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Reads an item. The reply is `END`, after `VALUE <name> <flags> <length> <cas>` and the text.
    async fn gets(&mut self, name: &str) -> Result<Option<Item>, BackendError> {
        let item = limited(async {
            let header = self.send(&format!("gets {name}")).await?;
            let (length, cas) = match header.split(' ').collect::<Vec<_>>()[..] {
                ["END"] => return Ok(None),
                ["VALUE", _, _, length, cas] => (length.parse(), cas.to_owned()),
                _ => return Err(io::Error::other("unexpected reply to a read")),
            };
            let mut bytes = Vec::new();
            let mut value = (&mut self.0).take(length.map_err(io::Error::other)?);
            value.read_to_end(&mut bytes).await?;
            // These fail if the connection has closed in the middle of the text.
            self.read_line().await?;
            self.read_line().await?;
            let text = String::from_utf8_lossy(&bytes).into_owned();
            Ok(Some(Item { text, cas }))
        });
        item.await.map_err(not_applied)
    }

    /// Sends a request, and returns the first line of the reply.
    async fn send(&mut self, request: &str) -> io::Result<String> {
        self.0
            .write_all(format!("{request}\r\n").as_bytes())
            .await?;
        self.read_line().await
    }

    async fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        let line = line.strip_suffix("\r\n").map(str::to_owned);
        line.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

/// Each request needs a timeout, because a connection can stay silent forever.
async fn limited<T>(request: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(Duration::from_secs(10), request).await?
}

/// The error of a step that changes nothing in the store.
fn not_applied(error: io::Error) -> BackendError {
    BackendError::transient(format!("cannot read from memcached: {error}"))
}

#[cfg(all(test, unix))]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use super::*;

    impl lock_testkit::TcpFixture for Memcached {
        type Backend = RecordBackend<Self>;

        fn command(port: u16, _directory: &Path) -> Command {
            let mut command = Command::new("memcached");
            // memcached needs `-u` if it runs as root, and ignores it otherwise.
            command.args(["-l", "127.0.0.1", "-p", &port.to_string(), "-u", "nobody"]);
            command
        }

        async fn connect(port: u16) -> Result<Self::Backend, BackendError> {
            Ok(Self::backend(format!("127.0.0.1:{port}")))
        }

        // Optional: deletes a record without the clients' knowledge.
        async fn evict(port: u16, key: &LockKey) -> bool {
            let mut connection = Connection::open(&format!("127.0.0.1:{port}"))
                .await
                .unwrap();
            connection
                .send(&format!("delete {}", hashed_name(key)))
                .await
                .is_ok()
        }
    }

    lock_testkit::backend_tests!(server = Memcached);
}
