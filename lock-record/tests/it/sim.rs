//! A record store in memory, with latency, a coarse clock and faults. A version is the text itself,
//! as an ETag is its hash.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use fastrand::Rng;
use lock_core::backend::kit::Subscribers;
use lock_core::{BackendError, LockKey, Locks, Moment, Place, Wakeup, Wakeups};
use lock_record::{Draft, RecordBackend, RecordStore, Stamp, Stored, WriteOutcome};
use tokio::time::sleep;

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// The true time at the start, since 1970.
const EPOCH: Duration = Duration::from_secs(1_798_000_000);

/// A rule of `RecordStore` that the store breaks.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Flaw {
    LosesWrite,
    CreatesTwice,
    IgnoresVersion,
    SwapsMissing,
    NotAtomic,
    StampsOnlyOnce,
    /// Stamps are rounded down to seconds, and claim to be exact.
    HidesResolution,
    /// The clock advances only once a minute, and claims to count seconds.
    CachesTime,
    /// `now` returns the wall clock of the client.
    ClientClock,
    /// All writes of an entry get the same id.
    DropsWriteIds,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Config {
    /// The mean time of a request and its answer.
    pub(crate) latency: Duration,
    /// The share by which the latency may be above or below its mean.
    pub(crate) jitter: f64,
    pub(crate) has_clock: bool,
    /// Half of the timestamps come from a server that is this much ahead.
    pub(crate) skew: Duration,
    /// The share of applied writes that are answered as refused.
    pub(crate) repeated: f64,
    /// The share of writes that get no answer, and arrive up to 20 s later.
    pub(crate) late: f64,
    /// Whether the store tells which of its rejections are certain.
    pub(crate) has_certain_rejections: bool,
    pub(crate) has_watch: bool,
    pub(crate) flaw: Option<Flaw>,
}

pub(crate) const USUAL: Config = Config {
    latency: Duration::from_millis(30),
    jitter: 0.5,
    has_clock: true,
    skew: Duration::ZERO,
    repeated: 0.0,
    late: 0.0,
    has_certain_rejections: false,
    has_watch: false,
    flaw: None,
};

pub(crate) const CERTAIN: Config = Config {
    has_certain_rejections: true,
    ..USUAL
};

struct Write {
    key: String,
    expected: Option<String>,
    text: String,
    /// A timestamp from before the arrival.
    stamp: Option<Stamp>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) records: HashMap<String, Stored<String>>,
    /// How far the store's clock was set forward.
    pub(crate) jump: Duration,
    pub(crate) is_stopped: bool,
    pub(crate) is_stalled: bool,
    /// How long the answer to the next write takes. It says that the write was refused.
    pub(crate) slow_refusal: Option<Duration>,
    /// How long the next write takes to arrive.
    pub(crate) slow_write: Option<Duration>,
    /// The next write fails with this error, and still arrives after this time. It has the
    /// timestamp of its start, as on MySQL.
    pub(crate) late_write: Option<(BackendError, Duration)>,
    /// The next write is rejected in doubt, and a copy of it arrives after this time.
    pub(crate) late_copy: Option<Duration>,
    /// Reads of this key are never answered.
    pub(crate) silent_key: Option<String>,
    /// Reads, writes and samples of the clock.
    pub(crate) counts: [u32; 3],
    late: Vec<(Duration, Write)>,
}

/// One client's connection to the store.
#[derive(Clone)]
pub(crate) struct Sim {
    config: Config,
    state: Arc<Mutex<State>>,
    rng: Arc<Mutex<Rng>>,
    subscribers: Subscribers,
    start: Moment,
    /// The error of the client's wall clock, in seconds.
    wrong_by: i32,
}

impl Sim {
    pub(crate) fn new(config: Config, seed: u64) -> Self {
        Self {
            config,
            state: Arc::default(),
            rng: Arc::new(Mutex::new(Rng::with_seed(seed))),
            subscribers: Subscribers::default(),
            start: Moment::now(),
            wrong_by: 0,
        }
    }

    /// The backend of a new process, with a wall clock that is wrong by so many seconds.
    pub(crate) fn backend(&self, wrong_by: i32) -> RecordBackend<Self> {
        let mut store = self.clone();
        store.wrong_by = wrong_by;
        RecordBackend::new(store.clone()).with_wall_clock(move || store.wall_clock())
    }

