//! Restart phases: Redis loses its data under holders that the storms lack. Some have a ttl far
//! above the recovery pause, and some block their runtimes.
//!
//! Each holder has a client and a prefix of its own, so no other holder's report protects it. Its
//! rival is a new client. Some holders reconnect late, and their rivals ignore the pause. Such a
//! hold can overlap, and must then not end in success.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;
use fencelock::{DistributedLock, FencingToken, Moment};
use futures_util::future::try_join_all;
use lock_testkit::nemesis::now;
use lock_testkit::server::RedisServer;
use lock_testkit::{End, History, Hold};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::sleep;

use super::links::Links;
use super::options::Options;
use super::plan::{QUIET_TTL, milliseconds};
use super::servers::Servers;
use crate::{Result, connect};

/// The name of the fault.
pub(super) const RESTART_PHASE: &str = "restart phase";

/// A run has one phase for this many of its seconds.
const SECONDS_PER_PHASE: u32 = 15;

const LONG_TTL: Duration = Duration::from_secs(600);

/// How often a holder checks its guard, and a rival makes an attempt.
const STEP: Duration = Duration::from_millis(25);

/// What has become of the holds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Survival {
    pub(super) phases: usize,
    /// The holds whose rivals observe the pause, and those of them that have ended in success.
    protected: u32,
    survived: u32,
    /// The holds that a rival without the pause has overlapped, and those of them that have ended
    /// in success.
    overlapped: u32,
    pub(super) false_successes: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Restart {
    Empty,
    /// From a snapshot that is older than the grants.
    FromSnapshot,
    /// Empty, and again during the pause.
    Twice,
}

#[derive(Clone, Copy)]
struct Role {
    ttl: Duration,
    blocks_runtime: bool,
    /// Whether the holder reconnects late, and its rival ignores the pause.
    is_late: bool,
}

struct Holder {
    role: Role,
    prefix: String,
    links: Links,
    /// Returns the hold, and whether its release has succeeded.
    thread: JoinHandle<Result<(Hold, bool)>>,
}

/// Runs the phases, and records the holds that must not overlap in `history`.
pub(super) async fn run(
    servers: &Servers,
    prefix: &str,
    options: &Options,
    history: &History,
) -> Result<Survival> {
    let mut rng = Rng::with_seed(options.seed);
    let mut survival = Survival::default();
    let restarts = [Restart::Empty, Restart::FromSnapshot, Restart::Twice];
    let phases = 0..options.seconds.div_ceil(SECONDS_PER_PHASE);
    for (number, restart) in phases.zip(restarts.into_iter().cycle()) {
        let prefix = format!("{prefix}restart:{number}:");
        run_phase(servers, &prefix, restart, &mut rng, history, &mut survival).await?;
        survival.phases = survival.phases.saturating_add(1);
    }
    Ok(survival)
}

async fn run_phase(
    servers: &Servers,
    prefix: &str,
    restart: Restart,
    rng: &mut Rng,
    history: &History,
    survival: &mut Survival,
) -> Result<()> {
    if restart == Restart::FromSnapshot {
        servers
            .with_redis(|server| drop(server.cli(&["SAVE"])))
            .await?;
    }
    let (end, is_over) = watch::channel(false);
    let holders = roles(restart).enumerate().map(|(number, role)| {
        let prefix = format!("{prefix}{number}:");
        Holder::start(role, prefix, servers.urls(number), is_over.clone())
    });
    let holders = try_join_all(holders).await?;
    // Often longer than the pause, so that a holder has sent no attempt within it.
    sleep(QUIET_TTL.mul_f64(rng.f64() * 1.5)).await;

    let late_holders = holders.iter().filter(|holder| holder.role.is_late);
    let late_proxies = Vec::from_iter(late_holders.flat_map(|holder| holder.links.proxies(None)));
    for proxy in &late_proxies {
        proxy.set_delay(milliseconds(rng, 50, 300));
    }
    if restart == Restart::FromSnapshot {
        servers.with_redis(RedisServer::restart).await?;
    } else {
        servers.with_redis(RedisServer::restart_empty).await?;
    }
    if restart == Restart::Twice {
        sleep(milliseconds(rng, 0, 1500)).await;
        servers.with_redis(RedisServer::restart_empty).await?;
    }
    let rivals = holders.iter().map(|holder| holder.rival(servers.urls(0)));
    let rivals = try_join_all(rivals).await?;
    for proxy in &late_proxies {
        proxy.set_delay(Duration::ZERO);
    }

    end.send_replace(true);
    for (holder, rival) in holders.into_iter().zip(rivals) {
        let (hold, is_success) = holder.thread.await??;
        let count = |count: &mut u32, applies| *count = count.saturating_add(u32::from(applies));
        if holder.role.is_late {
            count(&mut survival.overlapped, rival.is_some());
            count(&mut survival.false_successes, rival.is_some() && is_success);
        } else {
            count(&mut survival.protected, true);
            count(&mut survival.survived, is_success);
            rival
                .into_iter()
                .chain([hold])
                .for_each(|it| history.add(it));
        }
    }
    Ok(())
}

