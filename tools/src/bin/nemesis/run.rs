//! A whole run: server, proxy, register, workers, faults and the result.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fencelock::{Locks, RedisBackend};
use lock_core::backend::UNLIMITED;
use lock_testkit::nemesis::{self, Audit, Done, Processes, Register, Schedule, Settings, Write};
use lock_testkit::proxy::Proxy;
use lock_testkit::server::RedisServer;
use lock_testkit::{End, History, Hold};

use super::Result;
use super::plan::{KEYS, LONGEST_ENTRY};
use super::worker::{Broken, Client, PREFIX, Worker};

/// A run of this many seconds has paused processes for longer than their locks last, and they have
/// tried to write afterwards.
const LONG_ENOUGH_FOR_STALE_WRITES: u32 = 20;

/// The longest time that the store keeps a wait queue after the last attempt of a waiter.
const LONGEST_QUEUE: Duration = Duration::from_secs(3);

/// Time limit for workers to end, and for locks to become free, after the last fault.
const PATIENCE: Duration = Duration::from_secs(60);

/// Time limit for an answer of the server after the last fault. Less than the default ttl.
const ANSWER: Duration = Duration::from_secs(20);

/// The options of a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    pub(crate) seconds: u32,
    pub(crate) processes: u32,
    pub(crate) seed: u64,
    pub(crate) lose_data: bool,
    pub(crate) broken: Option<Broken>,
    pub(crate) client: Client,
}

impl Options {
    /// The faults and their times.
    pub(crate) fn schedule(&self) -> Result<Schedule> {
        let time = Duration::from_secs(self.seconds.into());
        let settings = Settings::new(self.seed, time, usize::try_from(self.processes)?)
            .with_longest_entry(LONGEST_ENTRY)
            .with_lost_data(self.lose_data);
        Ok(Schedule::new(&settings))
    }

    /// The command that repeats the run.
    pub(crate) fn command(&self) -> String {
        format!("cargo run --release -p tools --bin nemesis -- {self}")
    }
}

/// The options as arguments.
impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "--seconds {} --processes {} --seed {}",
            self.seconds, self.processes, self.seed
        )?;
        if self.lose_data {
            f.write_str(" --lose-data")?;
        }
        if self.client != Client::Redis {
            write!(f, " --client {}", self.client)?;
        }
        match self.broken {
            None => Ok(()),
            Some(Broken::Lock) => f.write_str(" --broken lock"),
            Some(Broken::Clock) => f.write_str(" --broken clock"),
            Some(Broken::Token) => f.write_str(" --broken token"),
            Some(Broken::Limit) => f.write_str(" --broken limit"),
        }
    }
}

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) options: Options,
    pub(crate) done: Vec<Done>,
    pub(crate) holds: Vec<Hold>,
    /// The number of holds of each kind of lock.
    pub(crate) kinds: BTreeMap<&'static str, usize>,
    pub(crate) writes: Vec<Write>,
    pub(crate) audit: Audit,
    /// Other failures: processes that ended by themselves, entries that were left behind.
    pub(crate) flaws: Vec<String>,
    /// The counts of the workers that were not killed.
    pub(crate) counts: BTreeMap<String, u64>,
    pub(crate) processes: usize,
    /// The folder of the workers' histories, if they were kept.
    pub(crate) folder: Option<PathBuf>,
}

impl Outcome {
    /// Whether every check passed, in a run with enough events.
    pub(crate) fn is_sound(&self) -> bool {
        self.audit.breaches.is_empty() && self.flaws.is_empty() && self.lacks().is_none()
    }

    /// The events that are too few for a meaningful run. The limits are those of a heavily loaded
    /// machine: an idle one has fifty times as many grants, and ten times as many faults.
    pub(crate) fn lacks(&self) -> Option<String> {
        let seconds = usize::try_from(self.options.seconds).unwrap_or(usize::MAX);
        let stale = usize::from(self.options.seconds >= LONG_ENOUGH_FOR_STALE_WRITES);
        [
            ("grants", self.holds.len(), seconds),
            ("faults", self.done.len(), seconds / 4),
            ("stale writes refused", self.refused(), stale),
        ]
        .into_iter()
        .find(|(_, count, least)| count < least)
        .map(|(what, count, least)| format!("{what}: {count}, at least {least} are needed"))
    }

