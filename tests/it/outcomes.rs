//! Every way to run work under a lock reports a loss that the store reveals at the release, and
//! none reports a loss because of the release itself.

use std::time::Duration;

use fencelock::{BackendError, Lock, LockError, LockProvider, Locks, Per, RenewalPolicy, locked};
use futures_util::future::LocalBoxFuture;
use lock_testkit::{Effect, Op, Scripted};
use tokio::runtime::Handle;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(30);

/// What happens to the lock `k` during the work, or at its release.
#[derive(Debug, Clone, Copy)]
enum Event {
    Deleted,
    DeletedAndTaken,
    Nothing,
    /// Another task of the process waits for the lock, and gets it by a hand-off.
    LocalWaiter,
    SlowRelease,
    FailedRelease,
    UnansweredRelease,
    /// The work ends just before the deadline, and the entry expires before the release arrives.
    ReleaseAfterExpiry,
}

#[derive(Clone)]
struct Work {
    store: Scripted,
    locks: Locks,
    event: Event,
}

impl Work {
    fn new(event: Event) -> Self {
        let store = Scripted::honest();
        let mut locks = Locks::new(store.clone()).with_ttl(TTL);
        if let Event::ReleaseAfterExpiry = event {
            locks = locks.with_renewal(RenewalPolicy::never());
        }
        Self {
            store,
            locks,
            event,
        }
    }

    /// Causes the event, and returns how long the work must last after that.
    fn start(&self) -> Duration {
        let releases = self.store.on(Op::Release).of("k");
        match self.event {
            Event::Deleted => drop(self.store.evict("k")),
            Event::DeletedAndTaken => drop(self.store.steal("k", TTL)),
            Event::Nothing => {}
            Event::LocalWaiter => {
                let lock = self.locks.lock("k");
                Handle::current().spawn(async move { lock.acquire().await });
            }
            Event::SlowRelease => drop(releases.next(Effect::DelayBoth(SECOND / 10))),
            Event::FailedRelease => {
                releases.next(Effect::FailBefore(BackendError::transient("down")));
            }
            Event::UnansweredRelease => drop(releases.next(Effect::HangAfter)),
            Event::ReleaseAfterExpiry => {
                releases.next(Effect::DelayBefore(SECOND * 6 / 10));
                return TTL - SECOND / 2;
            }
        }
        SECOND
    }

    async fn run(&self) -> Result<(), LockError> {
        sleep(self.start()).await;
        Ok(())
    }
}

#[locked("k", locks = work.locks)]
async fn one_lock(work: &Work) -> Result<(), LockError> {
    work.run().await
}

#[locked("a", "k", locks = work.locks)]
async fn two_locks(work: &Work) -> Result<(), LockError> {
    work.run().await
}

#[locked("k", once_per = "day", locks = work.locks)]
async fn daily(work: &Work) -> Result<Option<()>, LockError> {
    work.run().await.map(Some)
}

/// `release` also returns the errors of the store, which say nothing about the work.
fn only_a_loss(released: Result<(), LockError>) -> Result<(), LockError> {
    match released {
        Err(LockError::Backend { .. } | LockError::Unknown { .. }) => Ok(()),
        other => other,
    }
}

type Way = fn(Work) -> LocalBoxFuture<'static, Result<(), LockError>>;

macro_rules! ways {
    ($work:ident, $locks:ident: $($name:literal => $call:expr,)*) => {
        [$(($name, |$work| Box::pin(async move {
            #[allow(unused_variables, reason = "`#[locked]` takes them from the work")]
            let $locks = $work.locks.clone();
            $call
        }))),*]
    };
}

