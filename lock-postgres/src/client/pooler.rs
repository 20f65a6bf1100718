//! The process ID that distinguishes a direct connection from a pooler.
//!
//! At login, a client gets a process ID for cancelling requests. The server sends the ID of the
//! session's process. A pooler makes one up, because the client may use any of its sessions.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Client;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

/// tokio-postgres exposes this ID only in a cancel request, so this writes one to memory. The
/// request ends with the ID and a key, four bytes each.
pub(super) async fn announced_process(client: &Client) -> Option<i32> {
    let (token, mut request) = (client.cancel_token(), Vec::new());
    let written = token.cancel_query_raw(Recorder(&mut request), NoHandshake);
    written.await.ok()?;
    let id = request.last_chunk::<8>()?.first_chunk()?;
    Some(i32::from_be_bytes(*id))
}

/// A stream that records what is written to it, and accepts the client's request for TLS.
struct Recorder<'a>(&'a mut Vec<u8>);

impl AsyncRead for Recorder<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut b"S".as_slice()).poll_read(context, buffer)
    }
}

impl AsyncWrite for Recorder<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl TlsStream for Recorder<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

/// A no-op replacement for TLS, for a [`Recorder`].
struct NoHandshake;

impl<'a> TlsConnect<Recorder<'a>> for NoHandshake {
    type Stream = Recorder<'a>;
    type Error = !;
    type Future = Ready<Result<Recorder<'a>, !>>;

    fn connect(self, stream: Recorder<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}
