//! Three replicas of a job with a limit on its starts and a body that watches the stop signal. They
//! are killed and stopped at random, and their store has outages. [`progress`] injects one fault
//! in each period, which must then succeed.

mod progress;

use std::collections::BTreeMap;
use std::sync::Mutex;

use fencelock::backend::HolderDetails;
use fencelock::{ForceRelease as _, JobHandle, LockKey, PeriodGuard};
use futures_util::future::try_join_all;
use tokio::runtime::Handle;

use super::repeat::{MINUTE, into_next, job};
use super::*;

const PER: Per = Per::Minutes15;
const LENGTH: Duration = Duration::from_secs(900);
const MAX_STARTS: u32 = 3;

/// The options under test.
fn options(job: OncePer, window: Window) -> OncePer {
    job.with_offset(window.opens)
        .with_latest_start(window.closes)
        .with_max_starts(MAX_STARTS)
        .with_jitter(MINUTE / 2)
}

/// When the job may start, from the beginning of a period.
#[derive(Debug, Clone, Copy)]
struct Window {
    opens: Duration,
    closes: Duration,
}

/// One run of the body. Its times count from the beginning of the first period.
#[derive(Debug)]
struct Run {
    period: String,
    start: Duration,
    end: Duration,
    /// Whether the store had a success of this period when the run got its lock.
    was_done: bool,
    /// Whether the body has returned the error of the stop signal.
    was_stopped: bool,
}

struct World {
    store: MemoryBackend,
    epoch: Moment,
    runs: Mutex<Vec<Run>>,
    random: Mutex<fastrand::Rng>,
}

/// Records the end of a run, also if its body is dropped.
struct Running<'a>(&'a World, usize);

impl Running<'_> {
    fn update(&self, change: impl FnOnce(&mut Run)) {
        change(&mut self.0.runs.lock().unwrap()[self.1]);
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.update(|run| run.end = self.0.epoch.elapsed());
    }
}

impl World {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            store: crate::store(),
            epoch: Moment::now(),
            runs: Mutex::default(),
            random: Mutex::new(fastrand::Rng::with_seed(lock_testkit::seed())),
        })
    }

    fn below(&self, limit: u32) -> u32 {
        self.random.lock().unwrap().u32(..limit)
    }

    fn begin_run(&self, period: &Period) -> Running<'_> {
        let mut runs = self.runs.lock().unwrap();
        runs.push(Run {
            period: period.to_string(),
            start: self.epoch.elapsed(),
            end: Duration::MAX,
            was_done: false,
            was_stopped: false,
        });
        Running(self, runs.len() - 1)
    }

    async fn enter(&self, guard: &PeriodGuard) -> Running<'_> {
        let running = self.begin_run(guard.period());
        let was_done = self.was_done_before_grant(guard.period()).await;
        running.update(|run| run.was_done = was_done);
        running
    }

    /// After an outage, the note of an earlier success can arrive while a run already has the lock.
    /// So only a note that is older than the lock counts.
    async fn was_done_before_grant(&self, period: &Period) -> bool {
        let job = LockKey::new("job").unwrap();
        let notes = (1..=6).map(|number| job.__helper(&format!("done{number}")).unwrap());
        let keys = Vec::from_iter([job.clone()].into_iter().chain(notes));
        let details = try_join_all(keys.iter().map(|key| self.store.details(key)));
        let details = details.await.unwrap();
        let age = |entry: &HolderDetails| entry.age.unwrap().time;
        let lock_age = details[0].holders.first().map(age);
        let done = format!("done {period} ");
        let mut notes = details[1..].iter().flat_map(|note| &note.holders);
        notes.any(|note| {
            note.holder.label.as_ref().unwrap().starts_with(&done) && Some(age(note)) >= lock_age
        })
    }

    async fn body(&self, guard: &PeriodGuard) -> Result<(), LockError> {
        let running = self.enter(guard).await;
        if let Ok(error) = timeout(self.below(90) * SECOND, guard.stopped()).await {
            running.update(|run| run.was_stopped = true);
            return Err(error);
        }
        match self.below(3) {
            0 => Ok(()),
            _ => Err(LockError::invalid("run", "it fails on purpose")),
        }
    }
}

struct Replica {
    client: MemoryBackend,
    locks: Locks,
    handle: JobHandle,
}

