//! The backend and its options.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use lock_core::backend::{BackendError, BackendErrorKind};
use lock_record::RecordBackend;

use crate::api::{Answer, Api, Body, BoxError, Call, no_answer};
use crate::lease::is_dns_label;
use crate::store::Leases;
use crate::turns::Turns;

/// Locks on the Leases of one namespace. See the [guide](crate::guide).
///
/// ```
/// # use lock_kubernetes::{KubernetesBackend, lock_core::Locks};
/// # async fn doc(client: kube::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let backend = KubernetesBackend::new("shop", client, |client, request| async move {
///     client.send(request.map(Into::into)).await
/// })?;
/// let locks = Locks::new(backend);
/// let guard = locks.lock("report").acquire().await?;
/// # Ok(()) }
/// ```
///
/// # A narrower Role
///
/// | The Role | Effect |
/// |---|---|
/// | lacks `watch` | Waiters warn once, and poll every 2 s |
/// | lacks `list` | `fencelock list` fails, and so does `fencelock jobs` without `--key` |
/// | has `resourceNames` | It must list the Lease of each lock, the helper Leases of each job, and those that `fencelock check` takes |
/// | lacks `create`, or the quota of Leases is full | A lock works only if its Lease exists, so create that from a manifest without a `spec` |
///
/// A key that is a valid name, such as `shop-operator`, is the name of its Lease. `docs/formats.md`
/// in the repository describes the other names.
///
/// If no Lease can be created, `fencelock check` fails. Everything that needs a new helper Lease
/// (an extra Lease that belongs to a lock) fails too: `once_per`, listing the candidates of an
/// election, and the claim with which an overtaken waiter asks other clients to let it go first.
///
/// Without `create`, the client cannot read the server's clock either, because that takes a dry run
/// of a create. It warns once. To replace a dead holder, a caller then needs a wait that is longer
/// than the ttl. A new process does not see that a `keep_for`, or a helper entry with the state of
/// a scheduled job, has expired, and fencing tokens can repeat after a restore from a backup.
///
/// # Load on the API server
///
/// A waiter watches the Lease. It reads once after each write of the holder, and otherwise every
/// 15 s. With the library's default renewals, one lock causes these requests:
///
/// | An hour of | With a ttl of 30 s | With a ttl of 15 s |
/// |---|---|---|
/// | holding | 360 writes | 720 writes |
/// | waiting | 360 reads and up to 60 dry runs | 720 reads and up to 60 dry runs |
///
/// Each watch has its own connection. Beyond 256 watches of one backend, further waiters poll every
/// 2 s, without a warning, and try to get a watch once a minute.
///
/// After status 429, the client sends fewer requests at a time. It honours `Retry-After` for up to
/// 10 s, or for a second if a renewal may be waiting.
///
/// # Failures
///
/// - After a holder has died, or the period of a `keep_for` has passed, a process that was not
///   waiting finds the lock busy for up to the margin (see `with_margin`) plus 2 s. If the holder's
///   wall clock was ahead, that adds to the delay, but no process waits longer than one ttl.
/// - If a manifest with a `spec` is applied to a Lease, other libraries see a wrong holder. If the
///   `spec` has a `renewTime`, this library sees a wrong holder too.
/// - The application's own client may retry a request. So each write that it reports as failed has
///   an unknown outcome, even a rejected one.
#[derive(Debug)]
pub struct KubernetesBackend(pub(crate) RecordBackend<Leases>);

lock_record::forward_backend!(KubernetesBackend);

