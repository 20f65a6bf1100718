//! Three members of etcd. One at a time is killed, stopped or cut off from the others, so there is
//! always a majority. Meanwhile a client of each member holds a lock, which must not be lost.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use fencelock::{LockGuard, Moment};
use lock_testkit::server::EtcdCluster;
use tokio::runtime::Handle;

use crate::{Result, connect};

/// The least ttl with which a lock outlives the loss of a member.
const STEADY_TTL: Duration = Duration::from_secs(10);

/// From less than an election takes, to more than [`STEADY_TTL`].
const FAULT_MILLISECONDS: std::ops::Range<u64> = 500..12_000;

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Stop,
    CutOff,
}

/// Each fault, whether it is for the leader, and its name. They come in turn.
const FAULTS: [(Fault, bool, &str); 6] = [
    (Fault::Stop, true, "leader stopped"),
    (Fault::CutOff, true, "leader cut off"),
    (Fault::Kill, true, "leader killed"),
    (Fault::Stop, false, "follower stopped"),
    (Fault::CutOff, false, "follower cut off"),
    (Fault::Kill, false, "follower killed"),
];

pub(in crate::nemesis) struct Members {
    cluster: Arc<Mutex<EtcdCluster>>,
    /// Each begins with another member.
    urls: [String; 3],
    /// The number of faults so far.
    turn: Arc<AtomicUsize>,
}

impl Members {
    pub(super) fn start() -> Self {
        let cluster = EtcdCluster::start();
        Self {
            urls: [0, 1, 2].map(|first| cluster.url(first)),
            cluster: Arc::new(Mutex::new(cluster)),
            turn: Arc::default(),
        }
    }

    pub(super) fn urls(&self, number: usize) -> Vec<String> {
        self.urls
            .iter()
            .cycle()
            .nth(number)
            .cloned()
            .into_iter()
            .collect()
    }

    /// Injects faults for `time`, and returns their names. Each lock that is lost is a flaw.
    pub(super) async fn disturb(
        &self,
        seed: u64,
        time: Duration,
    ) -> Result<(Vec<&'static str>, Vec<String>)> {
        let guards = self.hold_steady_locks().await?;
        let (cluster, turn) = (Arc::clone(&self.cluster), Arc::clone(&self.turn));
        let faults = Handle::current().spawn_blocking(move || {
            let mut cluster = cluster.lock().unwrap_or_else(PoisonError::into_inner);
            let (mut rng, start, mut names) = (Rng::with_seed(seed), Moment::now(), Vec::new());
            while start.elapsed() < time {
                let next = FAULTS
                    .iter()
                    .cycle()
                    .nth(turn.fetch_add(1, Ordering::Relaxed));
                let Some(&(fault, is_for_leader, name)) = next else {
                    break;
                };
                let step = if is_for_leader { 0 } else { rng.usize(1..3) };
                let member = cluster.leader().saturating_add(step) % 3;
                let lasts = Duration::from_millis(rng.u64(FAULT_MILLISECONDS));
                inject(&mut cluster, fault, member, lasts);
                names.push(name);
                // The member catches up, and the holders renew their locks.
                let _ = cluster.leader();
                sleep(STEADY_TTL.div_f32(3.0));
            }
            names
        });
        let (names, mut flaws) = (faults.await?, Vec::new());
        for guard in guards {
            if let Err(error) = guard.check() {
                flaws.push(format!("with a majority, after {names:?}: {error}"));
            }
        }
        Ok((names, flaws))
    }

    /// With the default renewals and time limits.
    async fn hold_steady_locks(&self) -> Result<Vec<LockGuard>> {
        let mut guards = Vec::new();
        for url in &self.urls {
            let locks = connect(std::slice::from_ref(url)).await?.locks();
            let lock = locks.lock(("steady", fastrand::u64(..)));
            guards.push(lock.with_ttl(STEADY_TTL).acquire().await?);
        }
        Ok(guards)
    }
}

fn inject(cluster: &mut EtcdCluster, fault: Fault, index: usize, lasts: Duration) {
    match (fault, cluster.members.get_mut(index)) {
        (Fault::Kill, Some(member)) => {
            member.stop();
            sleep(lasts);
            member.restart();
        }
        (Fault::Stop, Some(member)) => {
            member.pause();
            sleep(lasts);
            member.resume();
        }
        (Fault::CutOff, _) => {
            cluster.cut_off(Some(index));
            sleep(lasts);
            cluster.cut_off(None);
        }
        (_, None) => {}
    }
}
