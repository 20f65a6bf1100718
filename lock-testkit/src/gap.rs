//! What a store or its fixture may lack.

use std::fmt;

use lock_core::Capabilities;

/// Something that a store or its fixture lacks. Cases that need it are skipped, with a line on
/// stderr.
///
/// The kit finds the gaps by itself, unless the fixture pins them in
/// [`Fixture::GAPS`](crate::Fixture::GAPS).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Gap {
    /// The store has no fencing tokens: [`Capabilities::fencing`].
    Fencing,
    /// The store sends no wake-ups: [`Capabilities::wakeups`].
    Wakeups,
    /// The store does not serve waiters in FIFO order: [`Capabilities::order`].
    Order,
    /// The store cannot hand a lock over to another owner: [`Capabilities::hand_over`].
    HandOver,
    /// A renewal can only set the ttl of the grant: [`Capabilities::any_ttl`].
    AnyTtl,
    /// The store loses its entries when it restarts: [`Capabilities::survives_restart`].
    SurvivesRestart,
    /// The client may resend a request after its connection was cut: [`Capabilities::resends`].
    SendsOnce,
    /// There is no [`Fixture::evict`](crate::Fixture::evict).
    Evict,
    /// There is no [`Fixture::expire`](crate::Fixture::expire).
    Expire,
    /// There is no [`Fixture::obstruct`](crate::Fixture::obstruct).
    Obstruct,
    /// There is no [`Fixture::restart`](crate::Fixture::restart).
    Restart,
    /// There is no [`Fixture::stop`](crate::Fixture::stop).
    Stop,
    /// There is no [`Fixture::stall`](crate::Fixture::stall).
    Stall,
    /// There is no [`Fixture::cut_connections`](crate::Fixture::cut_connections).
    CutConnections,
    /// There is no [`Fixture::operator`](crate::Fixture::operator): locks cannot be force-released.
    ForceRelease,
    /// There is no [`Fixture::address`](crate::Fixture::address): other processes cannot use the
    /// store.
    Processes,
    /// The test cannot pause and resume another process, because it does not run on Unix or there
    /// are no [other processes](Self::Processes).
    Signals,
    /// The store does not timestamp its writes. A client knows that an entry has expired only after
    /// it has watched the entry for its whole ttl.
    Clock,
    /// The operator does not see how long a holder has had its lock.
    HolderAge,
    /// The only element of the default of `Fixture::GAPS`. No case needs it.
    #[doc(hidden)]
    __Derived,
}

/// What a backend's [`Capabilities`] say about a [`Gap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Declaration {
    Supported,
    Unsupported,
    /// No capability stands for it, as for a hook.
    UpToTheFixture,
}

impl Gap {
    /// All gaps.
    pub const ALL: &'static [Self] = &[
        Self::Fencing,
        Self::Wakeups,
        Self::Order,
        Self::HandOver,
        Self::AnyTtl,
        Self::SurvivesRestart,
        Self::SendsOnce,
        Self::Evict,
        Self::Expire,
        Self::Obstruct,
        Self::Restart,
        Self::Stop,
        Self::Stall,
        Self::CutConnections,
        Self::ForceRelease,
        Self::Processes,
        Self::Signals,
        Self::Clock,
        Self::HolderAge,
    ];

    /// What `capabilities` say about this gap.
    pub(crate) const fn declaration_in(self, capabilities: &Capabilities) -> Declaration {
        let is_supported = match self {
            Self::Fencing => capabilities.fencing,
            Self::Wakeups => capabilities.wakeups,
            Self::Order => capabilities.order,
            Self::HandOver => capabilities.hand_over,
            Self::AnyTtl => capabilities.any_ttl,
            Self::SurvivesRestart => capabilities.survives_restart,
            Self::SendsOnce => !capabilities.resends,
            Self::Evict
            | Self::Expire
            | Self::Obstruct
            | Self::Restart
            | Self::Stop
            | Self::Stall
            | Self::CutConnections
            | Self::ForceRelease
            | Self::Processes
            | Self::Signals
            | Self::Clock
            | Self::HolderAge
            | Self::__Derived => return Declaration::UpToTheFixture,
        };
        if is_supported {
            Declaration::Supported
        } else {
            Declaration::Unsupported
        }
    }

    /// What to do if this is missing and not declared as a gap.
    pub(crate) fn advice(self) -> String {
        let remedy = self.remedy();
        format!("implement {remedy}, or declare `Gap::{self:?}` in `Fixture::GAPS`")
    }

    /// What to implement to close this gap.
    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Self::Fencing => "`Capabilities::fencing` and what it promises",
            Self::Wakeups => "`Capabilities::wakeups` and what it promises",
            Self::Order => "`Capabilities::order` and what it promises",
            Self::HandOver => "`Capabilities::hand_over` and what it promises",
            Self::AnyTtl => "`Capabilities::any_ttl` and what it promises",
            Self::SurvivesRestart => "`Capabilities::survives_restart` and what it promises",
            Self::SendsOnce => {
                "a client that never retries a request, without `Capabilities::resends`"
            }
            Self::Evict => "`Fixture::evict`",
            Self::Expire => "`Fixture::expire`",
            Self::Obstruct => "`Fixture::obstruct`",
            Self::Restart => "`Fixture::restart`",
            Self::Stop => "`Fixture::stop`",
            Self::Stall => "`Fixture::stall`",
            Self::CutConnections => "`Fixture::cut_connections`",
            Self::ForceRelease => "`Fixture::operator`",
            Self::Processes => "`Fixture::address` and `Fixture::join`",
            Self::Signals => "`Fixture::address` on Unix",
            Self::Clock => "entries that expire by the store's clock",
            Self::HolderAge => "the age of a holder in `ForceRelease::details`",
            Self::__Derived => unreachable!("no case needs it"),
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fencing => "fencing tokens",
            Self::Wakeups => "wake-ups",
            Self::Order => "order among waiters",
            Self::HandOver => "hand-over",
            Self::AnyTtl => "renewals with any ttl",
            Self::SurvivesRestart => "entries that survive a restart",
            Self::SendsOnce => "client that sends each request once",
            Self::Evict => "way to delete an entry",
            Self::Expire => "way to end an entry early",
            Self::Obstruct => "way to store something else at a key",
            Self::Restart => "way to restart the store",
            Self::Stop => "way to stop the store",
            Self::Stall => "way to stall the store",
            Self::CutConnections => "way to cut connections",
            Self::ForceRelease => "way to take a lock from its holder",
            Self::Processes => "way for other processes to find the store",
            Self::Signals => "way to stop a process",
            Self::Clock => "clock in the store",
            Self::HolderAge => "age of a holder",
            Self::__Derived => "list of gaps",
        })
    }
}
