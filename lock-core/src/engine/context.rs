//! Everything that the clones of one [`Locks`](crate::Locks) share.
//!
//! The store client and the wait queues are shared by all runtimes. Timers and tasks belong to one
//! runtime, which may shut down while locks are still held. So each runtime gets its own timer
//! queue (`Schedule`) for its leases. The timer queue is created when the runtime first uses a
//! lock.

use std::fmt;
use std::sync::{Arc, RwLock};

use tokio::runtime::{Handle, Id};

use crate::backend::{HeldLocks, Holders, LockBackend};
use crate::engine::client::StoreClient;
use crate::engine::queue::{Holding, WaitQueues};
use crate::engine::schedule::{Schedule, Scheduled};
use crate::runtime::clock;
use crate::runtime::mutex::unpoisoned;
use crate::runtime::threads;
use crate::runtime::timer;
use crate::types::error::LockError;
use crate::types::key::LockKey;

/// A backend, its wait queues, and one timer queue (`Schedule`) per runtime for the leases. The
/// clones of a [`Locks`](crate::Locks) and their leases keep this context alive.
pub(crate) struct Context<L: Holding + Scheduled> {
    pub(crate) store: Arc<StoreClient>,
    pub(crate) queues: Arc<WaitQueues<L>>,
    /// The ID of the process that created this context. A different ID later shows that the process
    /// has forked.
    process: u32,
    /// The timer queue (`Schedule`) for the leases of each runtime. The helper `PerRuntime` is not
    /// used here for two reasons: a timer queue must survive its runtime as long as guards exist,
    /// and `PerRuntime` would spawn an additional task on each runtime.
    schedules: RwLock<Vec<(Id, Arc<Schedule<L>>)>>,
}

impl<L: Holding + Scheduled> Context<L> {
    pub(crate) fn new(backend: Arc<dyn LockBackend>) -> Arc<Self> {
        let store = StoreClient::new(backend);
        let context = Arc::new(Self {
            queues: WaitQueues::new(store.has_wakeups(), store.capabilities.order),
            store: Arc::new(store),
            process: std::process::id(),
            schedules: RwLock::default(),
        });
        context
            .store
            .add_holders(Holders(Arc::<Self>::downgrade(&context)));
        context
    }

    /// Returns the timer queue for the leases of the current runtime, and creates it if necessary.
    /// Fails outside a runtime, and on a runtime without timers.
    pub(crate) fn schedule(&self, key: &LockKey) -> Result<Arc<Schedule<L>>, LockError> {
        let no_runtime = || LockError::NoRuntime { key: key.clone() };
        let runtime = Handle::try_current().map_err(|_| no_runtime())?;
        let id = runtime.id();
        let find = |schedules: &[(Id, Arc<Schedule<L>>)]| {
            let found = schedules.iter().find(|(known, _)| *known == id);
            found.map(|(_, schedule)| Arc::clone(schedule))
        };
        let schedules = self.schedules.read();
        if let Some(schedule) = find(&unpoisoned(schedules)) {
            return Ok(schedule);
        }
        if !has_timers(&runtime) {
            return Err(no_runtime());
        }
        // This code runs only for a runtime that has not been seen before. That is enough to detect
        // a fork, because the child process must create a new runtime.
        if self.process != std::process::id() {
            let advice = "they were created before a fork, and share the parent's connections and \
                          locks; create a backend and a Locks in the child";
            return Err(LockError::invalid("locks", advice));
        }
        let mut schedules = unpoisoned(self.schedules.write());
        if let Some(schedule) = find(&schedules) {
            return Ok(schedule);
        }
        // Remove the timer queues that nothing uses any more. They would otherwise accumulate in a
        // program that creates many runtimes, as tests do.
        schedules.retain(|(_, schedule)| Arc::strong_count(schedule) > 1);
        let any_runtime = self.store.capabilities.any_runtime;
        let may_use_library_thread = any_runtime && !threads::is_here() && !clock::is_virtual();
        let schedule = Schedule::new(runtime, may_use_library_thread);
        schedules.push((id, Arc::clone(&schedule)));
        Ok(schedule)
    }

    /// Returns all leases that are held. The list may include some that have just ended.
    pub(crate) fn leases(&self) -> Vec<Arc<L>> {
        let schedules = unpoisoned(self.schedules.read());
        let leases = schedules.iter().flat_map(|(_, schedule)| schedule.items());
        leases.collect()
    }

    /// Rejects new requests, wakes all waiters, and calls `release` for each lease.
    pub(crate) fn close(&self, release: impl FnMut(&Arc<L>)) {
        self.store.close(|| {
            self.queues.close();
            self.leases().iter().for_each(release);
        });
    }
}

impl<L: Holding + Scheduled> HeldLocks for Context<L> {
    fn holds_any(&self) -> bool {
        let schedules = unpoisoned(self.schedules.read());
        schedules.iter().any(|(_, schedule)| !schedule.is_empty())
    }

    fn check_all(&self) {
        self.leases().iter().for_each(L::check_now);
    }
}

fn has_timers(runtime: &Handle) -> bool {
    let _entered = runtime.enter();
    timer::timers_work_here()
}

impl<L: Holding + Scheduled> fmt::Debug for Context<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}
