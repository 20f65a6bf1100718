//! The description of one conformance case.

use std::fmt;

use crate::ability::Ability;
use crate::fixture::{Constants, Fixture};
use crate::former_names::both_names;
use crate::gap::Gap;
use crate::table::{self, Tag};

/// One conformance case: `promise::test` in [`cases`](crate::cases). It prints itself as
/// `promise::name`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Case {
    /// The module, which is named after the promise.
    pub promise: &'static str,
    /// The name by which programs find the case. It never changes, and also names the function.
    pub name: &'static str,
    /// The name in the documentation and in the output of tests. For some cases it is clearer than
    /// [`name`](Self::name).
    pub test: &'static str,
    /// What the store and its fixture must support.
    pub needs: &'static [Gap],
}

impl Case {
    /// For the macros. [`CASES`](crate::CASES) lists all cases.
    #[doc(hidden)]
    #[must_use]
    pub const fn new(promise: &'static str, name: &'static str, needs: &'static [Gap]) -> Self {
        let (name, test) = both_names(name);
        Self {
            promise,
            name,
            test,
            needs,
        }
    }

    /// `promise::test`: the path of the function, and of the test that
    /// [`conformance!`](crate::conformance) creates.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{}::{}", self.promise, self.test)
    }

    /// The declared gaps of `F` that the case needs. The case is skipped unless this is empty.
    #[must_use]
    pub fn lacks<F: Fixture>(&self) -> Vec<Gap> {
        let is_lacking = |need: &Gap| Constants::of::<F>().has_gap(need);
        self.needs.iter().copied().filter(is_lacking).collect()
    }

    /// The ability that the fixture must declare in [`Fixture::ALSO`] for the case to run, if any.
    #[must_use]
    pub fn ability(&self) -> Option<Ability> {
        Ability::of(self.promise)
    }

    pub(crate) fn has_tag(&self, tag: &Tag) -> bool {
        table::find(&self.path()).is_some_and(|row| row.tags.contains(tag))
    }

    /// Whether `F` declares the ability that the case needs, or the case needs none.
    pub(crate) fn is_meant_for<F: Fixture>(&self) -> bool {
        let ability = self.ability();
        ability.is_none_or(|ability| F::ALSO.contains(&ability))
    }

    /// Whether the case stops, restarts or stalls the store or cuts its connections. Other users of
    /// the same store would notice that.
    #[must_use]
    pub fn disturbs(&self) -> bool {
        let disturbs = [Gap::Restart, Gap::Stop, Gap::Stall, Gap::CutConnections];
        self.needs.iter().any(|need| disturbs.contains(need))
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}::{}", self.promise, self.name)
    }
}
