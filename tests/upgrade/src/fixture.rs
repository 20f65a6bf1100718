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

const _: [bool; 2] = [Store::RECORD_STORE, Store::SKIPS_HEAVY_CASES];

#[allow(
    unnameable_test_items,
    reason = "tests in a function compile, and do not run"
)]
fn extended<F: Fixture>(fixture: fn() -> F) {
    use lock_testkit::extended as cases;

    use crate::returns;

    mod generated {
        lock_testkit::extended_conformance!(crate::fixture::Store);
    }
    mod selected {
        lock_testkit::backend_tests!(fixture = crate::fixture::Store, except in_a_busy_client);
    }
    mod sections {
        lock_testkit::backend_tests!(
            fixture = crate::fixture::Store, only conformance, extended, opt_in,
        );
    }
    mod all {
        lock_testkit::backend_tests!(fixture = crate::fixture::Store);
    }
    returns::<()>(cases::random_requests_get_the_answers_of_the_model(
        fixture(),
    ));
    returns::<()>(cases::a_read_sees_the_last_write_of_another_client(
        fixture(),
    ));
    returns::<()>(cases::a_list_has_the_held_locks_of_its_prefix(fixture()));
    returns::<()>(cases::a_list_of_jobs_has_each_job_of_its_prefix_once(
        fixture(),
    ));
    returns::<()>(cases::a_deleted_entry_cannot_replace_the_next_one(fixture()));
    returns::<()>(cases::a_holder_from_before_a_restart_cannot_replace_the_next_one(fixture()));
    returns::<()>(cases::a_client_with_a_wrong_clock_gets_no_held_lock(
        fixture(),
    ));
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
