//! The table of features and interfaces, and their floors.

use std::sync::Arc;

use fencelock::{Lock, LockError, LockGuard, LockProvider, Locks, locked};
use futures_util::future::{LocalBoxFuture, try_join_all};

use crate::meter::Counts;
use crate::stage::{Reading, Result, Stage, TTL, expect, name, run_job};

pub(crate) struct Row {
    pub(crate) interface: &'static str,
    pub(crate) feature: &'static str,
    pub(crate) floor: Floor,
    pub(crate) run: for<'a> fn(&'a Stage<'a>) -> LocalBoxFuture<'a, Result<Reading>>,
}

/// The cost of a client that sends one request for each step of each lock, and waits only for the
/// replies that it needs to continue. A client that batches requests can stay below it.
pub(crate) struct Floor {
    pub(crate) steps: &'static str,
    /// The trips and the requests for an input of size `n`.
    cost: fn(usize) -> (usize, usize),
}

const fn floor(steps: &'static str, cost: fn(usize) -> (usize, usize)) -> Floor {
    Floor { steps, cost }
}

impl Row {
    pub(crate) fn floor_at(&self, n: usize) -> Counts {
        let (trips, requests) = (self.floor.cost)(n);
        let login = usize::from(self.interface == COMMAND);
        Counts {
            trips: trips + login,
            requests: requests + login,
        }
    }
}

const PAIRS: Floor = floor("acquire, release", |n| (2, 2 * n));
const TURNS: Floor = floor("acquire, release, in turn", |n| (2 * n, 2 * n));
const ONE_PAIR: Floor = floor("acquire, release", |_| (2, 2));
const KEPT: Floor = floor("acquire, set the expiry", |n| (2, 2 * n));
const EXTENDED: Floor = floor("acquire, extend, release", |n| (3, 3 * n));
const TICKETS: Floor = floor("acquire, hand over, resume, release", |n| (4, 4 * n));
const ATTEMPTS: Floor = floor("attempt", |n| (1, n));
const READS: Floor = floor("read", |n| (1, n));
const ONE_READ: Floor = floor("read", |_| (1, 1));
const DELETES: Floor = floor("delete", |n| (1, n));
const ONE_DELETE: Floor = floor("delete", |_| (1, 1));
const ANY: Floor = floor("read all, acquire one, release", |n| (3, n + 2));
const JOB_STEPS: &str = "acquire, read the notes, write one and release";
const JOBS: Floor = floor(JOB_STEPS, |n| (3, 4 * n));
const ONE_JOB: Floor = floor(JOB_STEPS, |_| (3, 4));
const LIST: Floor = floor("find the keys, read each", |n| (2, n + 1));

const COMMAND: &str = "command";

/// Each row is `feature, floor, |stage| body;`. The body prepares the store, and then measures.
macro_rules! rows {
    ($($interface:expr => { $($feature:literal, $floor:expr, |$stage:ident| $body:expr;)* })*) => {
        &[$($(Row {
            interface: $interface,
            feature: $feature,
            floor: $floor,
            run: |$stage| Box::pin(async move { $body.await }),
        },)*)*]
    };
}

