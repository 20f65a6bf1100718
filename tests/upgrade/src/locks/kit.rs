//! `backend::kit`.

use std::fmt::{self, Display};
use std::hash::Hash;
use std::net::SocketAddr;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fencelock::backend::kit::{
    AbortOnDrop, Backoff, Batches, Combiner, Connect, CredentialsSource, HostPort, JobKeys, Open,
    PendingReply, PendingRequest, PerRuntime, Quoted, Reconnecting, Resolver, Silence, Subscribers,
    Subscription, UrlParts,
};
use lock_core::backend::{BackendError, LockKey, Moment, RenewRequest, SharedRuntime, Wakeup, kit};
use tokio::task::{JoinError, JoinHandle};

use crate::{is, returns, sends};

struct Server;

impl Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Quoted("server").fmt(f)
    }
}

impl Connect for Server {
    type Connection = u8;

    async fn connect(&self) -> Result<u8, BackendError> {
        Ok(0)
    }

    fn is_usable(&self, _: &u8) -> bool {
        true
    }
}

type Client = Reconnecting<Server>;
type Connection = Arc<Open<u8>>;

types! {
    AbortOnDrop: Future<Output = Result<(), JoinError>>;
    Backoff: Clone, Default;
    Batches<u8, u8, u8>: ;
    Client: Clone;
    Combiner<u8, u8, u8>: Default;
    CredentialsSource: Clone, RefUnwindSafe, UnwindSafe;
    HostPort: Clone, Display, Eq;
    JobKeys: ;
    Open<u8>: std::ops::Deref<Target = u8>;
    PendingReply<'_, Server>: ;
    PendingRequest<'_>: ;
    PerRuntime<Server>: Default;
    Quoted<'_>: Copy, Display;
    Resolver: Clone, Default;
    Silence: Default;
    Subscribers<Server>: Clone, Default;
    Subscription<Server>: Wakeup;
    UrlParts<'_>: Copy;
}

const _: [Duration; 2] = [CredentialsSource::TIMEOUT, kit::OPERATOR_TIMEOUT];
const _: &str = JobKeys::MARK;
const _: fn(&str) = kit::warn;
const _: fn() -> Result<tokio::runtime::Handle, BackendError> = kit::current_runtime;

functions! {
    Backoff {
        next_pause: fn(&mut Backoff) -> Duration,
        reset: fn(&mut Backoff),
    }
    Client {
        new: fn(Server) -> Client,
        on: fn(SharedRuntime, Server) -> Client,
        connector: fn(&Client) -> &Server,
        current: fn(&Client) -> Option<Connection>,
        discard: fn(&Client, &Connection),
    }
    HostPort { parse: fn(&str, u16) -> Option<HostPort>, }
    JobKeys {
        new: fn(&str, usize) -> JobKeys,
        is_full: fn(&JobKeys) -> bool,
        finish: fn(JobKeys) -> Vec<LockKey>,
    }
    PendingReply<'static, Server> {
        finish: fn(PendingReply<'static, Server>),
        fail: fn(PendingReply<'static, Server>),
    }
    Server {
        hedge_after: fn(&Server) -> Option<Duration>,
        congestion: fn(&Server) -> kit::Congestion,
    }
    Silence {
        end: fn(&Silence),
        continues: fn(&Silence, &Moment) -> bool,
    }
    Subscribers {
        wake: fn(&Subscribers, &str),
        wake_all: fn(&Subscribers),
        keys: fn(&Subscribers) -> Vec<String>,
        contains: fn(&Subscribers, &str) -> bool,
        len: fn(&Subscribers) -> usize,
        is_empty: fn(&Subscribers) -> bool,
    }
    Subscription { data: fn(&Subscription) -> &(), }
}

const fn pending(
    client: &Client,
    open: &Connection,
    sent: Moment,
    request: &PendingRequest<'_>,
) -> bool {
    let reply: PendingReply<'_, Server> = client.pending_reply(open, sent);
    reply.ignore();
    request.is_alone()
}

fn futures(client: &Client, subscription: &Subscription, time: Duration) {
    sends::<Result<Connection, BackendError>>(client.get());
    sends::<Result<Option<Connection>, BackendError>>(client.get_within(time));
    sends::<()>(subscription.woken());
}

fn first<A: Clone, T, E, F: Future<Output = Result<T, E>>>(
    all: &[A],
    connect: impl Fn(A) -> F,
    is_final: impl Fn(&E) -> bool,
) {
    returns::<Result<T, Option<E>>>(kit::first_to_answer(all, Duration::ZERO, connect, is_final));
}

fn credentials<R, E>(ask: impl Fn() -> R + Send + Sync + 'static)
where
    R: Future<Output = Result<(String, String), E>> + Send + 'static,
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    sends::<Result<(String, String), BackendError>>(CredentialsSource::new(ask).ask());
}

fn resolve<L>(lookup: L, host: &str, port: u16, time: Duration)
where
    L: Fn(&str, u16) -> std::io::Result<Vec<SocketAddr>>,
    L: Send + Sync + UnwindSafe + RefUnwindSafe + 'static,
{
    sends::<Result<Vec<SocketAddr>, BackendError>>(Resolver::new(lookup).resolve(host, port, time));
}

fn per_runtime<T: Send + Sync + 'static>(values: &PerRuntime<T>, make: impl FnOnce() -> T) {
    is::<Result<Arc<T>, BackendError>>(values.get(make));
}

