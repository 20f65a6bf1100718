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
use crate::request_limiter::RequestLimiter;
use crate::store::Leases;

/// A lock backend that stores locks in the Kubernetes Lease objects of one namespace. See the
/// [guide](crate::guide).
///
/// ```
/// # use lock_kubernetes::{KubernetesBackend, lock_core::Locks};
/// # #[fixtures::example(kubernetes)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let file = kube::config::Kubeconfig::read_from("/kubeconfig")?;
/// # let mut config = kube::Config::try_from(file)?;
/// # config.proxy_url = None;
/// // kube panics without this line if the program has two crypto providers.
/// let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
/// let client = kube::Client::try_from(config)?;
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
/// If a lock's key is a valid Kubernetes name, such as `shop-operator`, its Lease has the same
/// name. `docs/formats.md` in the repository describes how the Leases of other keys are named.
///
/// A client that cannot create Leases can still use a lock whose Lease exists. But `fencelock
/// check` fails, and so do the features that create helper Leases:
///
/// - `once_per`;
/// - listing the candidates of an election;
/// - starvation protection, which lets a waiter ask other processes to let it acquire the lock
///   next.
///
/// The client reads the server's clock by creating a Lease as a dry run. So if its Role lacks the
/// verb `create`, it cannot read that clock, and logs one warning. This has three effects:
///
/// - A caller must wait for longer than the ttl to get the lock of a dead holder.
/// - A newly started process cannot tell that an existing entry has already expired. This affects
///   locks that were kept with `keep_for`, and the entries that store the state of scheduled jobs.
/// - Fencing tokens can repeat after the cluster is restored from a backup.
///
/// # Load on the API server
///
/// A waiter watches the Lease. It reads the Lease once after each write of the holder, and every
/// 15 s if there is no write. With the library's default renewals, one lock causes these requests:
///
/// | An hour of | With a ttl of 30 s | With a ttl of 15 s |
/// |---|---|---|
/// | holding | 360 writes | 720 writes |
/// | waiting | 360 reads and up to 60 dry runs | 720 reads and up to 60 dry runs |
///
/// Each watch has its own connection. If a backend already has 256 watches, further waiters poll
/// every 2 s, without a warning, and try to get a watch once a minute.
///
/// After a response with HTTP status 429 (Too Many Requests), the client sends fewer concurrent
/// requests. It waits as long as the `Retry-After` header asks, but at most 10 s. If the wait could
/// delay the renewal of a lock, it waits at most 1 s.
///
/// # Failures
///
/// - An expired lock can stay busy for a process that was not already waiting for it. This happens
///   after a holder has died, or after a `keep_for` has ended. Normally, the extra delay is at most
///   the tolerated clock skew (see `with_margin`) plus 2 s. If the holder's wall clock was ahead,
///   the delay can be longer, up to one ttl.
/// - If you apply a manifest with a `spec` to a Lease, other libraries see a wrong holder. If the
///   `spec` has a `renewTime`, this library sees a wrong holder too.
/// - If the application passes its own Kubernetes client to `new`, every failed write has an
///   unknown outcome, because that client may retry requests internally. Even if the server
///   rejected the last try, it may have applied an earlier one.
#[derive(Debug)]
pub struct KubernetesBackend(pub(crate) RecordBackend<Leases>);

lock_record::forward_backend!(KubernetesBackend);

impl KubernetesBackend {
    /// Creates a backend on a client that the application provides, such as a `kube::Client` of any
    /// version. It sends nothing yet.
    ///
    /// The backend calls the function `send` for each HTTP request, and passes a clone of `client`
    /// and the request, whose URI has only a path and a query. `send` must add the server's address
    /// and the credentials, send the request, and return the response with its body unread. The
    /// backend never reconnects or reconfigures the client.
    ///
    /// A provided client may retry requests internally, so a rejected write does not prove that a
    /// lock was lost. Each release therefore reads the `Lease` first. A backend that was created
    /// from a URL saves that request.
    ///
    /// ```
    /// use fencelock::KubernetesBackend;
    ///
    /// # #[fixtures::example(kubernetes)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let file = kube::config::Kubeconfig::read_from("/kubeconfig")?;
    /// # let mut config = kube::Config::try_from(file)?;
    /// # config.proxy_url = None;
    /// // kube panics without this line if the program has two crypto providers.
    /// let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    /// let client = kube::Client::try_from(config)?;
    /// let leases = KubernetesBackend::new("shop", client, |client, request| async move {
    ///     client.send(request.map(Into::into)).await
    /// })?;
    /// # fixtures::examples::take_a_lock_on(leases).await }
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
            limiter: RequestLimiter::new(),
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
    /// If the clocks of the servers differ by more than the margin, a lock can have two holders.
    ///
    /// The client reads the server's clock once a minute, which adds a round trip to the attempt
    /// that triggers the read.
    #[must_use]
    pub fn with_margin(self, margin: Duration) -> Self {
        Self(self.0.with_margin(margin))
    }

    /// Ignores the clocks of the API servers: this client treats an entry as expired only after it
    /// has seen the entry go unrenewed for a whole ttl. So a caller that makes a single attempt and
    /// does not wait never gets the lock of a holder that died.
    ///
    /// If all clients use this option, clock skew between the servers cannot cause a second holder.
    ///
    /// Without the server's timestamps, a new process cannot tell how old an entry is. So it waits
    /// for the whole period of `keep_for` again, and `once_per` fails with `LockError::Invalid`.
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
    limiter: RequestLimiter,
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
        self.limiter
            .send(call, |call| Answer::of(self.open(call)))
            .await
    }
}
