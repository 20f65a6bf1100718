//! The conformance cases: one module per promise, one function per case. A backend that breaks the
//! promise fails the case.
//!
//! Run them with [`conformance!`](crate::conformance). A case is a plain async function of a
//! [`Fixture`]: await it on any runtime (a paused one if [`Fixture::PAUSED`]), or run it with
//! [`run_case`](crate::run_case), which skips it if the fixture declares a gap. A case panics if
//! the backend breaks the promise, or lacks something that [`Case::needs`] lists.
//!
//! The cases in [`shared`], [`counted`], [`mending`], [`each_holder`] and [`past_loss`] run only if
//! the fixture declares the [`Ability`](crate::Ability).
//!
//! Cases run against real servers, in real time, on busy machines. So a case never asserts that
//! something happened soon, only that it happened within seconds. It compares the remaining time of
//! an entry with the time elapsed since just before the request.
//!
//! # Long runs
//!
//! With the environment variable `FENCELOCK_LONG`, some cases use more rounds, clients and locks,
//! and take longer: half an hour in all. These are
//! [`exclusion::holds_of_many_tasks_do_not_overlap`],
//! [`processes::holds_of_several_processes_do_not_overlap`],
//! [`expiry::the_shortest_ttls_end_and_leave_nothing`],
//! [`waiting::a_hundred_waiters_are_all_served`],
//! [`waiting::dead_waiters_delay_the_queue_by_at_most_a_minute`] and [`scale`].
//!
//! The soak tests in [`scale`] print the seed of their random choices, and a failed test shows it.
//! Set `FENCELOCK_SEED` to it to make the same choices again.
//!
//! # What no case tests
//!
//! A conformance case cannot trigger the following, or no backend can break it:
//!
//! | Behaviour | Why there is no case |
//! |---|---|
//! | a machine is suspended | no test can suspend the machine; lock-core counts the larger of two clocks |
//! | optimized builds | the caller chooses the profile: `cargo test --release conformance::expiry` |
//! | owners are distinct | lock-core creates them |
//! | databases of one server are separate | not every store has them; [`names`] tests prefixes |
//! | permanent errors, and the source of an error | no hook makes a store fail permanently; [`errors`] tests the other kinds |
//! | a waker or a tracing subscriber panics | lock-core catches the panic |
//! | memory, connections and keys stay within a budget | each store has its own budget; [`scale`] counts tasks |
//! | nothing is left in the server | only a store's own tests can look into its server; [`scale`] has the soak test |
//! | a process forks without `exec` | that needs `unsafe` in Rust; [`processes`] starts separate processes |

use std::pin::Pin;

use crate::case::Case;
use crate::erased::Erased;
#[cfg(doc)]
use crate::fixture::Fixture;
use hooks::*;
use steps::*;
pub(crate) use steps::{case_timeout, scaled};

pub mod cancellation;
pub mod counted;
mod cut_off;
pub mod each_holder;
pub mod errors;
pub mod exclusion;
pub mod expiry;
pub mod faults;
pub mod fencing;
pub mod force;
pub mod guards;
pub mod hand_over;
mod hooks;
pub mod lifecycle;
pub mod loss;
pub mod mending;
pub mod names;
pub mod outages;
pub mod ownership;
pub mod past_loss;
pub mod processes;
pub mod release;
pub mod renewal;
pub mod scale;
pub mod shared;
pub(crate) mod steps;
pub mod waiting;