/// Each combination. A second restart destroys the evidence of a rival, so it has no late holder.
fn roles(restart: Restart) -> impl Iterator<Item = Role> {
    let roles = (0..8).map(|bits| Role {
        ttl: if bits & 1 == 0 { LONG_TTL } else { QUIET_TTL },
        blocks_runtime: bits & 2 != 0,
        is_late: bits & 4 != 0,
    });
    roles.filter(move |role| !role.is_late || restart != Restart::Twice)
}

impl Holder {
    /// Starts a thread with its own runtime, and returns when that holds its lock.
    async fn start(
        role: Role,
        prefix: String,
        urls: Vec<String>,
        is_over: watch::Receiver<bool>,
    ) -> Result<Self> {
        let links = Links::start(&urls)?;
        let (granted, is_granted) = oneshot::channel();
        let work = hold(role, prefix.clone(), links.urls.clone(), granted, is_over);
        let thread = spawn_blocking(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build()?.block_on(work)
        });
        if is_granted.await.is_err() {
            let ended = thread.await?;
            return Err(ended.err().unwrap_or_else(|| "no grant".into()));
        }
        Ok(Self {
            role,
            prefix,
            links,
            thread,
        })
    }

    /// Tries the holder's lock until after the pause. Returns the rival's brief hold, if any.
    async fn rival(&self, mut urls: Vec<String>) -> Result<Option<Hold>> {
        for url in urls.iter_mut().filter(|_| self.role.is_late) {
            url.truncate(url.find('?').unwrap_or(url.len()));
            url.push_str("?recovery_pause=0");
        }
        let lock = lock_of(&urls, &self.prefix).await?;
        let start = Moment::now();
        while start.elapsed() < QUIET_TTL.mul_f64(1.25) {
            let called = now();
            if let Ok(guard) = lock.try_acquire().await {
                let mut hold = new_hold(&lock, "rival", called, guard.fencing_token());
                sleep(STEP).await;
                hold.valid_until = now();
                guard.release().await?;
                return Ok(Some(hold));
            }
            sleep(STEP).await;
        }
        Ok(None)
    }
}

/// Holds the lock until the phase is over. The hold lasts until the guard was last seen to be held.
async fn hold(
    role: Role,
    prefix: String,
    urls: Vec<String>,
    granted: oneshot::Sender<()>,
    is_over: watch::Receiver<bool>,
) -> Result<(Hold, bool)> {
    let lock = lock_of(&urls, &prefix).await?.with_ttl(role.ttl);
    let called = now();
    let guard = lock.acquire().await?;
    let mut hold = new_hold(&lock, "holder", called, guard.fencing_token());
    let _ = granted.send(());
    // The sender is dropped if the run fails.
    while is_over.has_changed().is_ok_and(|is_over| !is_over) {
        let checked = now();
        if guard.is_held() {
            hold.valid_until = checked;
        }
        if role.blocks_runtime {
            std::thread::sleep(STEP);
        } else {
            sleep(STEP).await;
        }
    }
    let is_success = guard.release().await.is_ok();
    if !is_success {
        hold.end = End::Lost;
    }
    Ok((hold, is_success))
}

async fn lock_of(urls: &[String], prefix: &str) -> Result<DistributedLock> {
    Ok(connect(urls).await?.locks().with_prefix(prefix).lock("k"))
}

fn new_hold(lock: &DistributedLock, who: &str, called: u64, token: Option<FencingToken>) -> Hold {
    let granted = now();
    Hold {
        key: lock.key().as_str().to_owned(),
        who: who.to_owned(),
        called,
        granted,
        valid_until: granted,
        ended: None,
        end: End::Released,
        token: token.map(FencingToken::get),
    }
}

impl fmt::Display for Survival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = f64::from(self.survived) * 100.0 / f64::from(self.protected.max(1));
        writeln!(
            f,
            "holds that survived a restart: {} of {} ({percent:.0} %)",
            self.survived, self.protected
        )?;
        write!(
            f,
            "holds that a rival without the pause overlapped: {}; successes among them: {}",
            self.overlapped, self.false_successes
        )
    }
}
