//! Optional features of a store.

use lock_core::Capabilities;

/// An optional feature of a store. The kit finds it by itself, and runs its cases.
///
/// A fixture that pins its gaps must declare it in [`Fixture::ALSO`](crate::Fixture::ALSO) instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Ability {
    /// Any number of readers can hold a lock at the same time: [`Capabilities::shared`], tested by
    /// [`cases::shared`](crate::cases::shared).
    Shared,
    /// A limited number of holders can hold a lock at the same time: [`Capabilities::counted`],
    /// tested by [`cases::counted`](crate::cases::counted).
    Counted,
    /// The [operator](crate::Fixture::operator) sees a holder's age and the waiters, and can force
    /// a release conditionally. Tested by [`cases::mending`](crate::cases::mending).
    Mending,
    /// The operator also sees each holder of a semaphore, and can force-release a single one.
    /// Tested by [`cases::each_holder`](crate::cases::each_holder).
    EachHolder,
    /// A release reports that its lock was lost, even if other clients have held the lock since.
    /// Tested by [`cases::past_loss`](crate::cases::past_loss).
    PastLoss,
    /// The operator can revoke a lock. Tested by [`cases::revoking`](crate::cases::revoking).
    Revoking,
}

impl Ability {
    /// All abilities. A later version may add more.
    pub const ALL: &'static [Self] = &[
        Self::Shared,
        Self::Counted,
        Self::Mending,
        Self::EachHolder,
        Self::PastLoss,
        Self::Revoking,
    ];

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
            Self::Revoking => "revoking",
        }
    }

    /// Whether the backend declares the capability.
    pub(crate) const fn is_declared_in(self, capabilities: &Capabilities) -> bool {
        match self {
            Self::Shared => capabilities.shared,
            Self::Counted | Self::EachHolder => capabilities.counted,
            Self::Mending | Self::PastLoss | Self::Revoking => true,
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
