//! gRPC over one connection to one member.

use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{Stream, stream};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::http::uri::{PathAndQuery, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Extensions, Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::messages::Call;
use crate::url::Member;

/// A watch sends nothing, so only pings show that its connection is silent. etcd closes a
/// connection with more than one ping in 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// A list can meet the large values of other programs.
const LARGEST_RESPONSE: usize = 256 << 20;

pub(crate) struct Connection {
    pub(super) member: Member,
    sender: Sender,
    origin: Uri,
    metadata: MetadataMap,
}

impl Connection {
    /// The connection runs on the current runtime. Requests can come from any.
    pub(super) async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        scheme: &str,
        member: Member,
    ) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let (sender, driver) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .handshake(TokioIo::new(stream))
            .await?;
        Handle::current().spawn(driver);
        // A member that has no leader then refuses requests and ends watches, and does not wait.
        let mut metadata = MetadataMap::new();
        metadata.insert("hasleader", AsciiMetadataValue::from_static("true"));
        Ok(Self {
            origin: format!("{scheme}://{member}").parse()?,
            sender: Sender(sender),
            member,
            metadata,
        })
    }

    pub(super) fn set_token(&mut self, token: &str) -> Result<(), Status> {
        let token = AsciiMetadataValue::try_from(token);
        let mut token = token.map_err(|_| Status::internal("the token is not text"))?;
        token.set_sensitive(true);
        self.metadata.insert("token", token);
        Ok(())
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.0.is_closed()
    }

    pub(super) async fn stream<C: Call>(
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

    /// Sends `requests` in one call, and returns a response for each.
    pub(super) async fn call<C: Call>(&self, requests: Vec<C>) -> Result<Vec<C::Response>, Status> {
        let (count, mut responses) = (requests.len(), Vec::new());
        let mut stream = self.stream(stream::iter(requests)).await?;
        while let Some(response) = stream.message().await? {
            responses.push(response);
        }
        if responses.len() != count {
            return Err(Status::unavailable("a response is missing"));
        }
        Ok(responses)
    }
}

#[derive(Clone)]
struct Sender(SendRequest<Body>);

impl tower_service::Service<hyper::Request<Body>> for Sender {
    type Response = hyper::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: hyper::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
