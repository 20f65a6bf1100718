//! The list of cases as data, with their functions. These are compiled here once, and not again in
//! each test program.
//!
//! | Section | Its cases need |
//! |---|---|
//! | `conformance`, `extended`, `opt_in` | a fixture |
//! | `contract` | a `RecordBackend` |
//! | `network` | a server and a client |
//! | `operations` | further hooks of a deployment |

use crate::case::{Case, case};
use crate::deployment::Servers;
use crate::runner::Body;
use crate::runner::erased::Erased;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Function {
    Fixture(fn(Erased) -> Body<'static>),
    Deployment(fn(Servers) -> Body<'static>),
    /// Only `backend_tests!` knows the type of the backend, which has the check.
    Contract,
}

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) case: Case,
    pub(crate) function: Function,
}

/// The row for a path that ends with `group::case`.
pub(crate) fn find(path: &str) -> Option<&'static Row> {
    let end = path.rsplit("::").take(2);
    ROWS.iter()
        .find(|row| end.clone().eq([row.case.name, row.case.promise]))
}

/// Like [`find`], for a case that must exist.
pub(crate) fn row(path: &str) -> &'static Row {
    find(path).unwrap_or_else(|| panic!("there is no case {path}"))
}

/// Whether `name` is one of these sections, or a group in one of them.
#[must_use]
pub const fn is_group(name: &str, sections: &[&str]) -> bool {
    let [wanted, other_sections @ ..] = sections else {
        return false;
    };
    let mut groups = GROUPS;
    while let [(section, group), later @ ..] = groups {
        if is_same(section, wanted) && (is_same(name, section) || is_same(name, group)) {
            return true;
        }
        groups = later;
    }
    is_group(name, other_sections)
}

/// `==` is not `const`. All names are in lower case.
const fn is_same(a: &str, b: &str) -> bool {
    a.as_bytes().eq_ignore_ascii_case(b.as_bytes())
}

macro_rules! function {
    (contract $group:ident $case:ident) => { Function::Contract };
    (network $group:ident $case:ident) => { function!(operations $group $case) };
    (operations $group:ident $case:ident) => {
        Function::Deployment(|servers| Box::pin(crate::deployment::$group::$case(servers)))
    };
    (extended $group:ident $case:ident) => {
        Function::Fixture(|fixture| Box::pin(crate::extended::$case(fixture)))
    };
    ($section:ident $group:ident $case:ident) => {
        Function::Fixture(|fixture| Box::pin(crate::cases::$group::$case(fixture)))
    };
}

macro_rules! table {
    ([] $($section:ident { $($group:ident {
        $($case:ident $([$($need:ident)+])? $(($($tag:ident)+))?)*
    })* })*) => {
        const GROUPS: &[(&str, &str)] = &[$($((stringify!($section), stringify!($group)),)*)*];

        pub(crate) static ROWS: &[Row] = &[$($($(Row {
            case: case!($group $case $([$($need)+])?),
            // The unit tests run no case, and are compiled faster without them.
            function: if cfg!(test) { Function::Contract } else { function!($section $group $case) },
        },)*)*)*];
    };
}
crate::__cases! { [table] }
