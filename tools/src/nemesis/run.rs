//! A whole run: its parts in their order.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::iter::repeat_n;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lock_testkit::nemesis::{Audit, Processes, Register};
use lock_testkit::{End, History};
use tempfile::TempDir;

use super::broken::Broken;
use super::capacity_phases::{self, CAPACITY_PHASE};
use super::late_copies::LateCopies;
use super::link_faults::LATE_COPY;
use super::links::{Links, has_address};
use super::options::Options;
use super::outcome::{Events, Outcome, count_refused};
use super::plan::Repertoire;
use super::progress::Progress;
use super::restart_phases::{self, RESTART_PHASE};
use super::servers::Servers;
use super::slow_phases::{self, SLOW_PHASE};
use super::storm::{Injected, Storm};
use super::worker::Worker;
use super::{first_lock, last_locks};
use crate::{Result, connect_and_set_up};

/// How many storms are added at most while a run has too few events.
const EXTRA_STORMS: u32 = 20;

/// Time limit for processes to end, and for locks to become free, after the last fault.
const PATIENCE: Duration = Duration::from_secs(60);

/// Timeout for a response from the server while there are no faults. Less than the default ttl.
const ANSWER: Duration = Duration::from_secs(20);

/// Runs the nemesis.
pub(super) async fn run(options: &Options) -> Result<Outcome> {
    let servers = Servers::start(options).await;
    let store = connect_and_set_up(&servers.urls(0)).await?;
    let capabilities = store.backend().capabilities();
    if let Some(broken) = options.broken.filter(|it| !it.applies_to(capabilities)) {
        return Err(format!("--broken {broken}: this store has no such rule").into());
    }
    // Not from the seed, so that a repeated run does not meet the entries of the first.
    let name = format!("fencelock-nemesis-{:016x}", fastrand::u64(..));
    let prefix = format!("{name}:");
    let locks = store.locks().with_prefix(&prefix);
    let locks = locks.with_wait(PATIENCE).with_op_timeout(ANSWER);
    first_lock::take(&store, &locks, &prefix).await?;

    let folder = TempDir::with_prefix("fencelock-nemesis-")
        .map_err(|error| format!("cannot create a temporary folder: {error}"))?;
    let repertoire = Repertoire::new(capabilities, &prefix);
    let mut progress = Progress::create(folder.path(), options.processes, repertoire.kinds())?;
    let register = Register::start().await;
    let networks = (0..options.processes).map(|place| Links::start(&servers.urls(place)));
    let networks = networks.collect::<Result<Vec<_>>>()?;
    let mut processes = start_workers(options, &prefix, &networks, &register, folder.path())?;
    let count_events = |injected: &Injected, progress: &Progress| Events {
        seconds: options.seconds,
        grants: progress.served.values().sum(),
        grants_in_storms: progress.served_in_storms,
        faults: injected.kinds.len(),
        stale_writes: (capabilities.fencing).then(|| count_refused(&register.writes())),
        late_copies: None,
        restarts: options.restarts.then_some(injected.losses.len()),
    };
    let (mut injected, mut flaws) = (Injected::default(), Vec::new());
    let planned = Storm::planned(options);
    for number in 0..planned.saturating_add(EXTRA_STORMS) {
        let has_enough = || count_events(&injected, &progress).lack().is_none();
        if !flaws.is_empty() || number >= planned && has_enough() {
            break;
        }
        let storm = Storm::new(options, number);
        let storm = storm.inject(&servers, &mut processes, &networks, &mut injected);
        flaws.extend(storm.await?);
        let quiet = progress.await_service(&mut processes, options.patience);
        flaws.extend(quiet.await?);
    }
    let started = processes.count();
    let counts = processes.end(PATIENCE).await.map(|outputs| sum(&outputs));
    let counts = counts.map_err(|all| flaws.extend(all)).unwrap_or_default();
    drop(networks);
    flaws.extend(servers.lasting_keys());
    let holds = merge(folder.path(), None)?.holds();
    flaws.extend(last_locks::take_all(&locks, &repertoire.all_keys(), &holds).await);

    let history = History::new().with_log(File::create_new(folder.path().join("nemesis.jsonl"))?);
    let has_proxies = servers.urls(0).iter().any(|url| has_address(url));
    let late_copies = LateCopies {
        servers: &servers,
        capabilities,
        prefix: &prefix,
        rival: &locks,
        members: &first_lock::members(&store, &prefix),
        history: &history,
        broken: options.broken,
    };
    let urls = servers.urls(0);
    // These parts mostly wait, and have clients and locks of their own.
    let (copies, slow, limited) = tokio::join!(
        Box::pin(late_copies.run(options.seed)),
        Box::pin(slow_phases::run(&urls, &prefix, options)),
        Box::pin(capacity_phases::run(&urls, &prefix, options))
    );
    for (kind, phases) in [(SLOW_PHASE, slow), (CAPACITY_PHASE, limited)] {
        match phases {
            Ok(count) => injected.kinds.extend(repeat_n(kind, count)),
            Err(error) => flaws.push(format!("in a {kind}: {error}")),
        }
    }
    match copies {
        Ok(count) => injected.kinds.extend(repeat_n(LATE_COPY, count)),
        Err(error) => flaws.push(format!("before a late copy: {error}")),
    }
    locks.shutdown().await;
    let mut survival = None;
    if options.restarts {
        match Box::pin(restart_phases::run(&servers, &prefix, options, &history)).await {
            Ok(result) => survival = Some(result),
            Err(error) => flaws.push(format!("in a {RESTART_PHASE}: {error}")),
        }
    }
    let phases = survival.map_or(0, |survival| survival.phases);
    injected.kinds.extend(repeat_n(RESTART_PHASE, phases));
    if survival.is_some_and(|survival| survival.false_successes > 0) {
        flaws.push("a hold has ended in success, although a rival has had its lock".to_owned());
    }
    if let Err(error) = servers.fail_over(&prefix, &history).await {
        flaws.push(format!("in the failover: {error}"));
    }

    let (history, writes) = (merge(folder.path(), options.broken)?, register.writes());
    let late_copies = injected.kinds.iter().filter(|kind| **kind == LATE_COPY);
    // With a recovery pause, a restart explains no overlap.
    let excuses: &[_] = if options.restarts {
        &[]
    } else {
        &injected.losses
    };
    let mut outcome = Outcome {
        events: Events {
            late_copies: has_proxies.then_some(late_copies.count()),
            ..count_events(&injected, &progress)
        },
        processes: (options.processes, started),
        audit: Audit::of(&history, &writes, excuses),
        faults: injected.kinds,
        history,
        writes,
        progress,
        survival,
        flaws,
        counts,
        folder: None,
    };
    if !outcome.is_sound() {
        outcome.folder = Some(folder.keep());
    }
    Ok(outcome)
}