/// Passes the list of all cases to a macro. There is no other list of cases.
///
/// `for_each_case!([path::to::callback] arguments)` expands to:
///
/// ```text
/// path::to::callback! { [arguments] promise { case case [Need Need] .. } promise { .. } .. }
/// ```
///
/// A need is a [`Gap`](crate::Gap) that the fixture must not declare for the case to run. Some
/// cases also need an [`Ability`](crate::Ability) that it must declare.
// A new case that calls the backend directly also belongs in `protocol.rs`.
#[macro_export]
macro_rules! for_each_case {
    ([$($callback:tt)+] $($arguments:tt)*) => {
        $($callback)+! {
            [$($arguments)*]
            exclusion {
                a_held_key_is_busy_for_everybody_else
                a_busy_answer_touches_nothing
                of_many_concurrent_attempts_one_is_granted
                two_holds_never_overlap
                a_held_lock_is_busy_and_says_who_holds_it
                a_lock_is_not_reentrant
                holds_of_many_tasks_do_not_overlap
                small_histories_are_linearizable
            }
            processes {
                holds_of_several_processes_do_not_overlap [Processes]
                the_lock_of_a_process_that_was_killed_comes_free_after_its_ttl [Processes]
                a_process_that_was_stopped_leaves_the_next_holder_alone [Processes Signals]
            }
            expiry {
                an_entry_ends_by_itself
                an_entry_lasts_at_least_its_ttl
                every_entry_has_an_end
                a_dropped_attempt_leaves_no_entry_without_a_ttl
                an_entry_outlives_its_guard
                an_entry_outlives_the_client_that_took_it
                a_ttl_counts_from_the_attempt_that_was_granted
                a_lock_whose_holder_is_gone_comes_free_after_its_ttl
                a_guard_that_is_left_to_expire_ends_with_its_ttl
                the_longest_ttl_works_and_a_ttl_out_of_bounds_is_refused
                the_shortest_ttls_end_and_leave_nothing
                a_holder_that_was_frozen_leaves_the_next_one_alone
            }
            ownership {
                a_release_frees_the_key
                releasing_twice_is_harmless
                a_stranger_cannot_release
                the_whole_owner_is_compared
                a_late_release_leaves_the_next_holder_alone
                a_guard_may_go_to_other_tasks_and_threads
            }
            renewal {
                a_renewal_prolongs
                a_stranger_cannot_renew
                renewing_after_the_end_does_not_resurrect
                renewing_after_a_release_does_not_resurrect
                renewing_after_an_eviction_does_not_resurrect [Evict]
                renewing_after_a_takeover_leaves_the_new_holder_alone [Clock]
                a_renewal_may_be_for_longer_than_the_grant [AnyTtl]
                a_renewal_with_at_least_never_shortens_an_entry [AnyTtl]
                a_renewal_with_exactly_can_shorten_an_entry [AnyTtl]
                a_thousand_renewals_are_answered_in_order
                one_key_that_fails_does_not_keep_the_others_from_being_renewed [Obstruct]
                a_held_lock_is_renewed_for_as_long_as_it_is_held
                a_renewal_whose_answer_is_lost_is_repeated
                a_guard_is_prolonged_and_shortened_and_never_free [AnyTtl]
                extending_beside_renewals_keeps_the_longer_time [AnyTtl]
                extending_a_lost_lock_reports_the_loss [AnyTtl Evict]
                a_lock_stays_held_while_its_holder_computes
            }
            loss {
                a_lock_that_was_taken_over_is_lost_and_left_alone [Evict]
                a_lock_that_was_deleted_is_lost_and_not_brought_back [Evict]
                a_lock_that_ended_early_is_lost [Expire]
                a_lost_guard_stays_lost_when_its_client_takes_the_lock_again [Evict]
                a_lost_lock_can_be_taken_again_beside_the_old_guard [Evict]
            }
            release {
                a_release_frees_the_lock_and_says_so
                a_release_reports_that_the_entry_was_lost [Evict]
                a_stale_guard_leaves_the_next_holder_alone
                a_release_that_is_sent_again_leaves_the_next_holder_alone
                a_grant_with_too_little_validity_is_released
            }
            fencing {
                tokens_rise_over_a_thousand_grants [Fencing]
                a_grant_has_at_least_one_token_and_no_more_than_requested [Fencing]
                tokens_rise_across_expiry [Fencing Clock]
                tokens_rise_across_eviction [Fencing Evict]
                tokens_fit_into_53_bits [Fencing]
                each_guard_carries_a_greater_token [Fencing]
                a_guard_that_is_extended_keeps_its_token [Fencing AnyTtl]
            }
            waiting {
                a_release_wakes_all_subscribers [Wakeups]
                a_release_between_subscribing_and_waiting_is_not_missed [Wakeups]
                an_unfinished_wait_can_be_dropped [Wakeups]
                dropping_one_subscription_leaves_the_others [Wakeups]
                a_waiter_is_served_after_a_release
                a_hundred_waiters_are_all_served
                waiters_that_give_up_do_not_delay_the_others
                a_wait_that_times_out_names_the_holder
                a_wait_of_zero_is_one_attempt
                attempts_follow_the_retry_policy
                a_waiter_is_served_when_the_holder_has_died
                a_waiter_is_served_although_wakeups_are_lost
                a_waiter_is_served_beside_a_greedy_one
                waiters_are_served_in_the_order_they_came [Order]
                dead_waiters_delay_the_queue_by_at_most_a_minute [Order]
            }
            shared {
                readers_hold_it_together_and_never_with_a_writer
                concurrent_readers_and_writers_do_not_meet
                each_reader_has_its_own_ttl
                a_release_ends_one_reader
                a_repeated_attempt_adds_no_reader
                readers_share_a_token_and_the_next_writer_gets_a_greater_one [Fencing]
                a_waiting_writer_is_served_before_later_readers [Order]
                readers_that_wait_get_the_lock_together
                a_ticket_moves_one_reader [HandOver]
                an_inspection_counts_the_other_readers
                force_ends_all_readers [ForceRelease]
            }
            counted {
                there_are_exactly_as_many_holders_as_allowed
                the_smallest_limit_counts
                a_waiter_takes_the_place_of_a_holder_that_died
            }
            mending {
                the_age_of_a_holder_counts_from_its_grant [ForceRelease]
                details_list_the_waiters [ForceRelease Order]
                force_with_a_token_spares_the_next_holder [ForceRelease Fencing]
                force_with_a_label_compares_the_whole_label [ForceRelease]
                tokens_rise_across_force_with_a_condition [ForceRelease Fencing]
                force_with_a_condition_wakes_the_waiters [ForceRelease Wakeups]
            }
            each_holder {
                details_list_each_holder [ForceRelease]
                force_with_a_label_leaves_the_other_holders [ForceRelease]
            }
            past_loss {
                run_reports_a_loss_after_other_holders_came_and_went [ForceRelease]
            }
            cancellation {
                a_cancelled_acquire_of_a_free_lock_leaves_nothing_behind
                a_cancelled_wait_leaves_the_holder_alone
                a_cancelled_wait_for_a_lock_that_comes_free_leaves_nothing_behind
                a_cancelled_extension_leaves_a_deadline_that_is_safe [AnyTtl]
                a_cancelled_release_is_finished
                cancelling_with_releases_the_lock
                a_cancelled_hand_over_loses_nothing [HandOver]
                a_storm_of_timeouts_leaves_nothing_behind
            }
            faults {
                a_grant_whose_answer_is_lost_is_released
                a_wait_ends_in_time_while_the_store_is_stalled [Stall]
                an_attempt_that_arrives_after_its_release_is_released_again
                an_attempt_that_was_cut_off_is_never_busy [CutConnections]
                requests_that_arrive_twice_are_done_once
                an_extension_that_arrives_twice_is_applied_once [AnyTtl]
                a_late_copy_shortens_nothing [AnyTtl]
                a_late_copy_leaves_the_next_holder_alone
                a_late_copy_that_takes_the_lock_ends_with_its_ttl
                a_hand_over_is_applied_once_and_released_if_its_answer_is_lost [HandOver]
                a_failed_renewal_is_repeated_before_the_entry_ends
                a_lock_that_cannot_be_renewed_is_lost_before_its_entry_ends
                a_release_that_failed_is_done_later
            }
            guards {
                a_guard_is_released_wherever_it_is_dropped
                a_leaked_guard_ends_at_its_hold_limit
                a_guard_outlives_the_locks_it_came_from
                a_guard_knows_its_remaining_time_without_the_store
                two_hundred_locks_of_one_client_are_all_kept
                with_releases_the_lock_however_its_body_ends
                with_says_that_the_lock_was_lost [Evict]
            }
            scale {
                many_locks_are_held_at_once
                random_faults_give_no_overlap_and_leave_nothing_behind
                cut_connections_give_no_overlap_and_leave_nothing_behind [CutConnections]
            }
            names {
                keys_with_unusual_characters_work
                keys_with_unusual_characters_get_wakeups [Wakeups]
                nearly_equal_names_are_different_locks
                prefix_and_name_together_are_the_key
                the_longest_key_works
                the_same_name_under_two_prefixes_is_two_locks
                an_empty_or_too_long_name_is_refused_before_it_is_sent
                guards_work_for_names_with_unusual_characters
                guards_of_nearly_equal_names_are_held_side_by_side
            }
            hand_over {
                a_hand_over_replaces_the_owner_once [HandOver]
                a_hand_over_from_a_stranger_is_refused [HandOver]
                a_hand_over_of_a_free_key_is_refused [HandOver]
                a_repeated_hand_over_answers_the_same_grant [HandOver]
                a_ticket_works_once [HandOver]
            }
            force {
                force_frees_the_lock_and_names_its_holder [ForceRelease]
                force_on_a_free_lock_reports_no_holder [ForceRelease Clock]
                tokens_rise_across_force [Fencing ForceRelease]
                a_holder_loses_its_lock_at_the_next_renewal_after_force [ForceRelease]
                force_wakes_all_waiters [Wakeups ForceRelease]
                force_takes_one_lock_and_no_other [ForceRelease]
                force_does_not_delete_a_value_that_is_not_a_lock [Obstruct ForceRelease]
            }
            errors {
                a_value_that_is_not_a_lock_is_a_conflict [Obstruct]
                calls_on_a_lock_report_a_conflict_at_once [Obstruct]
                a_store_that_is_down_is_a_failure_and_never_busy [Stop]
                no_owner_is_ever_printed
                no_guard_and_no_error_prints_an_owner
            }
            outages {
                a_held_lock_outlives_cut_connections [CutConnections]
                a_subscription_outlives_cut_connections [Wakeups CutConnections]
                a_waiter_outlives_cut_connections [CutConnections]
                a_request_that_is_reported_as_not_applied_was_not_applied [CutConnections]
                a_request_is_not_repeated_after_its_connection_was_cut [SendsOnce CutConnections]
                calls_to_a_stalled_store_fail_after_their_timeout [Stall]
                a_holder_keeps_its_lock_or_reports_the_loss_after_a_restart [Restart]
                a_lock_outlives_a_restart [SurvivesRestart Restart]
                tokens_rise_across_a_restart [Fencing Restart]
            }
            lifecycle {
                a_repeated_attempt_answers_the_same_grant_and_touches_nothing [Clock]
                a_busy_answer_names_the_holder [Clock]
                an_inspection_returns_the_holder_and_changes_nothing
                capabilities_never_change_and_match_the_behaviour
                declared_gaps_match_what_the_store_lacks
                first_calls_of_many_clients_are_answered
                a_dropped_call_leaves_the_store_usable
                a_status_tells_who_holds_the_lock
                a_shutdown_releases_held_locks_and_refuses_later_calls
                two_hundred_holds_leave_no_task_behind
                losses_leave_no_task_behind [Evict]
                a_runtime_that_is_shut_down_leaves_no_lock_behind
                locks_work_on_a_runtime_with_one_thread
            }
        }
    };
}

