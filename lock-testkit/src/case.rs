//! The description of one conformance case.

use std::fmt;

use crate::ability::Ability;
use crate::gap::Gap;

/// One conformance case: `promise::name` in [`cases`](crate::cases). It prints itself as that path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Case {
    /// The module, which is named after the promise.
    pub promise: &'static str,
    /// The name of the function, and of its test.
    pub name: &'static str,
    /// What the store and its fixture must support.
    pub needs: &'static [Gap],
}

impl Case {
    /// `promise::name`: the path of the function, and of the test that
    /// [`backend_tests!`](crate::backend_tests) creates.
    #[must_use]
    pub fn path(&self) -> String {
        self.to_string()
    }

    /// The ability that the fixture must declare in [`Fixture::ALSO`](crate::Fixture::ALSO) for the
    /// case to run, if any.
    #[must_use]
    pub fn ability(&self) -> Option<Ability> {
        Ability::of(self.promise)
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

/// One element of the list in `list.rs` as a [`Case`].
macro_rules! case {
    ($promise:ident $case:ident $([$($need:ident)+])?) => {
        $crate::case::Case {
            promise: stringify!($promise),
            name: stringify!($case),
            needs: &[$($($crate::gap::Gap::$need),+)?],
        }
    };
}
pub(crate) use case;