    pub(crate) fn refused(&self) -> usize {
        self.writes.iter().filter(|write| !write.admitted).count()
    }
}

/// Runs the nemesis. `worker` makes a command that calls [`Worker::told`].
pub(crate) async fn run(
    options: Options,
    worker: impl Fn() -> Command + Send + 'static,
) -> Result<Outcome> {
    let server = Arc::new(Mutex::new(RedisServer::start()));
    let (port, direct) = {
        let server = server.lock().unwrap_or_else(PoisonError::into_inner);
        (server.port(), server.url())
    };
    let proxy = Proxy::start(port).await;
    let register = Register::start().await;
    let folder = Folder::new(port)?;
    let (url, address, logs) = (proxy.url(), register.address(), folder.path.clone());
    let start = move |place: usize, generation: u32| {
        let mut command = worker();
        Worker {
            seed: options.seed,
            place,
            generation,
            broken: options.broken,
            client: options.client,
            url: url.clone(),
            register: address,
            log: logs.join(format!("{place}.{generation}.jsonl")),
        }
        .tell(&mut command);
        command
    };
    let mut processes = Processes::start(usize::try_from(options.processes)?, start)?;
    let done = nemesis::unleash(&options.schedule()?, &mut processes, &proxy, &server).await?;
    let count = processes.count();
    let (mut flaws, mut counts) = (Vec::new(), BTreeMap::new());
    match processes.end(PATIENCE).await {
        Ok(outputs) => outputs.iter().for_each(|output| add(output, &mut counts)),
        Err(ended_otherwise) => flaws.extend(ended_otherwise),
    }
    flaws.extend(entries(&server));
    let history = merge(&folder.path, options.broken)?;
    let (holds, writes) = (history.holds(), register.writes());
    flaws.extend(take_all(&direct, &holds).await);
    let losses: Vec<_> = done
        .iter()
        .filter(|done| done.fault.loses_data())
        .map(|done| (done.from, done.to))
        .collect();
    let audit = Audit::of(&history, &writes, &losses);
    let kinds = tally(history.limits().into_iter().map(|at_most| match at_most {
        1 => "exclusive",
        UNLIMITED => "shared",
        _ => "counted",
    }));
    let mut outcome = Outcome {
        options,
        done,
        holds,
        kinds,
        writes,
        audit,
        flaws,
        counts,
        processes: count,
        folder: None,
    };
    if !outcome.is_sound() {
        outcome.folder = Some(folder.keep());
    }
    Ok(outcome)
}

/// Adds the counts that a worker printed: lines of a number and a text. A test program prints other
/// lines too.
fn add(output: &str, counts: &mut BTreeMap<String, u64>) {
    for line in output.lines() {
        if let Some((count, what)) = line.split_once(' ')
            && let Ok(count) = count.parse::<u64>()
        {
            let sum = counts.entry(what.to_owned()).or_default();
            *sum = sum.saturating_add(count);
        }
    }
}

/// The records of all workers.
fn merge(folder: &Path, broken: Option<Broken>) -> Result<History> {
    let merged = History::new();
    for entry in std::fs::read_dir(folder)? {
        merged.read(BufReader::new(File::open(entry?.path())?))?;
    }
    if broken != Some(Broken::Clock) {
        return Ok(merged);
    }
    // These hold a lock until they record its end. A process that was killed holds nothing.
    let finite = History::new();
    for (mut hold, at_most) in merged.holds().into_iter().zip(merged.limits()) {
        if hold.end == End::Open {
            (hold.ended, hold.end) = (Some(hold.granted), End::Lost);
        }
        finite.add_with_limit(hold, at_most);
    }
    Ok(finite)
}

/// The locks of killed workers end with their ttl, and wait queues soon after the last attempt.
fn entries(server: &Mutex<RedisServer>) -> Vec<String> {
    let server = server.lock().unwrap_or_else(PoisonError::into_inner);
    let keys = server.cli(&["KEYS", "*"]);
    let keys = keys.array().iter().map(|key| key.text());
    keys.filter(|key| !key.ends_with(":fence"))
        .filter_map(|key| {
            let left = server.cli(&["PTTL", &key]).integer();
            let longest = if key.ends_with(":queue") {
                LONGEST_QUEUE
            } else {
                LONGEST_ENTRY
            };
            let longest = i64::try_from(longest.as_millis()).unwrap_or(i64::MAX);
            // -2: the key has expired since.
            let ends = left == -2 || (0..=longest).contains(&left);
            (!ends).then(|| format!("the entry {key:?} was left for {left} ms"))
        })
        .collect()
}