const WAYS: &[(&str, Way)] = &ways! { work, locks:
    "with" => locks.lock("k").with(async |_| work.run().await).await,
    "try_run" => locks.lock("k").try_run(async |_| work.run().await).await?,
    "guard" => {
        let guard = locks.lock("k").acquire().await?;
        guard.run(work.run()).await??;
        only_a_loss(guard.release().await)
    },
    "spawn" => locks.lock("k").acquire().await?.spawn(async move |_| work.run().await).await?,
    "any" => {
        let guard = locks.any(["k"]).acquire().await?;
        guard.run(work.run()).await??;
        only_a_loss(guard.release().await)
    },
    "set" => locks.all(["a", "k"]).with(async |_| work.run().await).await,
    "guard of a set" => {
        let guard = locks.all(["a", "k"]).acquire().await?;
        guard.run(work.run()).await??;
        only_a_loss(guard.release().await)
    },
    "keep_for" => locks.lock("k").keep_for(100 * TTL).with(async |_| work.run().await).await,
    "dyn Lock" => <dyn Lock>::with(&locks.lock("k"), async |_| work.run().await).await,
    "dyn LockProvider" => {
        <dyn LockProvider>::lock(&locks, "k").with(async |_| work.run().await).await
    },
    "#[locked]" => one_lock(&work).await,
    "#[locked] with two keys" => two_locks(&work).await,
    "#[locked] with once_per" => daily(&work).await.map(Option::unwrap),
    "job" => {
        let job = locks.lock("k").once_per(Per::Day);
        job.with(async |_| work.run().await).await.map(Option::unwrap)
    },
    "guard of a job" => {
        let guard = locks.lock("k").once_per(Per::Day).acquire().await?.unwrap();
        guard.run(work.run()).await??;
        guard.done().await
    },
    "election" => locks.election("k").run(async |_| work.run().await).await?,
};

/// Runs the work in each way, and returns the results that are not `expected`.
async fn unexpected(events: &[Event], expected: fn(&Result<(), LockError>) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for &event in events {
        for (name, way) in WAYS {
            let result = way(Work::new(event)).await;
            if !expected(&result) {
                found.push(format!("{name}, {event:?}: {result:?}"));
            }
        }
    }
    found
}

fn is_lost(result: &Result<(), LockError>) -> bool {
    matches!(result, Err(LockError::Lost { key, .. }) if key.as_str() == "k")
}

#[tokio::test(start_paused = true)]
async fn no_way_to_run_work_succeeds_if_its_lock_was_deleted() {
    let found = unexpected(&[Event::Deleted, Event::DeletedAndTaken], is_lost).await;
    assert!(found.is_empty(), "{found:#?}");
}

#[tokio::test(start_paused = true)]
async fn each_way_to_run_work_succeeds_whatever_happens_to_its_release() {
    let events = [
        Event::Nothing,
        Event::LocalWaiter,
        Event::SlowRelease,
        Event::FailedRelease,
        Event::UnansweredRelease,
        Event::ReleaseAfterExpiry,
    ];
    let found = unexpected(&events, Result::is_ok).await;
    assert!(found.is_empty(), "{found:#?}");
}

/// Blocking calls run in real time, so this leaves out the events that need a clock.
#[test]
#[cfg(feature = "blocking")]
fn blocking_calls_report_a_loss_and_nothing_else() {
    let events = [
        (Event::Deleted, true),
        (Event::DeletedAndTaken, true),
        (Event::Nothing, false),
        (Event::SlowRelease, false),
        (Event::FailedRelease, false),
    ];
    for (event, is_loss) in events {
        for uses_guard in [false, true] {
            let work = Work::new(event);
            let locks = fencelock::blocking::Locks::new(work.locks.clone()).unwrap();
            let result = if uses_guard {
                let guard = locks.lock("k").acquire().unwrap();
                work.start();
                only_a_loss(guard.release())
            } else {
                locks.lock("k").run(|_| work.start()).map(drop)
            };
            let is_expected = if is_loss { is_lost } else { Result::is_ok };
            assert!(is_expected(&result), "{event:?}, {uses_guard}: {result:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_after_the_work_is_no_loss() {
    let locks = Locks::new(Scripted::honest());
    let released = locks.lock("k").acquire().await.unwrap().release();
    locks.shutdown().await;
    released.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_loss_outranks_an_error_of_the_store_in_a_set() {
    for op in [Op::Release, Op::Renew] {
        let store = Scripted::honest();
        let locks = Locks::new(store.clone());
        let guard = locks.all(["a", "k"]).acquire().await.unwrap();
        let denied = Effect::FailBefore(BackendError::permanent("denied"));
        store.on(op).of("a").always(denied);
        store.evict("k");
        let result = match op {
            Op::Release => guard.release().await,
            _ => guard.keep_for(100 * TTL).await,
        };
        assert!(is_lost(&result), "{op:?}: {result:?}");
    }
}