pub(crate) const ROWS: &[Row] = rows! {
    "Locks" => {
        "n locks", PAIRS, |s| s.each(async |i| Ok(s.lock(i).acquire().await?.release().await?));
        "n closures", PAIRS, |s| s.each(async |i| Ok(s.locks.run(name(i), async |_| ()).await?));
        "n waiters of one lock", TURNS, |s| {
            s.each(async |_| Ok(s.lock(0).run(async |_| ()).await?))
        };
        "n waiters, each for another client", PAIRS, |s| s.waiters(|i| {
            let lock = s.lock(i);
            async move { lock.acquire().await?.release().await }
        });
        "n busy attempts", ATTEMPTS, |s| {
            s.hold(s.n).await?;
            s.each(async |i| expect(s.lock(i).try_acquire().await.is_err_and(|e| e.is_busy())))
        };
        "n readers of one lock", PAIRS, |s| s.measure(async || {
            release_all(s.all(async |_| Ok(s.lock(0).shared().acquire().await?)).await?).await
        });
        "n permits of one semaphore", PAIRS, |s| s.measure(async || {
            let semaphore = s.lock(0).permits(u32::try_from(s.n)?);
            release_all(s.all(async |_| Ok(semaphore.acquire().await?)).await?).await
        });
        "a set of n", PAIRS, |s| {
            s.measure(async || Ok(s.locks.all(s.names()).run(async |_| ()).await?))
        };
        "any of n, one is free", ANY, |s| {
            s.hold(s.n - 1).await?;
            s.measure(async || Ok(s.locks.any(s.names()).try_acquire().await?.release().await?))
        };
        "any of n, none is free", READS, |s| {
            s.hold(s.n).await?;
            let any = s.locks.any(s.names());
            s.measure(async move || expect(any.try_acquire().await.is_err_and(|e| e.is_busy())))
        };
        "any of n, waits for a release", ONE_PAIR, |s| s.wait_for_any();
        "shutdown with n locks", DELETES, |s| s.shutdown();
        "n extensions", EXTENDED, |s| s.each(async |i| {
            Ok(s.lock(i).with(async |guard| guard.extend(TTL).await).await?)
        });
        "n keep_for", KEPT, |s| {
            s.each(async |i| Ok(s.lock(i).acquire().await?.keep_for(2 * TTL).await?))
        };
        "n tickets", TICKETS, |s| s.each(async |i| {
            let ticket = s.lock(i).acquire().await?.into_ticket().await;
            let ticket = ticket.map_err(|_| "the hand-over failed")?;
            Ok(s.locks.resume(&ticket).await?.release().await?)
        });
        "n once_per", JOBS, |s| s.each(async |i| expect(run_job(s.lock(i)).await?));
        "n once_per, done", READS, |s| {
            s.run_jobs().await?;
            s.each(async |i| expect(!run_job(s.lock(i)).await?))
        };
        "n job histories", READS, |s| {
            s.run_jobs().await?;
            s.each(async |i| expect(s.lock(i).job_history().await?.latest().is_some()))
        };
        "n elections", PAIRS, |s| {
            s.each(async |i| Ok(s.locks.election(name(i)).run(async |_| ()).await?))
        };
        "n observed candidates", PAIRS, |s| s.each(async |i| {
            let candidate = s.locks.election(name(i)).spawn();
            let mut observer = candidate.observer();
            while !observer.is_leader() {
                observer.changed().await.ok_or("the candidate has ended")?;
            }
            Ok(candidate.stop().await?)
        });
        "n leaders", READS, |s| {
            s.hold(s.n).await?;
            s.each(async |i| expect(s.locks.election(name(i)).leader().await?.is_some()))
        };
        "n status", READS, |s| {
            s.hold(s.n).await?;
            s.each(async |i| expect(s.lock(i).status().await?.is_some()))
        };
    }
    "Store" => {
        "n details", READS, |s| {
            s.hold(s.n).await?;
            s.each(async |i| expect(s.client.store.details(&s.key(i)).await?.holders.len() == 1))
        };
        "list of n", LIST, |s| {
            s.hold(s.n).await?;
            let member = s.client.store.members().remove(0);
            s.measure(async move || expect(member.list(&s.prefix, s.n + 1).await?.len() == s.n))
        };
        "n forced releases", DELETES, |s| {
            s.hold(s.n).await?;
            let member = s.client.store.members().remove(0);
            s.each(async move |i| expect(member.force_release(&s.key(i)).await?.is_some()))
        };
    }
    "traits" => {
        "n locks", PAIRS, |s| {
            s.each(async |i| Ok(on_traits(s, i).acquire().await?.release().await?))
        };
        "n waiters, each for another client", PAIRS, |s| s.waiters(|i| {
            let lock = on_traits(s, i);
            async move { lock.acquire().await?.release().await }
        });
        "n closures", PAIRS, |s| s.each(async |i| Ok(on_traits(s, i).run(async |_| ()).await?));
        "n keep_for", KEPT, |s| {
            s.each(async |i| Ok(on_traits(s, i).acquire().await?.keep_for(2 * TTL).await?))
        };
    }
    "#[locked]" => {
        "n locks", PAIRS, |s| s.each(async |i| Ok(exclusive(&s.locks, i).await?));
        "n readers of one lock", PAIRS, |s| s.each(async |_| Ok(reader(&s.locks).await?));
        "n sets of two", floor("acquire, release", |n| (2, 4 * n)), |s| {
            s.each(async |i| Ok(pair(&s.locks, i).await?))
        };
        "n keep_for", KEPT, |s| s.each(async |i| Ok(kept(&s.locks, i).await?));
        "n once_per", JOBS, |s| s.each(async |i| expect(job(&s.locks, i).await?.is_some()));
    }
    "blocking" => {
        "n locks", TURNS, |s| s.blocking(|lock| Ok(lock.acquire()?.release()?));
        "n closures of readers", TURNS, |s| s.blocking(|lock| Ok(lock.shared().run(|_| ())?));
        "shutdown with n locks", DELETES, |s| s.blocking_shutdown();
    }
    COMMAND => {
        "run", ONE_PAIR, |s| s.command("run --key k -- true");
        "run --shared, beside n readers", ONE_PAIR, |s| {
            s.hold_shared().await?;
            s.command("run --key k0000000 --shared -- true")
        };
        "run with n keys", PAIRS, |s| async {
            let keys: String = s.names().map(|name| format!("--key {name} ")).collect();
            s.command(&format!("run {keys} -- true")).await
        };
        "run --once-per", ONE_JOB, |s| s.command("run --key k --once-per month -- true");
        "run --once-per, done", ONE_READ, |s| {
            expect(run_job(s.other.lock("k")).await?)?;
            s.command("run --key k --once-per month --done-code 0 -- true")
        };
        "lead", ONE_PAIR, |s| s.command("lead --key k -- true");
        "status --all, n readers", ONE_READ, |s| {
            s.hold_shared().await?;
            s.command("status --all --key k0000000")
        };
        "list of n", LIST, |s| {
            s.hold(s.n).await?;
            s.command("list")
        };
        "list --table of n", LIST, |s| {
            s.hold(s.n).await?;
            s.command("list --table")
        };
        "jobs, n of them", LIST, |s| {
            s.run_jobs().await?;
            s.command("jobs")
        };
        "release --force, n readers", ONE_DELETE, |s| {
            s.hold_shared().await?;
            s.command("release --force --key k0000000")
        };
    }
};

async fn release_all(guards: Vec<LockGuard>) -> Result<()> {
    try_join_all(guards.into_iter().map(LockGuard::release)).await?;
    Ok(())
}

fn on_traits(stage: &Stage<'_>, number: usize) -> Arc<dyn Lock> {
    let provider: &dyn LockProvider = &stage.locks;
    provider.lock(name(number))
}

type Locked<T> = std::result::Result<T, LockError>;

#[locked("k:{number}", locks = locks)]
async fn exclusive(locks: &Locks, number: usize) -> Locked<()> {
    Ok(())
}

#[locked("k", locks = locks, shared)]
async fn reader(locks: &Locks) -> Locked<()> {
    Ok(())
}

#[locked("a:{number}", "b:{number}", locks = locks)]
async fn pair(locks: &Locks, number: usize) -> Locked<()> {
    Ok(())
}

#[locked("k:{number}", locks = locks, every = "1h")]
async fn kept(locks: &Locks, number: usize) -> Locked<()> {
    Ok(())
}

#[locked("k:{number}", locks = locks, once_per = "month")]
async fn job(locks: &Locks, number: usize) -> std::result::Result<Option<()>, LockError> {
    Ok(Some(()))
}
