//! One of the processes, with its tasks. The seed determines their actions (`plan.rs`), but not
//! their results.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fastrand::Rng;
use fencelock::{BackendErrorKind, LocalHandoff, Store};
use lock_testkit::History;
use lock_testkit::nemesis::{Writer, end_with_parent};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::broken::Broken;
use super::last_locks::LONGEST_LEFT;
use super::links::LABEL;
use super::plan::{COLD, Repertoire, derive_seed};
use super::progress::Reporter;
use super::task::Task;
use crate::{Result, connect};

/// Tasks in each process: at least one for each kind of lock.
const TASKS: u64 = 8;

/// The hand-offs of `--linger`. A lock lingers as long as a task rests at most between two plans,
/// and the time limit leaves room for several holds.
const LINGERING: LocalHandoff = LocalHandoff::at_most(64)
    .within(Duration::from_millis(100))
    .with_linger(Duration::from_millis(40));

/// The environment variable with the settings of a worker: a line for each field of [`Worker`].
/// Other users cannot read it, unlike arguments.
const VARIABLE: &str = "FENCELOCK_NEMESIS_WORKER";

/// The settings of a process.
pub(super) struct Worker {
    pub(super) seed: u64,
    pub(super) place: usize,
    pub(super) generation: u32,
    pub(super) linger: bool,
    pub(super) broken: Option<Broken>,
    pub(super) prefix: String,
    pub(super) urls: Vec<String>,
    pub(super) register: SocketAddr,
    /// The folder for the history and the progress.
    pub(super) folder: PathBuf,
}

impl Worker {
    /// Makes `command` run this worker.
    pub(super) fn pass_to(&self, command: &mut Command) {
        let lines = [
            self.seed.to_string(),
            self.place.to_string(),
            self.generation.to_string(),
            self.linger.to_string(),
            self.broken.map(|it| it.to_string()).unwrap_or_default(),
            self.prefix.clone(),
            self.urls.join(" "),
            self.register.to_string(),
            self.folder.display().to_string(),
        ];
        command.env(VARIABLE, lines.join("\n"));
    }

    /// The worker that this process must run, if any.
    pub(super) fn from_environment() -> Result<Option<Self>> {
        let Ok(text) = std::env::var(VARIABLE) else {
            return Ok(None);
        };
        let lines: Vec<_> = text.splitn(9, '\n').collect();
        let [
            seed,
            place,
            generation,
            linger,
            broken,
            prefix,
            urls,
            register,
            folder,
        ] = lines[..]
        else {
            return Err(format!("{VARIABLE} is invalid").into());
        };
        Ok(Some(Self {
            seed: seed.parse()?,
            place: place.parse()?,
            generation: generation.parse()?,
            linger: linger.parse()?,
            broken: broken.parse().ok(),
            prefix: prefix.to_owned(),
            urls: urls.split(' ').map(str::to_owned).collect(),
            register: register.parse()?,
            folder: folder.into(),
        }))
    }

    /// Works until the standard input ends, and prints counts of all events.
    pub(super) fn run(self) -> Result<()> {
        end_with_parent()?;
        // Both kinds of runtime.
        let mut runtime = if self.place.is_multiple_of(2) {
            tokio::runtime::Builder::new_current_thread()
        } else {
            tokio::runtime::Builder::new_multi_thread()
        };
        let runtime = runtime.worker_threads(2).enable_all().build()?;
        runtime.block_on(self.work())
    }

    async fn work(self) -> Result<()> {
        let (end, is_over) = watch::channel(false);
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            end.send_replace(true);
        });
        let name = format!("{}.{}", self.place, self.generation);
        let log = File::create_new(self.folder.join(format!("{name}.jsonl")))?;
        let history = History::new().with_log(log);
        let Some(store) = self.connect(&is_over).await? else {
            return Ok(());
        };
        let locks = store.locks().with_prefix(&self.prefix);
        let mut locks = locks.with_label(format!("{LABEL} {name}"));
        if self.linger {
            locks = locks.with_local_handoff(LINGERING);
        }
        let capabilities = store.backend().capabilities();
        let broken = match self.broken {
            Some(Broken::Progress | Broken::Leak) if self.place > 0 => None,
            broken => broken,
        };
        let outcomes = Arc::<Mutex<BTreeMap<String, u64>>>::default();
        let mut tasks = JoinSet::new();
        let repertoire = Repertoire::new(capabilities, &self.prefix).for_urls(&self.urls);
        for (task, duty) in (0..TASKS).zip(repertoire.kinds().into_iter().cycle()) {
            let place = u64::try_from(self.place)?;
            let number = (place << 40) | (u64::from(self.generation) << 8) | task;
            let task = Task {
                locks: locks.clone(),
                has_tokens: capabilities.fencing,
                history: history.clone(),
                outcomes: Arc::clone(&outcomes),
                progress: Reporter::open(&self.folder, self.place)?,
                who: format!("{name}.{task}"),
                register: self.register,
                writer: Writer::new(self.register),
                broken,
                has_failed: false,
            };
            let rng = Rng::with_seed(derive_seed(self.seed, number));
            tasks.spawn(task.run(repertoire.clone(), duty, rng, is_over.clone()));
        }
        while let Some(ended) = tasks.join_next().await {
            ended?;
        }
        if broken == Some(Broken::Leak) {
            let ([key, ..], ttl) = (COLD, LONGEST_LEFT.saturating_mul(8));
            let lock = locks.lock(key).with_ttl(ttl).with_wait(ttl);
            lock.acquire().await?.leave_to_expire();
        }
        // A shutdown gives up after five seconds, which a busy machine may need for others.
        let mut more = 0..5;
        while !locks.shutdown().await {
            more.next().ok_or("the locks were not shut down in time")?;
        }
        let outcomes = outcomes.lock().unwrap_or_else(PoisonError::into_inner);
        for (outcome, count) in &*outcomes {
            println!("{count} {outcome}");
        }
        Ok(())
    }

    /// Connects, however long the faults prevent it. `None` if the run ends before.
    async fn connect(&self, is_over: &watch::Receiver<bool>) -> Result<Option<Store>> {
        while !*is_over.borrow() {
            match connect(&self.urls).await {
                Err(error) if error.kind() == BackendErrorKind::Transient => {}
                result => return Ok(Some(result?)),
            }
        }
        Ok(None)
    }
}
