//! Cases that had another name in a release. Programs still find them by that name.

/// Passes the pairs `former => current` of one promise to a macro.
macro_rules! former_names {
    ([$($callback:tt)+] cancellation) => {
        $($callback)+! {
            a_cancelled_body_lets_go => cancelling_with_releases_the_lock
        }
    };
    ([$($callback:tt)+] errors) => {
        $($callback)+! {
            what_is_no_lock_is_a_conflict => a_value_that_is_not_a_lock_is_a_conflict
            what_is_no_lock_is_told_as_a_conflict => calls_on_a_lock_report_a_conflict_at_once
        }
    };
    ([$($callback:tt)+] expiry) => {
        $($callback)+! {
            what_is_left_to_expire_ends_with_its_ttl
                => a_guard_that_is_left_to_expire_ends_with_its_ttl
            the_longest_ttl_is_kept_and_no_other_ttl_is_sent
                => the_longest_ttl_works_and_a_ttl_out_of_bounds_is_refused
            a_dropped_attempt_leaves_nothing_without_an_end
                => a_dropped_attempt_leaves_no_entry_without_a_ttl
        }
    };
    ([$($callback:tt)+] faults) => {
        $($callback)+! {
            a_grant_that_nobody_heard_of_is_given_back => a_grant_whose_answer_is_lost_is_released
            a_wait_ends_in_time_at_a_store_that_stands_still
                => a_wait_ends_in_time_while_the_store_is_stalled
            an_attempt_that_arrives_after_it_was_given_up_does_not_stay
                => an_attempt_that_arrives_after_its_release_is_released_again
            a_prolongation_that_arrives_twice_is_done_once
                => an_extension_that_arrives_twice_is_applied_once
            a_hand_over_is_done_once_and_given_back_if_nobody_heard_of_it
                => a_hand_over_is_applied_once_and_released_if_its_answer_is_lost
            a_renewal_that_fails_once_is_made_up_for
                => a_failed_renewal_is_repeated_before_the_entry_ends
        }
    };
    ([$($callback:tt)+] fencing) => {
        $($callback)+! {
            blocks_have_the_size_asked_for_and_are_given_once
                => a_grant_has_at_least_one_token_and_no_more_than_requested
        }
    };
    ([$($callback:tt)+] force) => {
        $($callback)+! {
            a_lock_that_was_taken_by_force_is_free_and_whose_it_was_is_told
                => force_frees_the_lock_and_names_its_holder
            a_free_lock_is_nobodys_to_be_taken_from => force_on_a_free_lock_reports_no_holder
            a_holder_hears_that_its_lock_was_taken_by_force
                => a_holder_loses_its_lock_at_the_next_renewal_after_force
            force_wakes_all_who_wait => force_wakes_all_waiters
            what_is_no_lock_is_not_taken_by_force
                => force_does_not_delete_a_value_that_is_not_a_lock
        }
    };
    ([$($callback:tt)+] guards) => {
        $($callback)+! {
            a_forgotten_guard_ends_with_the_longest_hold => a_leaked_guard_ends_at_its_hold_limit
            what_is_left_of_a_guard_is_known_without_the_store
                => a_guard_knows_its_remaining_time_without_the_store
            with_lets_go_however_its_body_ends => with_releases_the_lock_however_its_body_ends
        }
    };
    ([$($callback:tt)+] lifecycle) => {
        $($callback)+! {
            an_inspection_tells_and_changes_nothing
                => an_inspection_returns_the_holder_and_changes_nothing
            what_is_declared_stays_and_is_there => capabilities_never_change_and_match_the_behaviour
            a_declared_gap_is_one => declared_gaps_match_what_the_store_lacks
            a_shutdown_releases_what_is_held_and_refuses_what_is_new
                => a_shutdown_releases_held_locks_and_refuses_later_calls
            one_thread_is_enough => locks_work_on_a_runtime_with_one_thread
        }
    };
    ([$($callback:tt)+] loss) => {
        $($callback)+! {
            a_guard_is_lost_when_the_same_client_took_the_lock_anew
                => a_lost_guard_stays_lost_when_its_client_takes_the_lock_again
        }
    };
    ([$($callback:tt)+] names) => {
        $($callback)+! {
            odd_names_are_names_like_any_other => keys_with_unusual_characters_work
            odd_names_can_be_waited_for => keys_with_unusual_characters_get_wakeups
            a_name_is_refused_unasked_or_taken_whole
                => an_empty_or_too_long_name_is_refused_before_it_is_sent
            guards_of_odd_names_are_guards_like_any_other
                => guards_work_for_names_with_unusual_characters
        }
    };
    ([$($callback:tt)+] outages) => {
        $($callback)+! {
            what_is_said_not_to_be_done_is_not_done
                => a_request_that_is_reported_as_not_applied_was_not_applied
            what_was_cut_off_is_not_sent_again
                => a_request_is_not_repeated_after_its_connection_was_cut
            a_stalled_store_is_waited_for_no_longer_than_said
                => calls_to_a_stalled_store_fail_after_their_timeout
            a_holder_keeps_its_lock_through_a_restart_or_hears_of_it
                => a_holder_keeps_its_lock_or_reports_the_loss_after_a_restart
        }
    };
    ([$($callback:tt)+] release) => {
        $($callback)+! {
            a_guard_that_lost_its_entry_says_so => a_release_reports_that_the_entry_was_lost
            a_grant_that_comes_too_late_is_given_back
                => a_grant_with_too_little_validity_is_released
        }
    };
    ([$($callback:tt)+] renewal) => {
        $($callback)+! {
            exactly_shortens => a_renewal_with_exactly_can_shorten_an_entry
            at_least_never_shortens => a_renewal_with_at_least_never_shortens_an_entry
            extending_what_was_lost_says_so => extending_a_lost_lock_reports_the_loss
        }
    };
    ([$($callback:tt)+] scale) => {
        $($callback)+! {
            after_a_long_time_nothing_is_left
                => random_faults_give_no_overlap_and_leave_nothing_behind
            after_a_long_time_of_cut_connections_nothing_is_left
                => cut_connections_give_no_overlap_and_leave_nothing_behind
        }
    };
    ([$($callback:tt)+] waiting) => {
        $($callback)+! {
            a_release_wakes_all_who_subscribe => a_release_wakes_all_subscribers
            a_release_before_the_wait_counts
                => a_release_between_subscribing_and_waiting_is_not_missed
            waiters_that_go_do_not_keep_the_others_waiting
                => waiters_that_give_up_do_not_delay_the_others
            a_wait_that_is_over_says_who_holds_the_lock => a_wait_that_times_out_names_the_holder
            retries_are_made_as_often_as_was_asked => attempts_follow_the_retry_policy
            a_waiter_that_nobody_wakes_is_served => a_waiter_is_served_although_wakeups_are_lost
            those_who_died_in_line_keep_nobody_waiting
                => dead_waiters_delay_the_queue_by_at_most_a_minute
        }
    };
}
pub(crate) use former_names;