/// Checks that another client can take every lock, with a greater fencing token, and that no entry
/// is left afterwards.
async fn take_all(url: &str, holds: &[Hold]) -> Vec<String> {
    let builder = RedisBackend::builder(url).with_connect_timeout(PATIENCE);
    let backend = match builder.with_response_timeout(ANSWER).connect().await {
        Ok(backend) => backend,
        Err(error) => return vec![error.to_string()],
    };
    let locks = Locks::new(backend).with_prefix(PREFIX);
    let locks = locks.with_wait(PATIENCE).with_op_timeout(ANSWER);
    let mut flaws = Vec::new();
    for key in KEYS {
        let tokens = holds.iter().filter(|hold| hold.key == key);
        let greatest = tokens.filter_map(|hold| hold.token).max();
        match locks.lock(key).acquire().await {
            Ok(guard) => {
                let token = guard.fencing_token().map(u64::from);
                if token <= greatest {
                    flaws.push(format!("{key:?}: {token:?} was granted after {greatest:?}"));
                }
                if let Err(error) = guard.release().await {
                    flaws.push(error.to_string());
                }
            }
            Err(error) => flaws.push(format!("in the end: {error}")),
        }
    }
    flaws
}

/// A folder for the workers' histories, removed on drop.
struct Folder {
    path: PathBuf,
    kept: bool,
}

impl Folder {
    /// `number` must be unique in this process.
    fn new(number: u16) -> Result<Self> {
        let name = format!("fencelock-nemesis-{}-{number}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir(&path)
            .map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        Ok(Self { path, kept: false })
    }

    fn keep(mut self) -> PathBuf {
        self.kept = true;
        self.path.clone()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !self.kept {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options {
            seconds, processes, ..
        } = self.options;
        writeln!(
            f,
            "{processes} processes ({} with those that took the place of killed ones), {seconds} s",
            self.processes
        )?;
        let faults = tally(self.done.iter().map(|done| done.fault.kind()));
        writeln!(f, "faults: {} ({})", self.done.len(), list(&faults))?;
        let ended = |end| self.holds.iter().filter(|hold| hold.end == end).count();
        writeln!(
            f,
            "grants: {} ({} given back, {} lost, {} ended with their holders or their validity)",
            self.holds.len(),
            ended(End::Released),
            ended(End::Lost),
            ended(End::Open)
        )?;
        writeln!(f, "grants of each kind: {}", list(&self.kinds))?;
        writeln!(
            f,
            "in processes that were not killed: {}",
            list(&self.counts)
        )?;
        writeln!(
            f,
            "writes: {} admitted, {} stale ones refused",
            self.writes.len().saturating_sub(self.refused()),
            self.refused()
        )?;
        writeln!(
            f,
            "overlaps: {}; breaches at the register: {}; breaches in all: {}; explained by loss of data: {}",
            self.audit.overlaps(),
            self.audit.at_the_register(),
            self.audit.breaches.len(),
            self.audit.explained.len()
        )?;
        for breach in self.audit.breaches.iter().take(5) {
            writeln!(f, "  {breach}")?;
        }
        for flaw in &self.flaws {
            writeln!(f, "  {flaw}")?;
        }
        if let Some(folder) = &self.folder {
            writeln!(f, "histories: {}", folder.display())?;
        }
        if !self.audit.breaches.is_empty() || !self.flaws.is_empty() {
            return f.write_str("NOT SOUND");
        }
        match self.lacks() {
            Some(what) => write!(f, "TOO LITTLE SHOWN: {what}"),
            None => f.write_str("SOUND"),
        }
    }
}

/// Counts how often each name occurs.
fn tally(names: impl Iterator<Item = &'static str>) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::<_, usize>::new();
    for name in names {
        let count = counts.entry(name).or_default();
        *count = count.saturating_add(1);
    }
    counts
}

fn list<K: fmt::Display, V: fmt::Display>(counts: &BTreeMap<K, V>) -> String {
    let counts: Vec<_> = counts
        .iter()
        .map(|(what, n)| format!("{what} {n}"))
        .collect();
    counts.join(", ")
}