/// Creates a `#[test]` for each case, in one module per promise, for a [`Fixture`]. Also creates a
/// test named `report`, which prints the fixture's [`Report`](crate::Report).
///
/// Use it once per module. The [crate documentation](crate) has an example, and the commands that
/// run the cases.
#[macro_export]
macro_rules! conformance {
    ($fixture:ty) => {
        $crate::for_each_case! { [$crate::__tests] $fixture }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __tests {
    ([$fixture:ty] $($promise:ident { $($case:ident $([$($need:ident)+])?)* })*) => {
        // The fixture's name is resolved here, not in the modules.
        type FixtureUnderTest = $fixture;

        // There are thousands of tests. So each is only a call, which is compiled quickly.
        fn run_named(test: &'static str) {
            $crate::__run_test::<FixtureUnderTest>(test);
        }

        $(
            mod $promise {
                $(
                    #[test]
                    fn $case() {
                        super::run_named(concat!(module_path!(), "::", stringify!($case)));
                    }
                )*
            }
        )*

        #[test]
        fn report() {
            let report = $crate::Report::of::<FixtureUnderTest>();
            println!("{report}");
            let is_here = <FixtureUnderTest as $crate::Fixture>::is_here();
            assert_eq!(report.tested().count() > 0, is_here, "cases run exactly if the store is available");
        }
    };
}

/// One element of [`for_each_case!`] as a [`Case`](crate::Case).
#[doc(hidden)]
#[macro_export]
macro_rules! case {
    ($promise:ident $case:ident $([$($need:ident)+])?) => {
        $crate::Case::new(
            stringify!($promise),
            stringify!($case),
            &[$($($crate::Gap::$need),+)?],
        )
    };
}

macro_rules! list {
    ([] $($promise:ident { $($case:ident $([$($need:ident)+])?)* })*) => {
        /// All cases, with their needs.
        pub const CASES: &[$crate::Case] =
            &[$($($crate::case!($promise $case $([$($need)+])?)),*),*];
    };
}
for_each_case! { [list] }

/// The function of a case, compiled for fixtures of any type.
pub(crate) type Function = fn(Erased) -> Pin<Box<dyn Future<Output = ()>>>;

#[cfg(not(test))]
macro_rules! functions {
    ([] $($promise:ident { $($case:ident $([$($need:ident)+])?)* })*) => {
        /// The functions of [`CASES`], in the same order.
        static FUNCTIONS: &[Function] =
            &[$($(|fixture| Box::pin($promise::$case(fixture))),*),*];
    };
}
#[cfg(not(test))]
for_each_case! { [functions] }

/// The unit tests run no case, and are compiled faster without them.
#[cfg(test)]
static FUNCTIONS: &[Function] = &[];

/// The function of `case`.
pub(crate) fn function_of(case: Case) -> Function {
    let mut all = CASES.iter().zip(FUNCTIONS);
    let found = all.find(|(listed, _)| (listed.promise, listed.name) == (case.promise, case.name));
    *found.unwrap_or_else(|| panic!("there is no case {case}")).1
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::CASES;

    #[test]
    fn no_case_is_forgotten() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/cases");
        let mut written = Vec::new();
        for file in std::fs::read_dir(folder).unwrap() {
            let path = file.unwrap().path();
            let promise = path.file_stem().unwrap().to_str().unwrap().to_owned();
            for line in std::fs::read_to_string(&path).unwrap().lines() {
                let name = line
                    .strip_prefix("pub async fn ")
                    .and_then(|rest| rest.split('<').next());
                written.extend(name.map(|name| (promise.clone(), name.to_owned())));
            }
        }
        let mut listed: Vec<_> = CASES
            .iter()
            .map(|case| (case.promise.to_owned(), case.test.to_owned()))
            .collect();
        written.sort();
        listed.sort();
        assert_eq!(listed, written);
    }

    /// A test finds its case by one name, and a program by the other.
    #[test]
    fn no_name_is_used_twice() {
        let names: HashSet<_> = CASES.iter().map(|case| case.name).collect();
        let tests: HashSet<_> = CASES.iter().map(|case| case.test).collect();
        assert_eq!((names.len(), tests.len()), (CASES.len(), CASES.len()));
    }
}
