//! The network and the server, with the faults of a schedule.

use std::collections::HashMap;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::kit::{Subscribers, lock};
use lock_core::{BackendError, LockKey, Moment, Owner};
use tokio::runtime::Handle;
use tokio::select;
use tokio::time::sleep;

use super::schedule::Fault::{self, *};
use super::schedule::Schedule;

pub(super) const NEVER: f64 = 1e6;

pub(super) fn secs(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds.max(0.0))
}

pub(super) struct World {
    pub(super) schedule: Schedule,
    start: Moment,
    server: Mutex<Server>,
    pub(super) subscribers: Subscribers,
    pub(super) score: Mutex<Score>,
}

#[derive(Default)]
struct Server {
    entries: HashMap<LockKey, (Owner, f64)>,
    busy_until: f64,
    sockets: usize,
    hung_logins: u32,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Score {
    /// The locks that were lost.
    pub(super) lost: usize,
    pub(super) logins: usize,
    /// The most logins that one client had in flight.
    pub(super) logins_at_once: usize,
    /// The attempts and releases of the traffic that returned an error.
    pub(super) failed_calls: usize,
    /// The longest time in seconds for which the traffic of one client had no successful call.
    pub(super) longest_gap: f64,
}

#[derive(Clone)]
pub(super) enum Request {
    Acquire(LockKey, Owner, Duration),
    /// Renewals that do not shorten.
    Renew(Vec<(LockKey, Owner, Duration)>),
    Release(LockKey, Owner),
    Ping,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Failure {
    Closed,
    ReadOnly,
    Denied,
    Unknown,
}

/// For each lock of a request, whether its owner has it.
pub(super) type Reply = Result<Vec<bool>, Failure>;

/// Has one more reference for each running login of a client.
#[derive(Default)]
pub(super) struct InFlight(Arc<()>);

pub(super) struct Socket {
    world: Arc<World>,
    pub(super) opened: f64,
    /// When the last request arrives, and when it is committed. Requests keep their order.
    last: Arc<Mutex<(f64, f64)>>,
}

impl World {
    pub(super) fn new(schedule: &Schedule) -> Arc<Self> {
        Arc::new(Self {
            schedule: schedule.clone(),
            start: Moment::now(),
            server: Mutex::default(),
            subscribers: Subscribers::default(),
            score: Mutex::default(),
        })
    }

    pub(super) fn now(&self) -> f64 {
        self.start.elapsed().as_secs_f64()
    }

    pub(super) async fn until(&self, time: f64) {
        if time > self.now() {
            sleep(secs(time - self.now()) + Duration::from_nanos(1)).await;
        }
    }

    /// The faults that last now, each with its end.
    fn active(&self) -> impl Iterator<Item = (Fault, f64)> {
        let (now, faults) = (self.now(), self.schedule.faults.iter());
        let active = faults.filter(move |it| (it.1..it.1 + it.2).contains(&now));
        active.map(|it| (it.0, it.1 + it.2))
    }

    /// When `fault` hits a connection that was `opened` at that time.
    pub(super) fn hits(&self, fault: Fault, opened: f64) -> f64 {
        let later = self
            .schedule
            .faults
            .iter()
            .filter(|it| it.0 == fault && it.1 > opened);
        later.map(|it| it.1).fold(NEVER, f64::min)
    }

    /// When the entry of `key` ends.
    pub(super) fn end_of(&self, key: &LockKey) -> Option<f64> {
        lock(&self.server).entries.get(key).map(|it| it.1)
    }

    fn one_way(&self) -> f64 {
        let slow = self.active().find_map(|it| match it.0 {
            RoundTrip(time) => Some(time),
            _ => None,
        });
        slow.unwrap_or(self.schedule.round_trip) / 2.0
    }

    fn apply(&self, request: Request) -> Vec<bool> {
        let (now, entries) = (self.now(), &mut lock(&self.server).entries);
        entries.retain(|_, entry| entry.1 > now);
        match request {
            Request::Acquire(key, owner, ttl) => {
                let entry = (owner.clone(), now + ttl.as_secs_f64());
                vec![entries.entry(key).or_insert(entry).0 == owner]
            }
            Request::Renew(all) => {
                let renew = |(key, owner, ttl): (LockKey, Owner, Duration)| {
                    let own = entries.get_mut(&key).filter(|it| it.0 == owner);
                    own.map(|it| it.1 = it.1.max(now + ttl.as_secs_f64()))
                        .is_some()
                };
                all.into_iter().map(renew).collect()
            }
            Request::Release(key, owner) => {
                self.subscribers.wake(key.as_str());
                let is_own = entries.get(&key).is_some_and(|it| it.0 == owner);
                vec![is_own && entries.remove(&key).is_some()]
            }
            Request::Ping => Vec::new(),
        }
    }

