//! A store on the real kit, which sends its requests over the model's network.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::kit::{Connect, LoginPauses, LoginTimeout, Logins, Reconnecting};
use lock_core::{
    AcquireRequest, Attempt, BackendError, Busy, Capabilities, Grant, Holder, LockBackend, LockKey,
    Moment, Owner, Ownership, Place, RenewRequest, Wakeup, Wakeups,
};
use tokio::select;
use tokio::time::sleep;

use super::schedule::Fault::*;
use super::schedule::Shape;
use super::world::{Failure, InFlight, NEVER, Reply, Request, Socket, World, secs};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Design {
    /// Knows the schedule. It sends no request and no login in vain, but has the same engine, and
    /// does not log in before a request needs it. A loss that it avoids counts as avoidable.
    Oracle,
    /// Uses the kit as `lock-postgres` and `lock-redis-core` do.
    Current,
}

#[derive(Clone)]
struct Dialer {
    world: Arc<World>,
    design: Design,
    in_flight: Arc<InFlight>,
    logins: Arc<Logins>,
    redis_limit: LoginTimeout,
}

impl Dialer {
    fn connection_wait(&self) -> Duration {
        secs(if self.world.schedule.shape == Shape::Redis {
            1.0
        } else {
            NEVER
        })
    }

    /// When a connection that was `opened` at that time stops working. Only the oracle asks.
    fn end_of(&self, opened: f64) -> f64 {
        let ends =
            [Silence, Cut, Demotion, BrokenNode, Rotation].map(|it| self.world.hits(it, opened));
        ends.into_iter().fold(NEVER, f64::min)
    }
}

impl fmt::Display for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("model")
    }
}

impl Connect for Dialer {
    type Connection = Socket;

    async fn connect(&self) -> Result<Socket, BackendError> {
        let (world, login) = (&self.world, || self.world.log_in(&self.in_flight));
        match (self.design, world.schedule.shape) {
            (Design::Oracle, _) => loop {
                if !world.login_hangs() {
                    select! { biased;
                        () = world.until(self.end_of(world.now())) => {}
                        socket = login() => if socket.is_ok() {
                            return socket;
                        }
                    }
                }
                sleep(secs(world.schedule.ttl / 300.0)).await;
            },
            (Design::Current, Shape::Postgres) => self.logins.run(self, |_| login()).await,
            (Design::Current, Shape::Redis) => self.redis_limit.run(login(), |_| not_sent()).await,
        }
    }

    fn is_usable(&self, socket: &Socket) -> bool {
        let is_oracle = self.design == Design::Oracle;
        self.world.now()
            < if is_oracle {
                self.end_of(socket.opened)
            } else {
                socket.closes()
            }
    }

    fn hedge_after(&self) -> Option<Duration> {
        match (self.design, self.world.schedule.shape) {
            (Design::Oracle, _) => None,
            (Design::Current, Shape::Postgres) => Some(Logins::PACE),
            (Design::Current, Shape::Redis) => Some(secs(1.0)),
        }
    }
}

fn not_sent() -> BackendError {
    BackendError::transient("no connection")
}

#[derive(Debug, Clone)]
pub(super) struct Store {
    /// Renewals use the last connection, and all other requests the first.
    connections: Vec<Reconnecting<Dialer>>,
    listener: Reconnecting<Dialer>,
}

impl Store {
    pub(super) async fn connect(world: &Arc<World>, design: Design) -> Self {
        let dialer = Dialer {
            world: Arc::clone(world),
            design,
            in_flight: Arc::default(),
            logins: Arc::new(Logins::new(LoginPauses::default(), None)),
            redis_limit: LoginTimeout::growing(secs(10.0)),
        };
        let connection = |_| Reconnecting::new(dialer.clone());
        let store = Self {
            connections: (0..world.schedule.connections()).map(connection).collect(),
            listener: Reconnecting::new(dialer),
        };
        for request in [Request::Ping, Request::Renew(Vec::new())] {
            // A slow login can take longer than a request waits.
            store.connection_for(&request).get().await.unwrap();
            store.send(request).await.unwrap();
        }
        store
    }

    fn world(&self) -> &World {
        &self.listener.connector().world
    }

    fn connection_for(&self, request: &Request) -> &Reconnecting<Dialer> {
        match request {
            Request::Renew(_) => self.connections.last().unwrap(),
            _ => &self.connections[0],
        }
    }

    async fn send(&self, request: Request) -> Result<Vec<bool>, BackendError> {
        let connection = self.connection_for(&request);
        let reply = match connection.connector().design {
            Design::Oracle => loop {
                let open = connection.get().await?;
                select! { biased;
                    () = self.world().until(connection.connector().end_of(open.opened)) => {}
                    reply = open.send(request.clone()) => break reply,
                }
            },
            Design::Current => send_over(connection, request).await?,
        };
        reply.map_err(|failure| match failure {
            Failure::ReadOnly => BackendError::transient("read only"),
            Failure::Denied => BackendError::permanent("permission denied"),
            Failure::Closed | Failure::Unknown => BackendError::unknown("no answer"),
        })
    }
}

async fn send_over(
    connection: &Reconnecting<Dialer>,
    request: Request,
) -> Result<Reply, BackendError> {
    let dialer = connection.connector();
    let open = connection.get_within(dialer.connection_wait()).await?;
    let open = open.ok_or_else(not_sent)?;
    let pending = connection.pending_reply(&open, Moment::now());
    let reply = pending.unless_replaced(open.send(request)).await?;
    if matches!(reply, Err(Failure::Closed | Failure::ReadOnly)) {
        connection.discard(&open);
    }
    match reply {
        Err(Failure::Unknown) => pending.fail(),
        Err(Failure::Denied) => pending.deny(),
        _ => pending.finish(),
    }
    Ok(reply)
}

fn ownership(is_held: bool) -> Ownership {
    if is_held {
        Ownership::Held
    } else {
        Ownership::Absent
    }
}

#[async_trait]
impl LockBackend for Store {
    async fn try_acquire<'a>(&self, it: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let request = Request::Acquire(it.key.clone(), it.owner.clone(), it.ttl);
        Ok(match self.send(request).await?[0] {
            true => Attempt::Granted(Grant::new(None)),
            false => Attempt::Busy(Busy::new(Holder::new())),
        })
    }

    async fn renew<'a>(&self, all: &'a [RenewRequest<'a>]) -> Vec<Result<Ownership, BackendError>> {
        let owned = all
            .iter()
            .map(|it| (it.key.clone(), it.owner.clone(), it.ttl));
        match self.send(Request::Renew(owned.collect())).await {
            Ok(answers) => answers.into_iter().map(|it| Ok(ownership(it))).collect(),
            Err(error) => vec![Err(error); all.len()],
        }
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        Ok(ownership(
            self.send(Request::Release(key.clone(), owner.clone()))
                .await?[0],
        ))
    }

    async fn inspect(&self, _: &LockKey) -> Result<Option<Holder>, BackendError> {
        self.send(Request::Ping).await.map(|_| None)
    }

    fn capabilities(&self) -> Capabilities {
        let merges = self.world().schedule.shape == Shape::Postgres;
        Capabilities::new()
            .with_any_ttl(true)
            .with_wakeups(true)
            .with_merged_renewals(merges)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        Some(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Wakeups for Store {
    async fn subscribe(
        &self,
        key: &LockKey,
        _: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        self.listener.get().await?;
        Ok(Box::new(
            self.world().subscribers.subscribe([key.as_str()], ()),
        ))
    }

    async fn leave(&self, _: &LockKey, _: &Place) -> Result<(), BackendError> {
        Ok(())
    }
}
