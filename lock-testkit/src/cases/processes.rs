//! Several processes of one machine use the same lock.

use std::fs::{self, File, OpenOptions};
use std::io::BufReader;
use std::path::Path;
use std::time::Duration;

use lock_core::{Attempt, LockGuard, LockKey, Locks, Moment, Ownership, RenewalPolicy};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::expiry::assert_guard_is_stale;
use super::{
    ANSWER, BOUND, HOLD, MILLISECOND, OP, SECOND, affordable, assert_lasts, attempt, eager,
    eventually, eventually_within, hold, locks, loss, owner, refused, release, remaining,
    resolution, scaled, unrenewed, with_all,
};
use crate::cases::child_processes::{ChildContext, ChildProcesses};
use crate::checks::history::History;
use crate::fixture::Fixture;
use crate::gap::Gap;

/// How long all child processes of a case may take to start and to do their first step.
const START: Duration = Duration::from_secs(60);

/// Eight tasks in each of three processes take one lock in turn. No two holds overlap, and a number
/// in a file that each holder reads and writes loses no update.
pub async fn holds_of_several_processes_do_not_overlap<F: Fixture>(fixture: F) {
    const PROCESSES: usize = 3;
    const TASKS: usize = 8;
    let rounds = affordable(&fixture, scaled(4, 100));
    if let Some(child) = ChildContext::from_env() {
        let (here, key) = (&*child.directory, key_in(&fixture, &child.directory));
        let log = here.join(format!("history-{}", child.number));
        let log = OpenOptions::new().create(true).append(true).open(log);
        let history = History::new().with_log(log.expect("a log can be opened"));
        let locks = locks(&fixture).await.with_retry(eager());
        let locks = locks.with_op_timeout(ANSWER);
        // Wait until all processes have started.
        fs::write(here.join(format!("ready-{}", child.number)), "").expect("a file can be written");
        let is_ready = |number: usize| here.join(format!("ready-{number}")).exists();
        eventually_within(START, "all processes have started", async || {
            (0..PROCESSES).all(is_ready)
        })
        .await;
        let mut tasks = JoinSet::new();
        for task in 0..TASKS {
            let (lock, history) = (locks.lock(key.name()), history.clone());
            let counter = here.join("counter");
            tasks.spawn(async move {
                for round in 0..rounds {
                    let worker = format!("process {}, task {task}, round {round}", child.number);
                    let attempt = history.attempt(lock.key().as_str(), worker);
                    let guard = hold(&lock).await;
                    let hold = attempt.granted(&guard);
                    let seen = count(&counter);
                    sleep(MILLISECOND).await;
                    fs::write(&counter, (seen + 1).to_string()).expect("a file can be written");
                    hold.released();
                    guard.release().await.expect("the release succeeds");
                }
            });
        }
        tasks.join_all().await;
        return;
    }
    let mut others = ChildProcesses::start(&fixture, PROCESSES);
    others.end().await;
    let (history, here) = (History::new(), others.directory());
    for number in 0..PROCESSES {
        let log = File::open(here.join(format!("history-{number}")));
        let log = BufReader::new(log.expect("a history was written"));
        history.read(log).expect("a history was written");
    }
    // The processes share a clock only on Linux.
    if cfg!(target_os = "linux") {
        history.assert_sound();
    }
    let all = PROCESSES * TASKS * rounds;
    assert_eq!(history.holds().len(), all);
    assert_eq!(
        count(&here.join("counter")),
        all,
        "the counter lost updates"
    );
}