/// Exports the functions of a module under their former names too.
macro_rules! aliases {
    ($($former:ident => $current:ident)+) => {
        $(
            #[doc(hidden)]
            pub use $current as $former;
        )+
    };
}
pub(crate) use aliases;

macro_rules! pairs {
    ($($former:ident => $current:ident)+) => {
        &[$((stringify!($former), stringify!($current))),+]
    };
}

const PAIRS: &[&[(&str, &str)]] = &[
    former_names!([pairs] cancellation),
    former_names!([pairs] errors),
    former_names!([pairs] expiry),
    former_names!([pairs] faults),
    former_names!([pairs] fencing),
    former_names!([pairs] force),
    former_names!([pairs] guards),
    former_names!([pairs] lifecycle),
    former_names!([pairs] loss),
    former_names!([pairs] names),
    former_names!([pairs] outages),
    former_names!([pairs] release),
    former_names!([pairs] renewal),
    former_names!([pairs] scale),
    former_names!([pairs] waiting),
];

/// The first and the current name of the case that has or had `name`.
pub(crate) const fn both_names(name: &'static str) -> (&'static str, &'static str) {
    let mut promises = PAIRS;
    while let [promise, later @ ..] = promises {
        let mut pairs = *promise;
        while let [pair, later @ ..] = pairs {
            if is_same(pair.0, name) || is_same(pair.1, name) {
                return *pair;
            }
            pairs = later;
        }
        promises = later;
    }
    (name, name)
}

/// `==` is not `const`. All names are in lower case.
pub(crate) const fn is_same(a: &str, b: &str) -> bool {
    a.as_bytes().eq_ignore_ascii_case(b.as_bytes())
}