fn subscribe<T>(
    all: &Subscribers<T>,
    keys: impl IntoIterator<Item = impl Into<String>>,
    data: T,
    is_meant: impl Fn(&T) -> bool,
) {
    is::<Subscription<T>>(all.subscribe(keys, data));
    is::<bool>(all.wake_if("key", is_meant));
}

fn batches<G, R, A, S, F>(group: G, request: R, store: &S, send: fn(S, G, Vec<R>) -> F)
where
    G: Copy + Ord + Send + Sync + 'static,
    R: Send + 'static,
    A: Send + 'static,
    S: Clone + Send + 'static,
    F: Future<Output = Vec<Result<A, BackendError>>> + Send + 'static,
{
    let batches: Batches<G, R, A> = Batches::new(1_usize).with_max_in_flight(1_usize);
    is::<PendingRequest<'_>>(batches.begin());
    if let Some(answer) = batches.join(group, request, store, send) {
        crate::spawns::<Result<A, BackendError>>(answer);
    }
}

fn combine<G: Clone + Eq + Hash, S, A, H, T, B, F>(
    other: &Combiner<H, T, B>,
    lane: (&LockKey, G),
    step: S,
    send: impl FnOnce(Vec<S>) -> F,
) where
    F: Future<Output = Result<Vec<A>, BackendError>>,
{
    let combiner: Combiner<G, S, A> = Combiner::beside(other);
    is::<bool>(combiner.is_busy(lane.0));
    returns::<Result<A, BackendError>>(combiner.run(lane, step, Duration::ZERO, send));
}

fn timed<T, E, F: Future<Output = Result<T, E>>>(
    attempt: impl Fn() -> F,
    call: impl Future<Output = Result<T, BackendError>>,
) {
    returns::<Result<T, E>>(kit::hedged(Duration::ZERO, 1_usize, attempt));
    returns::<Result<T, BackendError>>(kit::within(Duration::ZERO, call));
}

fn keep_hedging<T, E, F: Future<Output = Result<T, E>>>(attempt: impl Fn() -> F) {
    returns::<Result<T, E>>(kit::keep_hedging(Duration::ZERO, 1_usize, attempt));
}

fn explain_timeout<T>(
    call: impl Future<Output = Result<T, BackendError>>,
    timed_out: impl Fn() -> BackendError,
) {
    returns::<Result<T, BackendError>>(kit::explain_timeout(call, timed_out));
}

fn await_renewals(all: &[RenewRequest<'_>], requests: impl Future, has_answer: impl Fn() -> bool) {
    returns::<()>(kit::await_renewals(all, requests, has_answer));
}

fn job_keys(jobs: &mut JobKeys, keys: impl IntoIterator<Item = impl AsRef<str>>) {
    jobs.extend(keys);
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    kit::lock(mutex)
}

fn abort_on_drop<T>(task: JoinHandle<T>) {
    returns::<Result<T, JoinError>>(AbortOnDrop(task));
}

fn helpers_are_send(combiner: &Combiner<u8, u8, u8>, key: &LockKey, time: Duration) {
    let send = |steps| async { Ok(steps) };
    sends::<Result<u8, BackendError>>(combiner.run((key, 0), 0, time, send));
    sends::<Result<u8, ()>>(kit::hedged(time, 1, || async { Ok(1) }));
    sends::<Result<u8, BackendError>>(kit::within(time, async { Ok(1) }));
    sends::<Result<u8, ()>>(kit::keep_hedging(time, 1, || async { Ok(1) }));
    let timed_out = || BackendError::transient("no answer");
    sends::<Result<u8, BackendError>>(kit::explain_timeout(async { Ok(1) }, timed_out));
    sends::<()>(kit::await_renewals(&[], async {}, || true));
}

fn credentials_file(path: impl AsRef<std::path::Path>) -> std::io::Result<Vec<u8>> {
    kit::read_credentials_file(path)
}

fields! {
    UrlParts<'_> {
        scheme: &str, has_authority: bool, credentials: Option<&str>, hosts: &str, path: &str,
        query: &str,
    }
}

fn url(text: &str, why: impl Display) -> impl Iterator<Item = (&str, &str)> {
    let parts: UrlParts<'_> = UrlParts::split(text);
    is::<Result<(String, Option<String>), BackendError>>(parts.login());
    is::<Result<String, BackendError>>(UrlParts::decode(text));
    is::<BackendError>(kit::invalid_url(why));
    parts.parameters()
}

/// This struct is exhaustive.
const fn host_port(host: String, port: u16) -> HostPort {
    HostPort { host, port }
}

/// These parts are hidden, but the published stores use them with each later version of lock-core.
mod for_published_stores {
    use std::panic::{RefUnwindSafe, UnwindSafe};

    use lock_core::backend::BackendError;
    use lock_core::backend::kit::{self, Boxed, UrlParts, misplaced_password};

    types! { Boxed<'_, u8>: Future<Output = u8>, RefUnwindSafe, UnwindSafe; }

    const _: fn(&str) -> bool = misplaced_password::is_in;
    const _: fn(&str) -> bool = misplaced_password::is_in_credentials;
    const _: fn(UrlParts<'_>) -> bool = misplaced_password::is_in_address;
    const _: fn(&str) -> BackendError = misplaced_password::error;

    fn boxed<'a, F: Future + Send + 'a>(future: F) -> Boxed<'a, F::Output> {
        kit::boxed(future)
    }
}