/// The lock of a process that is killed, aborts or exits becomes free when its ttl expires: not
/// before, and not much later.
pub async fn the_lock_of_a_process_that_was_killed_comes_free_after_its_ttl<F: Fixture>(
    fixture: F,
) {
    /// The first process is killed. The others wait for the file `go`.
    const PROCESSES: usize = 3;
    let ttl = 6 * SECOND;
    if let Some(child) = ChildContext::from_env() {
        let (here, locks) = (&*child.directory, locks(&fixture).await);
        let key = key_of(&fixture, here, child.number);
        let _guard = hold_until_renewed(&locks, &key, ttl).await;
        fs::write(here.join(format!("held-{}", child.number)), "").expect("a file can be written");
        while child.number == 0 || !here.join("go").exists() {
            sleep(MILLISECOND).await;
        }
        if child.number == 1 {
            std::process::abort();
        }
        std::process::exit(0);
    }
    let mut others = ChildProcesses::start(&fixture, PROCESSES);
    let here = others.directory().to_owned();
    let is_held = |number: usize| here.join(format!("held-{number}")).exists();
    eventually_within(START, "all locks are held", async || {
        (0..PROCESSES).all(is_held)
    })
    .await;
    let (oracle, locks) = (fixture.client().await, locks(&fixture).await);
    let keys = [0, 1, 2].map(|number| key_of(&fixture, &here, number));
    // How long each entry lasts at least. This is asked before the processes end, because they may
    // take longer to end than the ttl. Until then, renewals only extend the entries.
    let mut lasting = Vec::new();
    for key in &keys {
        refused(&oracle, key, &owner()).await;
        lasting.push((key, Moment::now(), remaining(&oracle, key).await));
    }
    fs::write(here.join("go"), "").expect("a file can be written");
    others.kill().await;
    let ended = Moment::now();
    with_all(lasting, async |(key, asked, left)| {
        assert!(left <= ttl + resolution(&fixture), "{left:?} of {ttl:?}");
        let lock = unrenewed(&locks, key).with_wait(ttl + BOUND);
        let next = hold(&lock).await;
        let (lasted, took) = (asked.elapsed(), ended.elapsed());
        assert!(
            lasted + resolution(&fixture) >= left,
            "after {lasted:?} of {left:?}"
        );
        assert!(took < ttl + BOUND, "the lock became free after {took:?}");
        next.release().await.expect("the release succeeds");
    })
    .await;
}

/// A process that was stopped for longer than its ttl sees that it lost its lock before it does
/// anything else. Its late calls do not affect the next holder.
pub async fn a_process_that_was_stopped_leaves_the_next_holder_alone<F: Fixture>(fixture: F) {
    let ttl = 6 * SECOND;
    if let Some(child) = ChildContext::from_env() {
        let (here, locks) = (&*child.directory, locks(&fixture).await);
        let guard = hold_until_renewed(&locks, &key_in(&fixture, here), ttl).await;
        fs::write(here.join("held"), "").expect("a file can be written");
        // This thread does not await anything, so that the guard is checked before any renewal.
        while !here.join("taken").exists() {
            std::thread::sleep(MILLISECOND);
        }
        let is_held = guard.is_held();
        assert!(!is_held, "the guard does not notice that its lock is lost");
        loss(&guard).await;
        return assert_guard_is_stale(guard).await;
    }
    let mut others = ChildProcesses::start(&fixture, 1);
    let (held, taken) = (
        others.directory().join("held"),
        others.directory().join("taken"),
    );
    eventually_within(START, "the lock is held", async || held.exists()).await;
    let (oracle, next) = (fixture.client().await, owner());
    let key = key_in(&fixture, others.directory());
    refused(&oracle, &key, &owner()).await;
    assert!(others.stop(), "{}", Gap::Signals.advice());
    sleep(ttl).await;
    let mut asked = Moment::now();
    eventually("the entry of the stopped process expires", async || {
        asked = Moment::now();
        let answer = attempt(&oracle, &key, &next, HOLD).await;
        matches!(answer, Attempt::Granted(_))
    })
    .await;
    fs::write(taken, "").expect("a file can be written");
    others.resume();
    others.end().await;
    assert_lasts(&fixture, &oracle, &key, HOLD, asked).await;
    assert_eq!(release(&oracle, &key, &next).await, Ownership::Held);
}

/// Takes the lock of `key`, and waits until it was renewed once. Renewals are frequent, because a
/// busy machine may miss several.
async fn hold_until_renewed(locks: &Locks, key: &LockKey, ttl: Duration) -> LockGuard {
    let renewal = RenewalPolicy::per_ttl(12);
    let guard = hold(&locks.lock(key.name()).with_ttl(ttl).with_renewal(renewal)).await;
    let mut least = ttl;
    eventually("the lock is renewed", async || {
        let left = guard.remaining();
        least = left.min(least);
        left > least + OP / 5
    })
    .await;
    guard
}

/// The key of one child process. All processes of the case know it.
fn key_of<F: Fixture>(fixture: &F, directory: &Path, number: usize) -> LockKey {
    let name = format!("{}-{number}", key_in(fixture, directory).name());
    LockKey::with_prefix(fixture.prefix(), name).expect("a valid key")
}

/// The key of the case. All its processes know it.
fn key_in<F: Fixture>(fixture: &F, directory: &Path) -> LockKey {
    let name = directory.file_name().and_then(|name| name.to_str());
    let name = name.expect("the directory has a name");
    LockKey::with_prefix(fixture.prefix(), name).expect("a valid key")
}

/// The number in a file. 0 if there is none yet, or if two processes write it at the same time.
fn count(file: &Path) -> usize {
    let number = fs::read_to_string(file).ok();
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}
