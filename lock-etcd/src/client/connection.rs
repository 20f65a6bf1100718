//! gRPC over one connection to one member.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt as _, stream};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::http::uri::{PathAndQuery, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use lock_core::backend::kit::boxed;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Extensions, Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::messages::{Call, Lease, LeaseKeepAlive};
use crate::url::Member;

/// A watch sends nothing, so only pings detect that its connection is unresponsive. etcd closes a
/// connection that sends more than one ping in 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// A range scan may return large values that other applications wrote.
const LARGEST_RESPONSE: usize = 256 << 20;

/// Clones share the connection.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(super) member: Member,
    /// The member's cluster ID, if the member has reported it.
    pub(super) cluster: Option<u64>,
    runtime: Handle,
    sender: Sender,
    origin: Uri,
    metadata: MetadataMap,
}

impl Connection {
    /// The connection runs on the current runtime. Requests can come from any runtime.
    pub(super) async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        scheme: &str,
        member: Member,
    ) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let (requests, mut driver) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .handshake(TokioIo::new(stream))
            .await?;
        let queueing = Arc::<Mutex<()>>::default();
        let sender = Sender {
            requests,
            queueing: Arc::clone(&queueing),
        };
        Handle::current().spawn(boxed(async move {
            let _ = (&mut driver).await;
            // The driver owns the queue of requests.
            let _guard = queueing.lock();
            drop(driver);
        }));
        // With this header, a member that has no leader rejects requests and cancels watches
        // instead of waiting.
        let mut metadata = MetadataMap::new();
        metadata.insert("hasleader", AsciiMetadataValue::from_static("true"));
        Ok(Self {
            origin: format!("{scheme}://{member}").parse()?,
            sender,
            member,
            cluster: None,
            runtime: Handle::current(),
            metadata,
        })
    }

    pub(super) fn set_token(&mut self, token: &str) -> Result<(), Status> {
        let token = AsciiMetadataValue::try_from(token);
        let mut token =
            token.map_err(|_| Status::internal("the auth token is not a valid header value"))?;
        token.set_sensitive(true);
        self.metadata.insert("token", token);
        Ok(())
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.requests.is_closed()
    }

    async fn stream<C: Call>(
        &self,
        requests: impl Stream<Item = C> + Send + 'static,
    ) -> Result<Streaming<C::Response>, Status> {
        let grpc = Grpc::with_origin(self.sender.clone(), self.origin.clone());
        let mut grpc = grpc.max_decoding_message_size(LARGEST_RESPONSE);
        let request = Request::from_parts(self.metadata.clone(), Extensions::new(), requests);
        let path = PathAndQuery::from_static(C::PATH);
        let response = grpc.streaming(request, path, ProstCodec::default()).await?;
        Ok(response.into_inner())
    }

    pub(super) async fn call<C: Call>(&self, request: C) -> Result<C::Response, Status> {
        let mut stream = self.stream(stream::iter([request])).await?;
        let response = stream.message().await?;
        // The status follows the response.
        stream.trailers().await?;
        response.ok_or_else(no_response)
    }

    /// Calls a streaming method. The request stream ends when the returned sender is dropped.
    pub(super) async fn open_stream<C: Call>(
        &self,
        request: C,
    ) -> Result<(Streaming<C::Response>, oneshot::Sender<()>), Status> {
        let (sender, end) = oneshot::channel();
        let until_end = stream::once(end).filter_map(async |_| None);
        Ok((
            self.stream(stream::iter([request]).chain(until_end))
                .await?,
            sender,
        ))
    }

    /// Each lease has its own stream, because etcd serves a stream one message at a time. It stays
    /// open until the response, which `etcd grpc-proxy` would drop otherwise.
    pub(super) async fn keep_alive(&self, id: i64) -> Result<Lease, Status> {
        let (mut stream, _end) = self.open_stream(LeaseKeepAlive { id }).await?;
        let response = stream.message().await?;
        // A dropped stream is reset, and HTTP/2 libraries close a connection with many resets.
        self.runtime.spawn(async move { stream.trailers().await });
        response.ok_or_else(no_response)
    }
}

fn no_response() -> Status {
    Status::unavailable("a response is missing")
}

#[derive(Clone)]
struct Sender {
    requests: SendRequest<Body>,
    /// Held while a request is queued, and while the queue is dropped. hyper never completes a
    /// request that one thread queues while another one drops the queue.
    queueing: Arc<Mutex<()>>,
}

impl tower_service::Service<hyper::Request<Body>> for Sender {
    type Response = hyper::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.requests.poll_ready(context)
    }

    fn call(&mut self, request: hyper::Request<Body>) -> Self::Future {
        let _guard = self.queueing.lock();
        Box::pin(self.requests.send_request(request))
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures_util::FutureExt as _;
    use lock_core::backend::Moment;
    use tokio::io::duplex;
    use tokio::task::yield_now;
    use tower_service::Service as _;

    use super::*;

    /// Sends requests from this thread while their connection closes on another thread.
    fn send_while_a_connection_ends() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().build().unwrap();
        let ((stream, server), host) = (duplex(1024), "a".to_owned());
        let opening = Connection::over(stream, "http", Member { host, port: 1 });
        let connection = runtime.block_on(opening).unwrap();
        drop(server);
        let mut sender = connection.sender.clone();
        let responses: Vec<_> = thread::scope(|scope| {
            scope.spawn(|| {
                while runtime.metrics().num_alive_tasks() > 0 {
                    runtime.block_on(yield_now());
                }
            });
            let open = (0..1000).take_while(|_| !connection.is_closed());
            open.map(|_| sender.call(hyper::Request::default()))
                .collect()
        });
        for response in responses {
            let has_failed = matches!(response.now_or_never(), Some(Err(_)));
            assert!(has_failed, "a request still waits");
        }
    }

    #[test]
    fn a_request_fails_if_its_connection_ends_while_it_is_queued() {
        // Only a few rounds hit the race.
        let start = Moment::now();
        while start.elapsed() < Duration::from_secs(2) {
            send_while_a_connection_ends();
        }
    }
}