impl KubernetesBackend {
    /// Creates a backend on a client that the application provides, such as a `kube::Client` of any
    /// version. It sends nothing yet.
    ///
    /// `send` gets a clone of `client`, and a request with a path but without a server. It adds the
    /// server and the credentials, and returns the response with its body unread. The backend
    /// never reconnects or reconfigures the client.
    ///
    /// **Warning:** the client may retry requests, so a rejected release may have been applied. If
    /// a holder has lost its lock unnoticed, and others have written the Lease four times since,
    /// `run` logs a warning and does not return `Lost`. A backend that was created from a URL
    /// reports that loss.
    ///
    /// ```
    /// use fencelock::KubernetesBackend;
    ///
    /// # fn doc(client: kube::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let leases = KubernetesBackend::new("shop", client, |client, request| async move {
    ///     client.send(request.map(Into::into)).await
    /// })?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Invalid`](BackendErrorKind::Invalid) if `namespace` is not a valid name.
    pub fn new<C, R, B, E>(
        namespace: impl Into<String>,
        client: C,
        send: impl Fn(C, Request<Vec<u8>>) -> R + Send + Sync + 'static,
    ) -> Result<Self, BackendError>
    where
        C: Clone + Send + Sync + 'static,
        R: Future<Output = Result<Response<B>, E>> + Send + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
        E: Into<BoxError>,
    {
        let namespace = checked_namespace(namespace.into())?;
        let send = move |request| {
            let response = send(client.clone(), request);
            async { boxed(response.await) }
        };
        let api = Arc::new(ApplicationClient {
            namespace,
            send,
            turns: Turns::new(),
        });
        Ok(Self(RecordBackend::new(Leases::new(api, None))))
    }

    /// Makes waiters poll instead of opening a watch.
    #[must_use]
    pub fn without_wakeups(mut self) -> Self {
        self.0.store_mut().watches = None;
        self
    }

    /// Sets the *margin*: the tolerated clock skew between the API servers. Default: 2 s.
    ///
    /// **Warning:** with a greater skew, a lock can have two holders.
    ///
    /// The client reads the server's clock once a minute, which adds a round trip to the attempt
    /// that triggers the read.
    #[must_use]
    pub fn with_margin(self, margin: Duration) -> Self {
        Self(self.0.with_margin(margin))
    }

    /// Ignores the clocks of the API servers: an entry expires only after this client has watched
    /// it for its whole ttl. A single attempt then never gets the lock of a holder that died.
    ///
    /// If all clients use this, clock skew between the servers cannot cause a second holder.
    ///
    /// **Warning:** Do not use this option for scheduled jobs. A new process must wait for the
    /// whole duration of a `keep_for`, even if that has already passed, and `once_per` fails with
    /// `LockError::Invalid` after six periods.
    #[must_use]
    pub fn without_stamps(self) -> Self {
        Self(self.0.without_stamps())
    }

    /// Replaces the wall clock, for tests. `now` returns the time since 1970.
    #[doc(hidden)]
    #[must_use]
    pub fn with_wall_clock(mut self, now: fn() -> Duration) -> Self {
        self.0.store_mut().wall_clock = Arc::new(now);
        Self(self.0.with_wall_clock(now))
    }
}

/// A namespace becomes part of a URL path, so it must be a valid name.
pub(crate) fn checked_namespace(namespace: String) -> Result<String, BackendError> {
    if namespace.len() <= 63 && is_dns_label(&namespace) {
        return Ok(namespace);
    }
    let message = "invalid namespace: use up to 63 lowercase letters, digits and dashes";
    Err(BackendError::new(BackendErrorKind::Invalid, message))
}

/// Converts the response of any client to our types.
pub(crate) fn boxed<B>(
    response: Result<Response<B>, impl Into<BoxError>>,
) -> Result<Response<Body>, BackendError>
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let response = response.map_err(|error| no_answer(&*error.into()))?;
    let broken = |error: B::Error| no_answer(&*error.into());
    Ok(response.map(|body| body.map_err(broken).boxed_unsync()))
}

struct ApplicationClient<F> {
    namespace: String,
    send: F,
    turns: Turns,
}

#[async_trait]
impl<F, R> Api for ApplicationClient<F>
where
    F: Fn(Request<Vec<u8>>) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Response<Body>, BackendError>> + Send,
{
    async fn open(&self, call: Call) -> Result<Response<Body>, BackendError> {
        (self.send)(call.into_request(&self.namespace)?).await
    }

    fn retries(&self) -> bool {
        true
    }

    async fn ask(self: Arc<Self>, call: Call) -> Result<Answer, BackendError> {
        self.turns
            .send(call, |call| Answer::of(self.open(call)))
            .await
    }
}
