//! The store under test, as the author of a backend describes it.

use std::sync::Arc;
use std::time::Duration;

use lock_core::{ForceRelease, LocalHandoff, LockBackend, LockKey};

use crate::ability::Ability;
use crate::case::Case;
use crate::gap::Gap;
use crate::runner::support::Support;

/// A store under test, and everything that must live as long as the test, such as a server process
/// or a directory.
///
/// Each case starts its own fixture and drops it at the end. Several cases run concurrently. Their
/// fixtures may share a server, because each case uses its own keys.
///
/// The hooks, such as [`evict`](Self::evict), do to the store what a client cannot do. A hook that
/// is not implemented returns `false` or `None`, and the cases that need it do not run.
///
/// An embedded store has no server. To restart it, drop what its clients share and open it again.
/// If nothing is shared, omit [`restart`](Self::restart) and the other hooks that disturb a store.
///
/// The [crate documentation](crate) has an example. For a server on a TCP port, `TcpFixture` is
/// much shorter.
pub trait Fixture: Sized + Send + Sync + 'static {
    /// The backend under test.
    type Backend: LockBackend;

    /// Whether the backend runs in tokio's paused time, without sockets and processes. The cases
    /// then take no real time.
    const PAUSED: bool = false;

    /// Whether the backend is a `RecordBackend` of lock-record. Default: `false`.
    ///
    /// It then has [`Gap::Order`] and [`Gap::Expire`] in addition to its [`GAPS`](Self::GAPS). By
    /// default, it also has a resolution of 500 ms, and all [abilities](Self::ALSO).
    ///
    /// | Item | What a record store sets |
    /// |---|---|
    /// | [`GAPS`](Self::GAPS) | a list with [`Gap::Clock`], if it does not timestamp its writes and does not call `without_stamps` |
    /// | [`RESOLUTION`](Self::RESOLUTION) | twice the resolution of its timestamps, if that is more than 250 ms |
    /// | [`client`](Self::client) | a margin of zero. In [paused](Self::PAUSED) time, also `with_wall_clock` with a clock that follows that time |
    ///
    /// Also call the backend's `check_contract` in a test.
    const RECORD_STORE: bool = false;

    /// Pins what the store cannot do, and which hooks are missing. A case then fails if the store
    /// loses a capability. A declared gap that does not exist fails too.
    ///
    /// By default, the kit derives the gaps from the backend's capabilities, and tries each hook
    /// once. For that, it starts one fixture as for a case that [disturbs](Case::disturbs) the
    /// store.
    const GAPS: &'static [Gap] = &[Gap::__Derived];

    /// Pins the store's optional features, such as shared locks. The cases of each [`Ability`] in
    /// this list run, and fail if the store lacks it. Default: nothing.
    ///
    /// Unless the fixture pins its [`GAPS`](Self::GAPS), the kit also tests each ability that it
    /// finds.
    const ALSO: &'static [Ability] = if Self::RECORD_STORE {
        Ability::ALL
    } else {
        &[]
    };

    /// The unit in which the store counts time, at most two seconds. Default: 1 ms.
    ///
    /// The store may round a ttl up to a multiple of this unit, and under-report the remaining time
    /// by up to one unit. An entry that lasts longer than that, or expires before its ttl, fails
    /// the case.
    const RESOLUTION: Duration = Duration::from_millis(if Self::RECORD_STORE { 500 } else { 1 });

    /// How many times a lock is handed off between waiters within one process before other
    /// processes get a turn. Default: up to 64 times within 5 ms, as in applications.
    const PASSING_ON: LocalHandoff = LocalHandoff::at_most(64);

    /// Whether a request costs the store milliseconds of CPU time. Default: `false`.
    ///
    /// The cases that send thousands of requests then send a sixth of them, unless `FENCELOCK_LONG`
    /// is set. They run without any other case, and so do the cases that pause or restart the
    /// store. The cases also renew their locks less often. In real time, the case for resent
    /// attempts waits longer before it cuts connections.
    const SLOW: bool = false;

    /// Whether the cases that send thousands of requests are skipped, for a quick run on a
    /// [slow](Self::SLOW) store. Default: `false`. Only a run with these cases shows that a store
    /// conforms.
    const SKIPS_HEAVY_CASES: bool = false;

    /// Whether the store is available here. If not, the cases are skipped. Default: `true`.
    ///
    /// An implementation that returns `false` names the reason with [`skip`](crate::skip()). In CI
    /// it panics instead, so that no test is skipped there.
    fn is_here() -> bool {
        true
    }

    /// Starts the store, or connects to it.
    ///
    /// Panics if it cannot, so that a missing server never skips a test in CI.
    fn start() -> impl Future<Output = Self> + Send;

    /// Like [`start`](Self::start), but receives the case that will run. Default: calls `start`.
    ///
    /// If the store takes long to start, cases can share one, except for [those that disturb
    /// it](Case::disturbs).
    fn start_for(case: &Case) -> impl Future<Output = Self> + Send {
        let _ = case;
        Self::start()
    }

    /// The associated constants as a value. The cases read them from here, because they are
    /// compiled for one type that stands for all fixtures.
    #[doc(hidden)]
    fn constants(&self) -> Constants {
        Constants::of::<Self>()
    }

    /// Creates a client of the store. It has its own connection if the store has connections.
    fn client(&self) -> impl Future<Output = Self::Backend> + Send;

    /// The prefix of all keys, for a store that allows no others. Default: empty.
    fn prefix(&self) -> &str {
        ""
    }

    /// Deletes the entry of `key` without the clients' knowledge.
    fn evict(&self, key: &LockKey) -> impl Future<Output = bool> + Send {
        let _ = key;
        async { false }
    }

    /// Expires the entry of `key` as if its ttl had passed.
    fn expire(&self, key: &LockKey) -> impl Future<Output = bool> + Send {
        let _ = key;
        async { false }
    }

    /// Stores something that is not a lock at `key`, such as a value of another type.
    fn obstruct(&self, key: &LockKey) -> impl Future<Output = bool> + Send {
        let _ = key;
        async { false }
    }

    /// Kills the store and starts it again, with the data that it has persisted.
    ///
    /// Only for a store that no other fixture uses. The same applies to the hooks below.
    fn restart(&self) -> impl Future<Output = bool> + Send {
        async { false }
    }

    /// Kills the store for the rest of the case. Connections are refused.
    fn stop(&self) -> impl Future<Output = bool> + Send {
        async { false }
    }

    /// Stops the store from responding while `stalled` is true. Connections stay open. When the
    /// store continues, it processes the requests that have arrived meanwhile.
    fn stall(&self, stalled: bool) -> impl Future<Output = bool> + Send {
        let _ = stalled;
        async { false }
    }

    /// Cuts the connections of all clients. They may reconnect immediately.
    fn cut_connections(&self) -> impl Future<Output = bool> + Send {
        async { false }
    }

    /// A client that can force-release a lock: the backend, if it implements [`ForceRelease`].
    fn operator(&self) -> impl Future<Output = Option<Arc<dyn ForceRelease>>> + Send {
        async { None }
    }

    /// The address at which other processes of this machine find the store. They pass it to
    /// [`join`](Self::join). Default: `None`, which means that other processes cannot use the
    /// store.
    fn address(&self) -> Option<String> {
        None
    }

    /// Creates the fixture of another process, for the store at `address`. It neither starts nor
    /// stops the store.
    fn join(address: String) -> impl Future<Output = Option<Self>> + Send {
        let _ = address;
        async { None }
    }
}