impl Replica {
    fn start(world: &Arc<World>, window: Window) -> Self {
        let world = Arc::clone(world);
        Self::spawn(world.store.client(), |locks| {
            options(job(locks, PER), window).spawn(async move |guard| world.body(guard).await)
        })
    }

    fn spawn(client: MemoryBackend, spawn_job: impl FnOnce(&Locks) -> JobHandle) -> Self {
        let locks = Locks::new(client.clone());
        let handle = spawn_job(&locks);
        Self {
            client,
            locks,
            handle,
        }
    }

    /// The shutdown ends the body, and cannot reach the store.
    async fn kill(self) {
        self.client.partition();
        self.locks.shutdown().await;
    }

    async fn stop(self) {
        self.handle.stop();
        self.locks.drain(20 * SECOND).await;
        self.locks.shutdown().await;
    }
}

/// Returns the runs, and the beginning of each period by its name.
async fn simulate(window: Window, periods: u32) -> (Vec<Run>, BTreeMap<String, Duration>) {
    into_next(PER, Duration::ZERO).await;
    let world = World::new();
    let until = |time: Duration| sleep(time.saturating_sub(world.epoch.elapsed()));
    until(window.opens - SECOND).await;
    let mut replicas = [(); 3].map(|()| Replica::start(&world, window));
    let mut beginnings = BTreeMap::new();
    for beginning in (0..periods).map(|number| number * LENGTH) {
        until(beginning + window.opens).await;
        beginnings.insert(Period::now_in(PER, "UTC").unwrap().to_string(), beginning);
        while world.epoch.elapsed() < beginning + window.closes {
            // Half of the faults hit the requests with which a run starts or ends.
            let step = [crate::LATENCY / 2, 3 * SECOND][world.below(2) as usize];
            sleep(world.below(30) * step).await;
            let replica = &mut replicas[world.below(3) as usize];
            let mut replace = || std::mem::replace(replica, Replica::start(&world, window));
            match world.below(5) {
                0 => drop(Handle::current().spawn(replace().kill())),
                1 | 2 => drop(Handle::current().spawn(replace().stop())),
                3 => replica.client.lose_next_reply(),
                _ => outage(&replicas, world.below(45) * SECOND).await,
            }
        }
    }
    for replica in replicas {
        assert!(!replica.handle.has_ended());
        replica.stop().await;
    }
    let runs = std::mem::take(&mut *world.runs.lock().unwrap());
    (runs, beginnings)
}

async fn outage(replicas: &[Replica], time: Duration) {
    for replica in replicas {
        let down = BackendError::transient("down");
        replica.client.fail_until_healed(down);
    }
    sleep(time).await;
    replicas.iter().for_each(|replica| replica.client.heal());
}

#[tokio::test(start_paused = true)]
async fn runs_keep_to_their_limit_and_window_and_never_overlap_or_follow_a_success() {
    fastrand::seed(lock_testkit::seed());
    let periods = if is_long() { 300 } else { 20 };
    let mut stopped_runs = 0;
    let mut periods_at_limit = 0;
    // The second window reaches into the next period.
    for (opens, closes) in [(MINUTE, 7 * MINUTE), (12 * MINUTE, 18 * MINUTE)] {
        let (runs, beginnings) = simulate(Window { opens, closes }, periods).await;
        for pair in runs.windows(2) {
            assert!(pair[0].end <= pair[1].start, "an overlap: {pair:?}");
        }
        let mut counts = BTreeMap::<_, u32>::new();
        for run in &runs {
            let beginning = beginnings[&run.period];
            let window = beginning + opens..beginning + closes;
            assert!(window.contains(&run.start), "{window:?}: {run:?}");
            assert!(!run.was_done, "{run:?}");
            let count = counts.entry(&run.period).or_default();
            assert!(*count < MAX_STARTS, "a start beyond the limit: {run:?}");
            *count += u32::from(!run.was_stopped);
            stopped_runs += u32::from(run.was_stopped);
            periods_at_limit += u32::from(*count == MAX_STARTS);
        }
        assert!(counts.len() * 4 >= beginnings.len() * 3, "{counts:?}");
    }
    println!("{stopped_runs} runs were stopped, and {periods_at_limit} periods reached the limit");
    assert!(stopped_runs > 0 && periods_at_limit > 0);
}