    pub(crate) fn process(&self) -> Locks {
        Locks::new(self.backend(0))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Stores `text` as another program would.
    pub(crate) fn put(&self, key: &str, text: &str) {
        let mut state = self.state();
        let stored = Stored::new(Some(text.to_owned()), text.to_owned(), self.stamp(&state));
        state.records.insert(key.to_owned(), stored);
    }

    pub(crate) fn text(&self, key: &str) -> String {
        self.state().records[key].text.clone().unwrap()
    }

    fn random(&self) -> f64 {
        self.rng.lock().unwrap().f64()
    }

    fn true_time(&self) -> Duration {
        EPOCH + self.start.elapsed()
    }

    fn wall_clock(&self) -> Duration {
        self.true_time() + SECOND * (1_000_000 + self.wrong_by) as u32 - SECOND * 1_000_000
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.config.flaw == Some(flaw)
    }

    fn stamp(&self, state: &State) -> Option<Stamp> {
        let time = self.true_time() + state.jump + self.config.skew.mul_f64(self.random().round());
        let step = if self.has(Flaw::CachesTime) { 60 } else { 1 };
        self.config.has_clock.then(|| Stamp {
            since_epoch: Duration::from_secs(time.as_secs() / step * step),
            resolution: SECOND * u32::from(!self.has(Flaw::HidesResolution)),
        })
    }

    async fn travel(&self) {
        if !self.config.latency.is_zero() {
            let share = 0.5 + self.config.jitter * (self.random() - 0.5);
            sleep(self.config.latency.mul_f64(share)).await;
        }
    }

    async fn call<T>(&self, work: impl FnOnce(&mut State) -> T) -> Result<T, BackendError> {
        if self.state().is_stopped {
            return Err(BackendError::transient("connection refused"));
        }
        self.travel().await;
        while self.state().is_stalled {
            sleep(5 * MS).await;
        }
        let answer = {
            let (mut state, now) = (self.state(), self.true_time());
            let due: Vec<_> = state.late.extract_if(.., |late| late.0 <= now).collect();
            for (_, write) in due {
                self.apply(&mut state, write);
            }
            work(&mut state)
        };
        self.travel().await;
        Ok(answer)
    }

    fn apply(&self, state: &mut State, write: Write) -> Option<String> {
        let old = state.records.get(&write.key);
        let is_accepted = match (old, &write.expected) {
            (None, None) => true,
            (None, Some(_)) => self.has(Flaw::SwapsMissing),
            (Some(_), None) => self.has(Flaw::CreatesTwice),
            (Some(old), Some(it)) => old.version == *it || self.has(Flaw::IgnoresVersion),
        };
        if !is_accepted || self.has(Flaw::LosesWrite) {
            return is_accepted.then_some(write.text);
        }
        let first = old.filter(|_| self.has(Flaw::StampsOnlyOnce));
        let stamp = first.map_or_else(|| self.stamp(state), |old| old.written);
        let mut text = write.text.clone();
        if self.has(Flaw::DropsWriteIds) {
            let mut record: serde_json::Value = serde_json::from_str(&text).unwrap();
            for entry in record["holders"].as_array_mut().unwrap() {
                entry["write"] = "".into();
            }
            text = record.to_string();
        }
        self.subscribers.wake(&write.key);
        let stored = Stored::new(Some(text), write.text.clone(), write.stamp.or(stamp));
        state.records.insert(write.key, stored);
        Some(write.text)
    }
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.config.fmt(f)
    }
}

#[async_trait]
impl RecordStore for Sim {
    type Version = String;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<String>>, BackendError> {
        if self.state().silent_key.as_deref() == Some(key.as_str()) {
            std::future::pending::<()>().await;
        }
        self.state().counts[0] += 1;
        self.call(|state| state.records.get(key.as_str()).cloned())
            .await
    }

    async fn write(
        &self,
        key: &LockKey,
        expected: Option<&String>,
        draft: Draft<'_>,
    ) -> Result<WriteOutcome<String>, BackendError> {
        let write = Write {
            key: key.as_str().to_owned(),
            expected: expected.cloned(),
            text: draft.text.to_owned(),
            stamp: None,
        };
        self.state().counts[1] += 1;
        let late_write = self.state().late_write.take();
        if let Some((error, delay)) = late_write {
            let (stamp, due) = (self.stamp(&self.state()), self.true_time() + delay);
            self.state().late.push((due, Write { stamp, ..write }));
            return Err(error);
        }
        let late_copy = self.state().late_copy.take();
        if let Some(delay) = late_copy {
            self.state().late.push((self.true_time() + delay, write));
            return Ok(WriteOutcome::InDoubt);
        }
        if self.random() < self.config.late {
            let due = self.true_time() + SECOND.mul_f64(20.0 * self.random());
            self.state().late.push((due, write));
            return Err(BackendError::unknown("no answer"));
        }
        if self.has(Flaw::NotAtomic) {
            let version = |state: &State| Some(state.records.get(key.as_str())?.version.clone());
            if version(&self.state()) != write.expected {
                return Ok(WriteOutcome::InDoubt);
            }
            self.travel().await;
            self.put(&write.key, &write.text);
            return Ok(WriteOutcome::Applied(write.text));
        }
        let slow_write = self.state().slow_write.take();
        if let Some(time) = slow_write {
            sleep(time).await;
        }
        let slow_refusal = self.state().slow_refusal.take();
        let version = self.call(|state| self.apply(state, write)).await?;
        if let Some(time) = slow_refusal {
            sleep(time).await;
            return Ok(WriteOutcome::InDoubt);
        }
        Ok(match version {
            Some(version) if self.random() >= self.config.repeated => {
                WriteOutcome::Applied(version)
            }
            None if self.config.has_certain_rejections => WriteOutcome::Rejected,
            _ => WriteOutcome::InDoubt,
        })
    }

    fn proves_rejections(&self) -> bool {
        self.config.has_certain_rejections
    }

    async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        self.state().counts[2] += 1;
        let mut stamp = self.call(|state| self.stamp(state)).await?;
        if let Some(stamp) = stamp.as_mut().filter(|_| self.has(Flaw::ClientClock)) {
            stamp.since_epoch = self.wall_clock();
        }
        Ok(stamp)
    }

    async fn list(&self, _: &str) -> Result<Vec<Stored<String>>, BackendError> {
        self.call(|state| state.records.values().cloned().collect())
            .await
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        self.config.has_watch.then(|| Arc::new(self.clone()) as _)
    }
}

#[async_trait]
impl Wakeups for Sim {
    async fn subscribe(
        &self,
        key: &LockKey,
        _: Option<&Place>,
    ) -> Result<Box<dyn Wakeup>, BackendError> {
        self.call(|_| Box::new(self.subscribers.subscribe([key.as_str()], ())) as _)
            .await
    }

    async fn leave(&self, _: &LockKey, _: &Place) -> Result<(), BackendError> {
        Ok(())
    }
}