/// Starts a process of this program for each of the `networks`.
fn start_workers(
    options: &Options,
    prefix: &str,
    networks: &[Links],
    register: &Register,
    folder: &Path,
) -> Result<Processes> {
    let program = std::env::current_exe()?;
    let urls: Vec<_> = networks.iter().map(|links| links.urls.clone()).collect();
    let mut worker = Worker {
        seed: options.seed,
        place: 0,
        generation: 0,
        linger: options.linger,
        broken: options.broken,
        prefix: prefix.to_owned(),
        urls: Vec::new(),
        register: register.address(),
        folder: folder.to_owned(),
    };
    Ok(Processes::start(urls.len(), move |place, generation| {
        (worker.place, worker.generation) = (place, generation);
        worker.urls = urls.get(place).cloned().unwrap_or_default();
        let mut command = Command::new(&program);
        worker.pass_to(&mut command);
        command
    })?)
}

/// Adds up the counts that the processes have printed: lines of a number and a text.
fn sum(outputs: &[String]) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::<_, u64>::new();
    for line in outputs.iter().flat_map(|output| output.lines()) {
        if let Some((count, what)) = line.split_once(' ')
            && let Ok(count) = count.parse()
        {
            let sum = counts.entry(what.to_owned()).or_default();
            *sum = sum.saturating_add(count);
        }
    }
    counts
}

/// The records of all processes.
fn merge(folder: &Path, broken: Option<Broken>) -> Result<History> {
    let merged = History::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "jsonl") {
            merged.read(BufReader::new(File::open(path)?))?;
        }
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
