//! Contestants take turns, so that other load on the machine affects all of them alike.

use std::time::Duration;

use fencelock::backend::kit::RecoveryPause;
use tokio::runtime::{Builder, Runtime};

use crate::client::Target;
use crate::measure::Spread;
use crate::server::{RedisServer, Reply};

/// What all measurements share.
pub(crate) struct Environment {
    pub(crate) runtime: Runtime,
    pub(crate) server: RedisServer,
    /// Parts of names: only contestants with one of these take part. Empty: all do.
    pub(crate) only: Vec<String>,
}

pub(crate) fn runtime(threads: usize) -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(threads)
        .enable_all()
        .build()
        .expect("a runtime")
}

/// Waits until Redis servers that have just started grant locks immediately. A new server waits for
/// reports, and rounds its uptime to seconds.
pub(crate) fn wait_for_new_servers() {
    std::thread::sleep(RecoveryPause::REPORT_WAIT + Duration::from_secs(1));
}

impl Environment {
    pub(crate) fn admits(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| name.contains(part.as_str()))
    }

    pub(crate) fn target(&self) -> Target {
        Target::new(self.server.url())
    }

    pub(crate) fn server_version(&self) -> String {
        let info = self.server.cli(&["INFO", "server"]).text().to_owned();
        let version = info
            .lines()
            .find_map(|line| line.strip_prefix("redis_version:"));
        version.unwrap_or_default().trim().to_owned()
    }

    /// The CPU time of the server so far, in microseconds.
    pub(crate) fn server_cpu(&self) -> f64 {
        let info = self.server.cli(&["INFO", "cpu"]).text().to_owned();
        let fields = info.lines().filter_map(|line| line.split_once(':'));
        let times = fields.filter(|(name, _)| ["used_cpu_sys", "used_cpu_user"].contains(name));
        times
            .map(|(_, seconds)| seconds.parse::<f64>().expect("a number") * 1e6)
            .sum()
    }

    /// The number of keys that match the pattern `names`.
    pub(crate) fn count(&self, names: &str) -> usize {
        let count = "return #redis.call('KEYS', ARGV[1])";
        let reply = self.server.cli(&["EVAL", count, "0", names]);
        match reply {
            Reply::Integer(count) => usize::try_from(count).unwrap_or_default(),
            other => panic!("expected a number, got {other:?}"),
        }
    }

    /// How many commands with these names the server has run so far.
    pub(crate) fn commands(&self, names: &[&str]) -> u64 {
        let info = self.server.cli(&["INFO", "commandstats"]).text().to_owned();
        let calls = |name: &str| {
            let line = info
                .lines()
                .find_map(|line| line.strip_prefix(&format!("cmdstat_{name}:calls=")))?;
            line.split(',').next()?.parse::<u64>().ok()
        };
        names.iter().filter_map(|name| calls(name)).sum()
    }
}

/// The figures of one contestant in one repetition.
#[derive(Default, Clone)]
pub(crate) struct Sample(Vec<(&'static str, f64)>);

impl Sample {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn set(&mut self, figure: &'static str, value: f64) {
        self.0.push((figure, value));
    }

    fn value(&self, figure: &str) -> Option<f64> {
        let found = self.0.iter().find(|(name, _)| *name == figure)?;
        Some(found.1)
    }
}

/// A contestant in a workload, ready to run.
pub(crate) struct Run<'a> {
    name: String,
    repetition: Box<dyn FnMut() -> Sample + 'a>,
}

impl<'a> Run<'a> {
    pub(crate) fn new(name: String, repetition: impl FnMut() -> Sample + 'a) -> Self {
        Self {
            name,
            repetition: Box::new(repetition),
        }
    }
}

/// The figures of all contestants, by repetition.
pub(crate) struct Outcome {
    pub(crate) title: String,
    contestants: Vec<(String, Vec<Sample>)>,
}

/// Runs all contestants once to warm up, and then `repetitions` times. Each repetition begins with
/// another contestant.
pub(crate) fn rotate(title: &str, mut runs: Vec<Run<'_>>, repetitions: usize) -> Outcome {
    for run in &mut runs {
        (run.repetition)();
    }
    rotate_cold(title, runs, repetitions)
}

/// Like [`rotate`], without the warm-up: for long repetitions that prepare everything themselves.
pub(crate) fn rotate_cold(title: &str, mut runs: Vec<Run<'_>>, repetitions: usize) -> Outcome {
    let mut samples: Vec<Vec<Sample>> = runs.iter().map(|_| Vec::new()).collect();
    for repetition in 0..repetitions {
        for place in 0..runs.len() {
            let index = (repetition + place) % runs.len();
            samples[index].push((runs[index].repetition)());
        }
    }
    let names = runs.into_iter().map(|run| run.name);
    Outcome {
        title: title.to_owned(),
        contestants: names.zip(samples).collect(),
    }
}

impl Outcome {
    /// Adds more repetitions of the same contestants.
    pub(crate) fn followed_by(mut self, more: Self) -> Self {
        for ((_, samples), (_, more)) in self.contestants.iter_mut().zip(more.contestants) {
            samples.extend(more);
        }
        self
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.contestants.iter().map(|(name, _)| name.as_str())
    }

    /// The names of all figures, in the order in which they first appear.
    pub(crate) fn figures(&self) -> Vec<&'static str> {
        let mut figures = Vec::new();
        for (_, samples) in &self.contestants {
            for (figure, _) in samples.iter().flat_map(|sample| &sample.0) {
                if !figures.contains(figure) {
                    figures.push(figure);
                }
            }
        }
        figures
    }

    fn samples(&self, name: &str) -> Option<&[Sample]> {
        let found = self.contestants.iter().find(|(of, _)| of == name)?;
        Some(&found.1)
    }

    pub(crate) fn spread(&self, name: &str, figure: &str) -> Option<Spread> {
        let samples = self.samples(name)?.iter();
        Spread::of(samples.filter_map(|sample| sample.value(figure)).collect())
    }

    /// The figure of `name`, relative to that of `base` in the same repetition.
    pub(crate) fn ratio(&self, name: &str, base: &str, figure: &str) -> Option<Spread> {
        Spread::of(self.ratios(name, base, figure)?)
    }

    /// The ratio of each repetition.
    pub(crate) fn ratios(&self, name: &str, base: &str, figure: &str) -> Option<Vec<f64>> {
        let (samples, bases) = (self.samples(name)?, self.samples(base)?);
        let ratios = samples.iter().zip(bases).filter_map(|(sample, base)| {
            let ratio = sample.value(figure)? / base.value(figure)?;
            ratio.is_finite().then_some(ratio)
        });
        Some(ratios.collect())
    }
}
