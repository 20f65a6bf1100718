//! Sending commands with redis-rs, and what its errors mean.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{Either, FutureExt as _, select};
use lock_redis_core::{Connection, Failure, FailureKind, Replies, Reply, async_trait};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, ErrorKind, RedisError, RedisResult, Value};
use tokio::sync::watch;

use crate::io_task::RunningIo;

/// A connection for many concurrent requests. It never reconnects, and never sends a request twice.
pub(crate) struct Multiplexed {
    pub(crate) connection: MultiplexedConnection,
    /// `None` if redis-rs runs the I/O in its own task.
    pub(crate) _io: Option<RunningIo>,
    /// Set once redis-rs reports the end of the connection, which it does over RESP3.
    pub(crate) has_ended: Arc<AtomicBool>,
    /// Its senders are dropped when the connection closes. `None` if redis-rs does not report that,
    /// which is the case over RESP2 with its own task.
    pub(crate) end: Option<watch::Receiver<()>>,
}

impl Multiplexed {
    fn open(&self) -> Result<MultiplexedConnection, Failure> {
        if self.has_ended.load(Ordering::Relaxed) {
            let text = "the connection was closed";
            return Err(Failure::new(FailureKind::NotSent, text));
        }
        Ok(self.connection.clone())
    }

    /// Waits for the reply, or until the connection closes. A request that one thread queues while
    /// another one closes the connection would otherwise wait for its timeout.
    async fn reply_to<T>(
        &self,
        request: Pin<&mut impl Future<Output = RedisResult<T>>>,
    ) -> Result<T, Failure> {
        let reply = match self.end.clone() {
            None => request.await,
            Some(mut end) => match select(request, pin!(end.changed())).await {
                Either::Left((reply, _)) => reply,
                // The reply may have arrived just before the connection closed.
                Either::Right((_, request)) => request
                    .now_or_never()
                    .unwrap_or_else(|| Err(io::Error::from(io::ErrorKind::BrokenPipe).into())),
            },
        };
        reply.map_err(|error| failure(&error))
    }
}

#[async_trait]
impl Connection for Multiplexed {
    fn is_closed(&self) -> bool {
        let has_ended = |end: &watch::Receiver<()>| end.has_changed().is_err();
        self.has_ended.load(Ordering::Relaxed) || self.end.as_ref().is_some_and(has_ended)
    }

    async fn send(&self, command: &[&str]) -> Result<Reply, Failure> {
        let (mut connection, command) = (self.open()?, to_cmd(command));
        let sent = pin!(connection.send_packed_command(&command));
        to_result(self.reply_to(sent).await?)
    }

    async fn send_all(&self, commands: &[Vec<&str>]) -> Result<Replies, Failure> {
        let mut pipeline = redis::pipe();
        for command in commands {
            pipeline.add_command(to_cmd(command));
        }
        let mut connection = self.open()?;
        let sent = pin!(connection.send_packed_commands(&pipeline, 0, commands.len()));
        let values = self.reply_to(sent).await?;
        Ok(values.into_iter().map(to_result).collect())
    }
}

fn to_result(value: Value) -> Result<Reply, Failure> {
    value
        .extract_error()
        .map(to_reply)
        .map_err(|error| failure(&error))
}

fn to_cmd(command: &[&str]) -> Cmd {
    // Preallocate, because growing the buffer for each argument shows up in profiles.
    let bytes = command.iter().map(|word| word.len()).sum();
    let mut cmd = Cmd::with_capacity(command.len(), bytes);
    cmd.arg(command);
    cmd
}

pub(crate) fn to_reply(value: Value) -> Reply {
    match value {
        Value::Int(number) => Reply::Number(number),
        Value::BulkString(bytes) => Reply::Text(bytes),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => {
            Reply::Text(text.into_bytes())
        }
        Value::Okay => Reply::Text(b"OK".to_vec()),
        Value::Nil => Reply::Nil,
        Value::Array(items) => Reply::List(items.into_iter().map(to_reply).collect()),
        Value::Map(fields) => {
            let parts = fields.into_iter().flat_map(|(key, value)| [key, value]);
            Reply::List(parts.map(to_reply).collect())
        }
        _ => Reply::Other,
    }
}

/// Converts a redis-rs error into a failure.
pub(crate) fn failure(error: &RedisError) -> Failure {
    let (kind, text) = match error.kind() {
        ErrorKind::Server(_) | ErrorKind::Extension => {
            let code = error.code().unwrap_or("ERR");
            let detail = error.detail().unwrap_or_default();
            return Failure::new(FailureKind::ServerError, format!("{code} {detail}"));
        }
        ErrorKind::RESP3NotSupported => return Failure::new(FailureKind::ServerError, "NOPROTO"),
        ErrorKind::AuthenticationFailed => (FailureKind::Auth, ""),
        ErrorKind::InvalidClientConfig => (FailureKind::Config, error.category()),
        // The text of an I/O error comes from the OS. Other errors may quote what was received.
        ErrorKind::Io => {
            let kind = if error.is_connection_refusal() {
                FailureKind::NotSent
            } else if error.to_string().starts_with("invalid peer certificate") {
                FailureKind::Config
            } else if error.is_timeout() {
                FailureKind::Timeout
            } else if error.is_unrecoverable_error() {
                FailureKind::Disconnected
            } else {
                FailureKind::Protocol
            };
            return Failure::new(kind, error.to_string()).with_source(error.clone());
        }
        _ if error.is_unrecoverable_error() => (FailureKind::Disconnected, error.category()),
        _ => (FailureKind::Protocol, error.category()),
    };
    Failure::new(kind, text)
}

#[cfg(test)]
mod tests {
    use std::io;

    use redis::make_extension_error;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_stays_in_the_queue_fails_when_the_connection_ends() {
        let settings = redis::RedisConnectionInfo::default().set_skip_set_lib_name();
        let ((socket, _server), (alive, end)) = (tokio::io::duplex(64), watch::channel(()));
        let (connection, _never_polled) =
            MultiplexedConnection::new(&settings, socket).await.unwrap();
        let connection = Multiplexed {
            connection,
            _io: None,
            has_ended: Arc::default(),
            end: Some(end),
        };
        let (reply, ()) = tokio::join!(biased; connection.send(&["PING"]), async { drop(alive) });
        assert_eq!(reply.unwrap_err().kind(), FailureKind::Disconnected);
    }

    #[test]
    fn an_error_of_the_connection_says_whether_the_request_was_sent() {
        let kind = |error: RedisError| failure(&error).kind();
        let io = |error| kind(RedisError::from(io::Error::from(error)));
        assert_eq!(io(io::ErrorKind::ConnectionRefused), FailureKind::NotSent);
        assert_eq!(io(io::ErrorKind::TimedOut), FailureKind::Timeout);
        for error in [
            io::ErrorKind::BrokenPipe,
            io::ErrorKind::ConnectionReset,
            io::ErrorKind::UnexpectedEof,
        ] {
            assert_eq!(io(error), FailureKind::Disconnected, "{error:?}");
        }
        let parse = (ErrorKind::Parse, "odd").into();
        assert_eq!(kind(parse), FailureKind::Disconnected);
        let text = Some("some text".to_owned());
        let error = make_extension_error("OOM".to_owned(), text);
        assert_eq!(kind(error), FailureKind::ServerError);
    }
}