    /// Whether a login that begins now hangs.
    pub(super) fn login_hangs(&self) -> bool {
        let due = self.schedule.faults.iter().map(|it| match it.0 {
            NextLoginsHang(count) if it.1 <= self.now() => count,
            _ => 0,
        });
        let hung = &mut lock(&self.server).hung_logins;
        let is_next = *hung < due.sum();
        *hung += u32::from(is_next);
        is_next || self.active().any(|it| it.0 == LoginsHang)
    }

    pub(super) async fn log_in(
        self: &Arc<Self>,
        in_flight: &InFlight,
    ) -> Result<Socket, BackendError> {
        let counted = Arc::clone(&in_flight.0);
        {
            let mut score = lock(&self.score);
            score.logins += 1;
            score.logins_at_once = score.logins_at_once.max(Arc::strong_count(&counted) - 1);
        }
        if self.login_hangs() {
            pending::<()>().await;
        }
        let (opened, needed) = (
            self.now(),
            self.schedule.clients * self.schedule.connections(),
        );
        sleep(secs(2.0 * self.one_way())).await;
        let mut delay = 0.0;
        for (fault, _) in self.active() {
            match fault {
                LoginsRefused => return Err(BackendError::transient("connection refused")),
                Limit(spare) if lock(&self.server).sockets >= needed + spare => {
                    return Err(BackendError::transient("too many connections"));
                }
                SlowLogins(time) => delay = time,
                _ => {}
            }
        }
        lock(&self.server).sockets += 1;
        let socket = Socket {
            world: Arc::clone(self),
            opened,
            last: Arc::default(),
        };
        sleep(secs(delay + self.schedule.login_delay)).await;
        for _ in 0..self.schedule.login_messages() {
            let reply = socket.send(Request::Ping).await;
            reply.map_err(|_| BackendError::transient("the login has failed"))?;
        }
        Ok(socket)
    }
}

impl Socket {
    /// A silent connection does not learn that it was closed.
    pub(super) fn closes(&self) -> f64 {
        let [cut, silence] = [Cut, Silence].map(|it| self.world.hits(it, self.opened));
        if cut < silence { cut } else { NEVER }
    }

    pub(super) async fn send(&self, request: Request) -> Reply {
        let (world, opened, last) = (Arc::clone(&self.world), self.opened, Arc::clone(&self.last));
        let served = Handle::current().spawn(async move {
            let is_hit = |fault| world.hits(fault, opened) <= world.now();
            let arrival = lock(&last).0.max(world.now() + world.one_way());
            lock(&last).0 = arrival;
            world.until(arrival).await;
            if is_hit(Silence) || is_hit(Cut) {
                return None;
            }
            let stall = world.active().find(|it| it.0 == Stall);
            world.until(stall.map_or(0.0, |it| it.1)).await;
            let is_write = !matches!(request, Request::Ping);
            let mut done = world.now().max(lock(&last).1);
            for (fault, end) in world.active() {
                // A backlog is served at once when its fault ends.
                done = done.max(end.min(match fault {
                    SlowCommits(time) if is_write => done + time,
                    Serial(write, login) if is_write || login > 0.0 => {
                        let busy = &mut lock(&world.server).busy_until;
                        *busy = busy.max(world.now()) + if is_write { write } else { login };
                        *busy
                    }
                    _ => done,
                }));
            }
            lock(&last).1 = done;
            world.until(done).await;
            let is_denied = is_hit(Rotation) || world.active().any(|it| it.0 == MissingPermission);
            let reply = match (is_hit(Demotion), is_hit(BrokenNode)) {
                (true, _) => Err(Failure::ReadOnly),
                (_, true) => Err(Failure::Unknown),
                _ if is_write && is_denied => Err(Failure::Denied),
                _ => Ok(world.apply(request)),
            };
            sleep(secs(world.one_way())).await;
            (!is_hit(Silence)).then_some(reply)
        });
        select! { biased;
            () = self.world.until(self.closes()) => Err(Failure::Closed),
            Ok(Some(reply)) = served => reply,
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        lock(&self.world.server).sockets -= 1;
    }
}
