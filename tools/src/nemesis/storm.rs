//! A time of faults, as a function of the seed.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use lock_testkit::nemesis::{Fault, Processes, Schedule, Settings};

use super::link_faults::{LinkFault, Track, draw_track, inject_track};
use super::links::Links;
use super::options::Options;
use super::plan::{LONGEST_ENTRY, LONGEST_ON_ETCD, derive_seed, has_etcd};
use super::servers::Servers;
use crate::Result;

/// The longest storm, in seconds.
const LONGEST: u32 = 20;

/// The faults of one storm.
pub(super) struct Storm {
    pub(super) time: Duration,
    seed: u64,
    /// The faults of the processes, and of a server that the nemesis has started.
    schedule: Schedule,
    /// The faults of each process's network.
    tracks: Vec<Track>,
}

/// The faults that were injected.
#[derive(Default)]
pub(super) struct Injected {
    pub(super) kinds: Vec<&'static str>,
    /// The start and the end of each loss of the server's data.
    pub(super) losses: Vec<(u64, u64)>,
}

impl Storm {
    /// The number of storms that fill the seconds of a run.
    pub(super) const fn planned(options: &Options) -> u32 {
        options.seconds.div_ceil(LONGEST)
    }

    /// Draws the storm with this number, counted from 0.
    pub(super) fn new(options: &Options, number: u32) -> Self {
        let all = Duration::from_secs(options.seconds.into());
        let time = all.checked_div(Self::planned(options)).unwrap_or(all);
        let seed = derive_seed(options.seed, number.into());
        let settings = Settings::new(seed, time, options.processes)
            .with_longest_entry(if options.etcd || has_etcd(&options.urls) {
                LONGEST_ON_ETCD
            } else {
                LONGEST_ENTRY
            })
            .with_restarts(options.restarts)
            .with_lost_data(options.lose_data);
        let mut rng = Rng::with_seed(!seed);
        let track = |_| draw_track(&mut rng, time, options.urls.len());
        let mut tracks: Vec<_> = (0..options.processes).map(track).collect();
        // In the quiet period, one process must replace its silent connections without help.
        if let Some(track) = rng.choice(&mut tracks) {
            track.push((time, LinkFault::SILENCE));
        }
        Self {
            time,
            seed,
            schedule: Schedule::new(&settings),
            tracks,
        }
    }

    /// The faults as text, in the order of their start times.
    pub(super) fn describe(&self, has_server_faults: bool) -> Vec<(Duration, String)> {
        let mut all = Vec::new();
        for (at, fault) in self.schedule.faults() {
            if has_server_faults || matches!(fault, Fault::StopProcess(..) | Fault::KillProcess(..))
            {
                all.push((at, fault.to_string()));
            }
        }
        for (place, track) in self.tracks.iter().enumerate() {
            let faults = track.iter();
            all.extend(faults.map(|(at, fault)| (*at, format!("network {place}: {fault}"))));
        }
        all.sort_by_key(|(at, _)| *at);
        all
    }

    /// Injects all faults, and adds them to `injected`. `networks` has the links of each process.
    /// Returns the flaws that only the servers of the nemesis can show.
    pub(super) async fn inject(
        &self,
        servers: &Servers,
        processes: &mut Processes,
        networks: &[Links],
        injected: &mut Injected,
    ) -> Result<Vec<String>> {
        let tracks = self.tracks.iter().zip(networks);
        let (done, kinds, members) = tokio::join!(
            servers.unleash(&self.schedule, processes),
            join_all(tracks.map(|(track, links)| inject_track(track, links))),
            servers.disturb_members(self.seed, self.time),
        );
        injected.kinds.extend(kinds.concat());
        for done in done? {
            injected.kinds.push(done.fault.kind());
            if done.fault.loses_data() {
                injected.losses.push((done.from, done.to));
            }
        }
        let (kinds, flaws) = members?;
        injected.kinds.extend(kinds);
        Ok(flaws)
    }
}