impl Case {
    /// The gaps of `F` that the case needs. The case is skipped unless this is empty. Gaps that the
    /// kit derives are known once a case has run, or a [`Report`](crate::Report) exists.
    #[must_use]
    pub fn lacks<F: Fixture>(&self) -> Vec<Gap> {
        let is_lacking = |need: &Gap| Constants::of::<F>().has_gap(need);
        self.needs.iter().copied().filter(is_lacking).collect()
    }

    /// Whether `F` has the ability that the case needs, or the case needs none.
    pub(crate) fn is_meant_for<F: Fixture>(&self) -> bool {
        self.ability().is_none_or(has_ability::<F>)
    }
}

/// Whether `F` declares `ability`, or the kit has found it.
pub(crate) fn has_ability<F: Fixture>(ability: Ability) -> bool {
    let found = Support::known::<F>().map_or(&[][..], |support| &support.abilities);
    F::ALSO.contains(&ability) || found.contains(&ability)
}

/// The associated constants of a [`Fixture`].
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct Constants {
    pub(crate) paused: bool,
    pub(crate) slow: bool,
    is_record_store: bool,
    gaps: &'static [Gap],
    pub(crate) resolution: Duration,
    pub(crate) passing_on: LocalHandoff,
}

impl Constants {
    pub(crate) fn has_gap(&self, gap: &Gap) -> bool {
        self.gaps.contains(gap) || self.is_record_store && matches!(gap, Gap::Order | Gap::Expire)
    }

    /// Those of `F`, with gaps and a resolution that are known only at run time.
    #[cfg(unix)]
    pub(crate) fn measured<F: Fixture>(gaps: &'static [Gap], resolution: Duration) -> Self {
        Self {
            gaps,
            resolution,
            ..Self::of::<F>()
        }
    }

    pub(crate) fn of<F: Fixture>() -> Self {
        Self {
            paused: F::PAUSED,
            slow: F::SLOW,
            is_record_store: F::RECORD_STORE,
            gaps: Support::known::<F>().map_or(F::GAPS, |support| &support.gaps),
            resolution: F::RESOLUTION,
            passing_on: F::PASSING_ON,
        }
    }
}
