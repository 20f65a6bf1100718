//! The faults of the network between one process and its servers.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;
use fencelock::Moment;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::time::{sleep, timeout};

use super::links::{Bait, Links, deliver};
use super::plan::milliseconds;

/// How long a track waits for the server's response to a late copy.
const DELIVERY: Duration = Duration::from_secs(1);

/// The name of the fault that delivers a late copy.
pub(super) const LATE_COPY: &str = "late copy";

/// One fault, on the way to the servers of one URL or of all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LinkFault {
    effect: Effect,
    url: Option<usize>,
    time: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// The delay in each direction.
    Delay(Duration),
    /// The open connections pass nothing any more. Only the client or a cut ends them.
    Silence,
    Cut,
    /// The next request reaches the server when the fault ends.
    LateCopy(Bait),
}

/// The faults of one process and their start times.
pub(super) type Track = Vec<(Duration, LinkFault)>;

impl LinkFault {
    /// Makes all open connections of a process silent.
    pub(super) const SILENCE: Self = Self {
        effect: Effect::Silence,
        url: None,
        time: Duration::ZERO,
    };

    fn draw(rng: &mut Rng, urls: usize) -> Self {
        let (effect, time) = match rng.u32(..10) {
            0 => (Effect::Delay(milliseconds(rng, 100, 400)), (300, 1000)),
            1..3 => (Effect::Delay(milliseconds(rng, 1, 80)), (300, 1500)),
            3 => (Effect::Silence, (0, 0)),
            4..6 => (Effect::Cut, (0, 0)),
            6 => (Effect::LateCopy(Bait::AnyData), (50, 1500)),
            _ => (Effect::LateCopy(Bait::Owner), (50, 1500)),
        };
        Self {
            effect,
            url: (urls > 1 && rng.u32(..3) > 0).then(|| rng.usize(..urls)),
            time: milliseconds(rng, time.0, time.1),
        }
    }

    const fn kind(self) -> &'static str {
        match self.effect {
            Effect::Delay(_) => "process delayed",
            Effect::Silence => "process silenced",
            Effect::Cut => "process cut off",
            Effect::LateCopy(_) => LATE_COPY,
        }
    }

    /// Returns whether the fault has met a proxy and, for a late copy, a request.
    async fn inject(self, links: &Links) -> bool {
        let proxies = || links.proxies(self.url);
        match self.effect {
            Effect::Delay(each_way) => {
                proxies().for_each(|proxy| proxy.set_delay(each_way));
                sleep(self.time).await;
                proxies().for_each(|proxy| proxy.set_delay(Duration::ZERO));
            }
            Effect::Silence => proxies().for_each(TcpProxy::silence),
            Effect::Cut => proxies().for_each(TcpProxy::cut),
            Effect::LateCopy(bait) => {
                let copies = links.keep_next(self.url, bait);
                sleep(self.time).await;
                return timeout(DELIVERY, deliver(copies)).await != Ok(0);
            }
        }
        proxies().next().is_some()
    }
}

impl fmt::Display for LinkFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        if let Some(url) = self.url {
            write!(f, ", at URL {}", url.saturating_add(1))?;
        }
        if let Effect::Delay(each_way) = self.effect {
            write!(f, ", {each_way:?} each way")?;
        }
        if self.time.is_zero() {
            return Ok(());
        }
        write!(f, ", {:?}", self.time)
    }
}

/// Draws faults that follow each other, and end within `time`.
pub(super) fn draw_track(rng: &mut Rng, time: Duration, urls: usize) -> Track {
    let (mut track, mut free) = (Vec::new(), Duration::ZERO);
    loop {
        let at = free.saturating_add(milliseconds(rng, 200, 2500));
        let fault = LinkFault::draw(rng, urls);
        free = at.saturating_add(fault.time);
        if free > time {
            return track;
        }
        track.push((at, fault));
    }
}

/// Injects the faults of `track`, and returns the kinds of those that had an effect.
pub(super) async fn inject_track(track: &Track, links: &Links) -> Vec<&'static str> {
    let (start, mut kinds) = (Moment::now(), Vec::new());
    for (at, fault) in track {
        sleep(at.saturating_sub(start.elapsed())).await;
        if fault.inject(links).await {
            kinds.push(fault.kind());
        }
    }
    kinds
}
