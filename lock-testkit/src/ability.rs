//! What a store may offer beyond mutual exclusion, and a fixture must declare to have it tested.

use lock_core::Capabilities;

/// Something that a store offers and other stores need not have. Declare it in
/// [`Fixture::ALSO`](crate::Fixture::ALSO) to run its cases.
///
/// Without that, they do not run, so a fixture also passes with a version of this crate that tests
/// more abilities.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Ability {
    /// Any number of readers can have a lock together: [`Capabilities::shared`], tested by
    /// [`cases::shared`](crate::cases::shared).
    Shared,
    /// A limited number of holders can have a lock together: [`Capabilities::counted`], tested by
    /// [`cases::counted`](crate::cases::counted).
    Counted,
    /// The [operator](crate::Fixture::operator) sees a holder's age and the waiters, and forces a
    /// release with a condition. Tested by [`cases::mending`](crate::cases::mending).
    Mending,
    /// The operator also sees each holder of a semaphore, and ends one of them. Tested by
    /// [`cases::each_holder`](crate::cases::each_holder).
    EachHolder,
    /// A release reports that its lock was lost, even if other clients have held the lock since.
    /// Tested by [`cases::past_loss`](crate::cases::past_loss).
    ///
    /// A store of lock-record needs `RecordStore::write_with_outcome` for this.
    PastLoss,
}

impl Ability {
    pub(crate) const ALL: &'static [Self] = &[
        Self::Shared,
        Self::Counted,
        Self::Mending,
        Self::EachHolder,
        Self::PastLoss,
    ];

    /// The abilities that `RecordBackend` has on any store.
    pub(crate) const OF_RECORD_STORES: &'static [Self] =
        &[Self::Shared, Self::Counted, Self::Mending, Self::EachHolder];

    /// The ability that all cases of `promise` need, if any.
    pub(crate) fn of(promise: &str) -> Option<Self> {
        let mut all = Self::ALL.iter().copied();
        all.find(|ability| ability.promise() == promise)
    }

    /// The module of its cases.
    pub(crate) const fn promise(self) -> &'static str {
        match self {
            Self::Shared => "shared",
            Self::Counted => "counted",
            Self::Mending => "mending",
            Self::EachHolder => "each_holder",
            Self::PastLoss => "past_loss",
        }
    }

    /// Whether the backend declares the capability.
    pub(crate) const fn is_declared_in(self, capabilities: &Capabilities) -> bool {
        match self {
            Self::Shared => capabilities.shared,
            Self::Counted | Self::EachHolder => capabilities.counted,
            Self::Mending | Self::PastLoss => true,
        }
    }

    /// What to do if the fixture declares this and the backend does not.
    pub(crate) fn advice(self) -> String {
        let capability = match self {
            Self::EachHolder => Self::Counted,
            ability => ability,
        };
        format!(
            "implement `Capabilities::{}` and what it promises, or remove `Ability::{self:?}` from \
             `Fixture::ALSO`",
            capability.promise()
        )
    }
}
