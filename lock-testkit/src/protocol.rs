//! The cases that test how a backend talks to its store. The other cases test lock-core on top of
//! it, which does not depend on the version or the deployment of the server.

/// All cases of these promises and deployment topics.
const MODULES: &[&str] = &[
    "cancellation",
    "extended",
    "interruptions",
    "late_copies",
    "outages",
];

/// The other cases that call the backend directly, without `Locks`.
const DIRECT: &[&str] = &[
    "a_busy_answer_names_the_holder",
    "a_busy_answer_touches_nothing",
    "a_dropped_attempt_leaves_no_entry_without_a_ttl",
    "a_dropped_call_leaves_the_store_usable",
    "a_grant_has_at_least_one_token_and_no_more_than_requested",
    "a_hand_over_from_a_stranger_is_refused",
    "a_hand_over_is_applied_once_and_released_if_its_answer_is_lost",
    "a_hand_over_of_a_free_key_is_refused",
    "a_hand_over_replaces_the_owner_once",
    "a_held_key_is_busy_for_everybody_else",
    "a_held_lock_is_renewed_for_as_long_as_it_is_held",
    "a_late_copy_leaves_the_next_holder_alone",
    "a_late_copy_shortens_nothing",
    "a_late_copy_that_takes_the_lock_ends_with_its_ttl",
    "a_late_release_leaves_the_next_holder_alone",
    "a_lock_stays_held_while_its_holder_computes",
    "a_release_between_subscribing_and_waiting_is_not_missed",
    "a_release_ends_one_reader",
    "a_release_frees_the_key",
    "a_release_wakes_all_subscribers",
    "a_renewal_may_be_for_longer_than_the_grant",
    "a_renewal_prolongs",
    "a_renewal_with_at_least_never_shortens_an_entry",
    "a_renewal_with_exactly_can_shorten_an_entry",
    "a_repeated_attempt_adds_no_reader",
    "a_repeated_attempt_answers_the_same_grant_and_touches_nothing",
    "a_repeated_hand_over_answers_the_same_grant",
    "a_stranger_cannot_release",
    "a_stranger_cannot_renew",
    "a_thousand_renewals_are_answered_in_order",
    "a_value_that_is_not_a_lock_is_a_conflict",
    "an_entry_ends_by_itself",
    "an_entry_lasts_at_least_its_ttl",
    "an_entry_outlives_the_client_that_took_it",
    "an_extension_that_arrives_twice_is_applied_once",
    "an_inspection_counts_the_other_readers",
    "an_inspection_returns_the_holder_and_changes_nothing",
    "an_unfinished_wait_can_be_dropped",
    "capabilities_never_change_and_match_the_behaviour",
    "concurrent_readers_and_writers_do_not_meet",
    "dead_waiters_delay_the_queue_by_at_most_a_minute",
    "declared_gaps_match_what_the_store_lacks",
    "details_list_each_holder",
    "details_list_the_waiters",
    "dropping_one_subscription_leaves_the_others",
    "each_reader_has_its_own_ttl",
    "every_entry_has_an_end",
    "first_calls_of_many_clients_are_answered",
    "force_does_not_delete_a_value_that_is_not_a_lock",
    "force_ends_all_readers",
    "force_frees_the_lock_and_names_its_holder",
    "force_on_a_free_lock_reports_no_holder",
    "force_takes_one_lock_and_no_other",
    "force_with_a_condition_wakes_the_waiters",
    "force_with_a_label_compares_the_whole_label",
    "force_with_a_label_leaves_the_other_holders",
    "force_with_a_token_spares_the_next_holder",
    "keys_with_unusual_characters_get_wakeups",
    "keys_with_unusual_characters_work",
    "no_owner_is_ever_printed",
    "of_many_concurrent_attempts_one_is_granted",
    "one_key_that_fails_does_not_keep_the_others_from_being_renewed",
    "prefix_and_name_together_are_the_key",
    "readers_hold_it_together_and_never_with_a_writer",
    "readers_share_a_token_and_the_next_writer_gets_a_greater_one",
    "releasing_twice_is_harmless",
    "renewing_after_a_release_does_not_resurrect",
    "renewing_after_a_takeover_leaves_the_new_holder_alone",
    "renewing_after_an_eviction_does_not_resurrect",
    "renewing_after_the_end_does_not_resurrect",
    "requests_that_arrive_twice_are_done_once",
    "small_histories_are_linearizable",
    "the_age_of_a_holder_counts_from_its_grant",
    "the_longest_key_works",
    "the_smallest_limit_counts",
    "the_whole_owner_is_compared",
    "there_are_exactly_as_many_holders_as_allowed",
    "tokens_fit_into_53_bits",
    "tokens_rise_across_eviction",
    "tokens_rise_across_expiry",
    "tokens_rise_across_force",
    "tokens_rise_across_force_with_a_condition",
    "tokens_rise_over_a_thousand_grants",
    "two_holds_never_overlap",
];

/// The reason for a case that [`is_left_out`].
pub(crate) const LEFT_OUT: &str = "this run has only the cases of the protocol";

/// Whether `FENCELOCK_CASES` excludes the case `module::name` from this run.
///
/// # Panics
///
/// If the variable has an unknown value.
pub(crate) fn is_left_out(path: &str) -> bool {
    match std::env::var("FENCELOCK_CASES").as_deref() {
        Err(_) | Ok("") => false,
        Ok("protocol") => !tests_protocol(path),
        Ok(other) => panic!("invalid FENCELOCK_CASES: must be `protocol` or unset, got {other:?}"),
    }
}

fn tests_protocol(path: &str) -> bool {
    let is_listed = |(module, name)| MODULES.contains(&module) || DIRECT.contains(&name);
    path.split_once("::").is_some_and(is_listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_that_of_a_case() {
        for name in DIRECT {
            assert!(crate::CASES.iter().any(|case| case.test == *name), "{name}");
        }
    }

    #[test]
    fn the_cases_of_the_engine_are_not_those_of_the_protocol() {
        assert!(tests_protocol("ownership::a_stranger_cannot_release"));
        assert!(tests_protocol(
            "late_copies::a_late_release_leaves_the_next_holder_alone"
        ));
        assert!(!tests_protocol(
            "guards::a_leaked_guard_ends_at_its_hold_limit"
        ));
        assert!(!tests_protocol(
            "distance::a_distant_waiter_is_served_in_its_turn"
        ));
    }
}
