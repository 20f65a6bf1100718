//! One request to the API server, and its errors.

use std::error::Error;
use std::io;
use std::iter::successors;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, RETRY_AFTER};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind};
use lock_record::kit::REQUEST_LIMIT;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::lease::at;

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;
pub(crate) type Body = UnsyncBoxBody<Bytes, BackendError>;

/// A client of the API server, for the Leases of one namespace.
#[async_trait]
pub(crate) trait Api: Send + Sync + 'static {
    /// Sends `call`, and returns when the response headers have arrived.
    async fn open(&self, call: Call) -> Result<Response<Body>, BackendError>;

    /// Sends `call`, and reads the whole response. The number of concurrent calls is limited.
    async fn ask(self: Arc<Self>, call: Call) -> Result<Answer, BackendError>;

    /// Whether the client may retry a request by itself, as `kube::Client` does by default.
    fn retries(&self) -> bool;

    /// The runtime on which the client runs, if it is not the application's.
    fn runtime(&self) -> Option<&Handle> {
        None
    }
}

/// A request about Leases.
pub(crate) struct Call {
    pub(crate) method: Method,
    /// The part of the URL after `/leases`.
    pub(crate) rest: String,
    pub(crate) body: Vec<u8>,
    /// The name of the Lease, or the query of a request that names none.
    pub(crate) lease: String,
}

impl Call {
    pub(crate) fn get(rest: String) -> Self {
        let (method, body, lease) = (
            Method::GET,
            Vec::new(),
            rest.trim_start_matches('/').to_owned(),
        );
        Self {
            method,
            rest,
            body,
            lease,
        }
    }

    pub(crate) fn with_lease(method: Method, rest: String, lease: &Value) -> Self {
        let body = lease.to_string().into_bytes();
        let lease = at(lease, "/metadata/name")
            .as_str()
            .unwrap_or(&rest)
            .to_owned();
        Self {
            method,
            rest,
            body,
            lease,
        }
    }

    pub(crate) fn into_request(self, namespace: &str) -> Result<Request<Vec<u8>>, BackendError> {
        let leases = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases");
        let request = Request::builder().method(self.method);
        let request = request.uri(leases + &self.rest);
        let request = request.header(ACCEPT, "application/json");
        let request = request.header(CONTENT_TYPE, "application/json");
        let invalid = |error| BackendError::new(BackendErrorKind::Invalid, format!("{error}"));
        request.body(self.body).map_err(invalid)
    }
}

#[derive(Clone)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    /// Null if the body is not JSON.
    pub(crate) body: Value,
    /// Set if the server has not handled the request, and asks the client to wait this long.
    pub(crate) retry_after: Option<Duration>,
}

impl Answer {
    pub(crate) async fn of(
        response: impl Future<Output = Result<Response<Body>, BackendError>>,
    ) -> Result<Self, BackendError> {
        let read = async {
            let (header, body) = response.await?.into_parts();
            let body = body.collect().await?.to_bytes();
            let seconds = header.headers.get(RETRY_AFTER);
            let seconds = seconds.filter(|_| header.status == StatusCode::TOO_MANY_REQUESTS);
            let seconds = seconds.and_then(|it| it.to_str().ok()?.parse().ok());
            Ok(Self {
                retry_after: seconds.map(Duration::from_secs),
                status: header.status,
                body: serde_json::from_slice(&body).unwrap_or_default(),
            })
        };
        let late = |late| Err(no_answer(&late));
        timeout(REQUEST_LIMIT, read).await.unwrap_or_else(late)
    }

    /// The object that the server returns, or its error.
    pub(crate) fn into_object(self) -> Result<Value, BackendError> {
        if self.status.is_success() && at(&self.body, "/metadata").is_object() {
            return Ok(self.body);
        }
        Err(self.into_error())
    }

    /// The server's message names the missing permission or namespace.
    pub(crate) fn into_error(self) -> BackendError {
        let (status, message) = (self.status, at(&self.body, "/message").as_str());
        let message = message.unwrap_or("invalid Kubernetes response");
        let message = format!("the API server returned {status}: {message}");
        match status.as_u16() {
            429 if self.retry_after.is_some() => BackendError::transient(message),
            401 => BackendError::permanent(message).with_cause(BackendErrorCause::Credentials).with_advice("check the token or the certificate in the kubeconfig file, or the pod's service account"),
            408 | 429 => BackendError::unknown(message),
            300..500 => BackendError::permanent(message),
            _ => BackendError::unknown(message),
        }
    }
}

/// The error of a request that got no response. Unless TLS has failed, the request may have been
/// applied.
pub(crate) fn no_answer(error: &(dyn Error + 'static)) -> BackendError {
    let cause = cause(error);
    // Match the text: rustls wraps its errors in I/O errors, and is not a dependency when the
    // application supplies the client.
    if cause.starts_with("invalid peer certificate") {
        return BackendError::transient(format!("the API server is not trusted: {cause}"))
            .with_cause(BackendErrorCause::Tls)
            .with_advice("check certificate-authority in the kubeconfig file");
    }
    BackendError::unknown(format!("no response from the API server: {cause}"))
}

/// Maps the error of a read-only request, whose outcome cannot be unknown.
pub(crate) fn not_applied(error: BackendError) -> BackendError {
    match error.kind() {
        BackendErrorKind::Unknown => BackendError::transient(error.to_string()),
        _ => error,
    }
}

/// The cause of `error`, without the details. kube puts lines of the kubeconfig file and the output
/// of credential plugins there.
pub(crate) fn cause(error: &(dyn Error + 'static)) -> String {
    let causes = successors(Some(error), |&error| error.source());
    let first_cause = causes.last().unwrap_or(error);
    let text = first_cause.to_string();
    if first_cause.is::<io::Error>() {
        return text;
    }
    let summary = text.split([':', '\'', '"', '`', '\n']).next();
    summary.unwrap_or_default().trim().to_owned()
}
