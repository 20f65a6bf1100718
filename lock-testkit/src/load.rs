//! Keeps the cases with many requests from starving the others on a slow store.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::case::Case;
use crate::fixture::Fixture;
use crate::gap::Gap;

const MANY_REQUESTS: &[&str] = &[
    "a_hundred_waiters_are_all_served",
    "a_lock_stays_held_while_its_holder_computes",
    "a_request_is_not_repeated_after_its_connection_was_cut",
    "a_request_that_is_reported_as_not_applied_was_not_applied",
    "a_thousand_renewals_are_answered_in_order",
    "an_attempt_that_was_cut_off_is_never_busy",
    "concurrent_readers_and_writers_do_not_meet",
    "cut_connections_give_no_overlap_and_leave_nothing_behind",
    "each_guard_carries_a_greater_token",
    "holds_of_many_tasks_do_not_overlap",
    "holds_of_several_processes_do_not_overlap",
    "losses_leave_no_task_behind",
    "many_locks_are_held_at_once",
    "random_faults_give_no_overlap_and_leave_nothing_behind",
    "readers_that_wait_get_the_lock_together",
    "small_histories_are_linearizable",
    "there_are_exactly_as_many_holders_as_allowed",
    "tokens_rise_over_a_thousand_grants",
    "two_holds_never_overlap",
    "two_hundred_holds_leave_no_task_behind",
    "two_hundred_locks_of_one_client_are_all_kept",
];

/// Whether [`Fixture::SKIPS_HEAVY_CASES`] applies to `case`.
pub(crate) fn is_skipped<F: Fixture>(case: &Case) -> bool {
    F::SKIPS_HEAVY_CASES && MANY_REQUESTS.contains(&case.test)
}

fn is_heavy(case: &Case) -> bool {
    let needs_server = |need| matches!(need, &Gap::Restart | &Gap::Stall);
    MANY_REQUESTS.contains(&case.test) || case.needs.iter().any(needs_server)
}

#[allow(dead_code, reason = "they are only held")]
pub(crate) enum Turn {
    Alone(RwLockWriteGuard<'static, ()>),
    WithOthers(RwLockReadGuard<'static, ()>),
}

/// A heavy case runs alone. Its time limit begins after this wait.
pub(crate) fn wait_for_turn(case: &Case) -> Turn {
    static TURNS: RwLock<()> = RwLock::new(());
    if is_heavy(case) {
        Turn::Alone(TURNS.write().unwrap_or_else(PoisonError::into_inner))
    } else {
        Turn::WithOthers(TURNS.read().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_name_is_that_of_a_case() {
        for name in super::MANY_REQUESTS {
            assert!(crate::CASES.iter().any(|case| case.test == *name), "{name}");
        }
    }
}
