//! A conformance fixture of another crate. It has each item that has no default, and no other.

use lock_core::LockKey;
use lock_testkit::{CASES, Fixture};

use crate::implemented::Outside;

struct Store;

impl Fixture for Store {
    type Backend = Outside;

    async fn start() -> Self {
        Self
    }

    async fn client(&self) -> Outside {
        Outside(LockKey::new("outside").expect("a name"))
    }
}

/// Cases are public functions, and `conformance!` names the tests of other crates after them.
/// The list has both names of a case that was renamed.
#[test]
fn every_released_conformance_case_is_there() {
    let names = CASES
        .iter()
        .flat_map(|case| [case.to_string(), case.path()]);
    let cases: Vec<_> = names.collect();
    for released in include_str!("cases.txt").lines() {
        assert!(cases.iter().any(|case| case == released), "{released}");
    }
}

#[test]
fn a_fixture_of_another_crate_has_a_report() {
    assert!(lock_testkit::Report::of::<Store>().tested().count() > 0);
}
