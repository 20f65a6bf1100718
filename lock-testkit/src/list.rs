//! The list of all cases.

/// Passes all cases to a macro, as `[arguments] section { group { case [Need] (Tag) .. } .. } ..`.
///
/// A need is a [`Gap`](crate::Gap) that the store must not have. `runner/table.rs` describes the
/// sections, and `runner/tag.rs` the tags. A new case belongs in the group of its promise, and then
/// runs on every store.
#[doc(hidden)]
#[macro_export]
macro_rules! __cases {
    ([$($callback:tt)+] $($arguments:tt)*) => {
        $($callback)+! {
            [$($arguments)*]
            conformance {
                exclusion {
                    a_held_key_is_busy_for_everybody_else (Protocol)
                    a_busy_answer_touches_nothing (Protocol)
                    of_many_concurrent_attempts_one_is_granted (Protocol)
                    two_holds_never_overlap (Protocol Heavy)
                    a_held_lock_is_busy_and_says_who_holds_it
                    a_lock_is_not_reentrant
                    holds_of_many_tasks_do_not_overlap (Heavy)
                    small_histories_are_linearizable (Protocol Heavy)
                }
                processes {
                    holds_of_several_processes_do_not_overlap [Processes] (Heavy)
                    the_lock_of_a_process_that_was_killed_comes_free_after_its_ttl [Processes]
                    a_process_that_was_stopped_leaves_the_next_holder_alone [Processes Signals]
                }
                expiry {
                    an_entry_ends_by_itself (Protocol)
                    an_entry_lasts_at_least_its_ttl (Protocol)
                    every_entry_has_an_end (Protocol)
                    a_dropped_attempt_leaves_no_entry_without_a_ttl (Protocol)
                    an_entry_outlives_its_guard
                    an_entry_outlives_the_client_that_took_it (Protocol)
                    a_ttl_counts_from_the_attempt_that_was_granted
                    a_lock_whose_holder_is_gone_comes_free_after_its_ttl
                    a_guard_that_is_left_to_expire_ends_with_its_ttl
                    the_longest_ttl_works_and_a_ttl_out_of_bounds_is_refused
                    the_shortest_ttls_end_and_leave_nothing
                    a_holder_that_was_frozen_leaves_the_next_one_alone
                }
                ownership {
                    a_release_frees_the_key (Protocol)
                    releasing_twice_is_harmless (Protocol)
                    a_stranger_cannot_release (Protocol)
                    the_whole_owner_is_compared (Protocol)
                    a_late_release_leaves_the_next_holder_alone (Protocol)
                    a_guard_may_go_to_other_tasks_and_threads
                }
                renewal {
                    a_renewal_prolongs (Protocol)
                    a_stranger_cannot_renew (Protocol)
                    renewing_after_the_end_does_not_resurrect (Protocol)
                    renewing_after_a_release_does_not_resurrect (Protocol)
                    reclaiming_without_a_recovery_does_not_resurrect (Protocol)
                    renewing_after_an_eviction_does_not_resurrect [Evict] (Protocol)
                    renewing_after_a_takeover_leaves_the_new_holder_alone [Clock] (Protocol)
                    a_renewal_may_be_for_longer_than_the_grant [AnyTtl] (Protocol)
                    a_renewal_with_at_least_never_shortens_an_entry [AnyTtl] (Protocol)
                    a_renewal_with_exactly_can_shorten_an_entry [AnyTtl] (Protocol)
                    a_thousand_renewals_are_answered_in_order (Protocol Heavy)
                    one_key_that_fails_does_not_keep_the_others_from_being_renewed
                        [Obstruct] (Protocol)
                    a_held_lock_is_renewed_for_as_long_as_it_is_held (Protocol)
                    a_renewal_whose_answer_is_lost_is_repeated
                    a_guard_is_prolonged_and_shortened_and_never_free [AnyTtl]
                    extending_beside_renewals_keeps_the_longer_time [AnyTtl]
                    extending_a_lost_lock_reports_the_loss [AnyTtl Evict]
                    a_lock_stays_held_while_its_holder_computes (Protocol Paced)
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
                    tokens_rise_over_a_thousand_grants [Fencing] (Protocol Heavy)
                    a_grant_has_at_least_one_token_and_no_more_than_requested [Fencing] (Protocol)
                    tokens_rise_across_expiry [Fencing Clock] (Protocol)
                    tokens_rise_across_eviction [Fencing Evict] (Protocol)
                    tokens_fit_into_53_bits [Fencing] (Protocol)
                    each_guard_carries_a_greater_token [Fencing] (Heavy)
                    a_guard_that_is_extended_keeps_its_token [Fencing AnyTtl]
                }
                waiting {
                    a_release_wakes_all_subscribers [Wakeups] (Protocol)
                    a_release_between_subscribing_and_waiting_is_not_missed [Wakeups] (Protocol)
                    an_unfinished_wait_can_be_dropped [Wakeups] (Protocol)
                    dropping_one_subscription_leaves_the_others [Wakeups] (Protocol)
                    a_waiter_is_served_after_a_release
                    a_hundred_waiters_are_all_served (Heavy)
                    waiters_that_give_up_do_not_delay_the_others
                    a_wait_that_times_out_names_the_holder
                    a_wait_of_zero_is_one_attempt
                    attempts_follow_the_retry_policy
                    a_waiter_is_served_when_the_holder_has_died
                    a_waiter_is_served_although_wakeups_are_lost
                    a_waiter_is_served_beside_a_greedy_one
                    waiters_are_served_in_the_order_they_came [Order]
                    dead_waiters_delay_the_queue_by_at_most_a_minute [Order] (Protocol)
                }
                shared {
                    readers_hold_it_together_and_never_with_a_writer (Protocol)
                    concurrent_readers_and_writers_do_not_meet (Protocol Heavy)
                    each_reader_has_its_own_ttl (Protocol)
                    a_release_ends_one_reader (Protocol)
                    a_repeated_attempt_adds_no_reader (Protocol)
                    readers_share_a_token_and_the_next_writer_gets_a_greater_one
                        [Fencing] (Protocol)
                    a_waiting_writer_is_served_before_later_readers [Order]
                    readers_that_wait_get_the_lock_together (Heavy)
                    a_ticket_moves_one_reader [HandOver]
                    an_inspection_counts_the_other_readers (Protocol)
                    force_ends_all_readers [ForceRelease] (Protocol)
                }
                counted {
                    there_are_exactly_as_many_holders_as_allowed (Protocol Heavy)
                    the_smallest_limit_counts (Protocol)
                    a_waiter_takes_the_place_of_a_holder_that_died
                }
                mending {
                    the_age_of_a_holder_counts_from_its_grant [ForceRelease HolderAge] (Protocol)
                    details_list_the_waiters [ForceRelease Order] (Protocol)
                    force_with_a_token_spares_the_next_holder [ForceRelease Fencing] (Protocol)
                    force_with_a_label_compares_the_whole_label [ForceRelease] (Protocol)
                    tokens_rise_across_force_with_a_condition [ForceRelease Fencing] (Protocol)
                    force_with_a_condition_wakes_the_waiters [ForceRelease Wakeups] (Protocol)
                }
                each_holder {
                    details_list_each_holder [ForceRelease] (Protocol)
                    force_with_a_label_leaves_the_other_holders [ForceRelease] (Protocol)
                }
                revoking {
                    the_next_holder_starts_after_the_deadline_of_a_revoked_one [ForceRelease]
                    a_revocation_keeps_the_last_renewal [ForceRelease AnyTtl] (Protocol)
                    a_revocation_marks_the_label [ForceRelease] (Protocol)
                    a_revocation_leaves_the_other_readers [ForceRelease] (Protocol)
                }
                past_loss {
                    run_reports_a_loss_after_other_holders_came_and_went [ForceRelease]
                }
                cancellation {
                    a_cancelled_acquire_of_a_free_lock_leaves_nothing_behind (Protocol)
                    a_cancelled_wait_leaves_the_holder_alone (Protocol)
                    a_cancelled_wait_for_a_lock_that_comes_free_leaves_nothing_behind (Protocol)
                    a_cancelled_extension_leaves_a_deadline_that_is_safe [AnyTtl] (Protocol)
                    a_cancelled_release_is_finished (Protocol)
                    cancelling_with_releases_the_lock (Protocol)
                    a_cancelled_hand_over_loses_nothing [HandOver] (Protocol)
                    a_storm_of_timeouts_leaves_nothing_behind (Protocol)
                }
                faults {
                    a_grant_whose_answer_is_lost_is_released
                    a_wait_ends_in_time_while_the_store_is_stalled [Stall]
                    an_attempt_that_arrives_after_its_release_is_released_again
                    an_attempt_that_was_cut_off_is_never_busy [CutConnections] (Heavy)
                    requests_that_arrive_twice_are_done_once (Protocol)
                    an_extension_that_arrives_twice_is_applied_once [AnyTtl] (Protocol)
                    a_late_copy_shortens_nothing [AnyTtl] (Protocol)
                    a_late_copy_leaves_the_next_holder_alone (Protocol)
                    a_late_copy_that_takes_the_lock_ends_with_its_ttl (Protocol)
                    a_hand_over_is_applied_once_and_released_if_its_answer_is_lost
                        [HandOver] (Protocol)
                    a_failed_renewal_is_repeated_before_the_entry_ends
                    a_lock_that_cannot_be_renewed_is_lost_before_its_entry_ends
                    a_release_that_failed_is_done_later
                }
                guards {
                    a_guard_is_released_wherever_it_is_dropped
                    a_leaked_guard_ends_at_its_hold_limit
                    a_guard_outlives_the_locks_it_came_from
                    a_guard_knows_its_remaining_time_without_the_store
                    two_hundred_locks_of_one_client_are_all_kept (Heavy)
                    with_releases_the_lock_however_its_body_ends
                    with_says_that_the_lock_was_lost [Evict]
                }
                scale {
                    many_locks_are_held_at_once (Heavy)
                    random_faults_give_no_overlap_and_leave_nothing_behind (Paced)
                    cut_connections_give_no_overlap_and_leave_nothing_behind
                        [CutConnections] (Paced)
                }
                names {
                    keys_with_unusual_characters_work (Protocol)
                    keys_with_unusual_characters_get_wakeups [Wakeups] (Protocol)
                    nearly_equal_names_are_different_locks
                    prefix_and_name_together_are_the_key (Protocol)
                    the_longest_key_works (Protocol)
                    the_same_name_under_two_prefixes_is_two_locks
                    an_empty_or_too_long_name_is_refused_before_it_is_sent
                    guards_work_for_names_with_unusual_characters
                    guards_of_nearly_equal_names_are_held_side_by_side
                }
                hand_over {
                    a_hand_over_replaces_the_owner_once [HandOver] (Protocol)
                    a_hand_over_from_a_stranger_is_refused [HandOver] (Protocol)
                    a_hand_over_of_a_free_key_is_refused [HandOver] (Protocol)
                    a_repeated_hand_over_answers_the_same_grant [HandOver] (Protocol)
                    a_ticket_works_once [HandOver]
                }
                force {
                    force_frees_the_lock_and_names_its_holder [ForceRelease] (Protocol)
                    force_on_a_free_lock_reports_no_holder [ForceRelease Clock] (Protocol)
                    tokens_rise_across_force [Fencing ForceRelease] (Protocol)
                    a_holder_loses_its_lock_at_the_next_renewal_after_force [ForceRelease]
                    force_wakes_all_waiters [Wakeups ForceRelease]
                    force_takes_one_lock_and_no_other [ForceRelease] (Protocol)
                    force_does_not_delete_a_value_that_is_not_a_lock
                        [Obstruct ForceRelease] (Protocol)
                }
                errors {
                    a_value_that_is_not_a_lock_is_a_conflict [Obstruct] (Protocol)
                    calls_on_a_lock_report_a_conflict_at_once [Obstruct]
                    a_store_that_is_down_is_a_failure_and_never_busy [Stop]
                    no_owner_is_ever_printed (Protocol)
                    no_guard_and_no_error_prints_an_owner
                }
                outages {
                    a_held_lock_outlives_cut_connections [CutConnections] (Protocol)
                    a_subscription_outlives_cut_connections [Wakeups CutConnections] (Protocol)
                    a_waiter_outlives_cut_connections [CutConnections] (Protocol)
                    a_request_that_is_reported_as_not_applied_was_not_applied
                        [CutConnections] (Protocol Heavy)
                    a_request_is_not_repeated_after_its_connection_was_cut
                        [SendsOnce CutConnections] (Protocol Heavy)
                    calls_to_a_stalled_store_fail_after_their_timeout [Stall] (Protocol)
                    a_holder_keeps_its_lock_or_reports_the_loss_after_a_restart [Restart] (Protocol)
                    a_lock_outlives_a_restart [SurvivesRestart Restart] (Protocol)
                    tokens_rise_across_a_restart [Fencing Restart] (Protocol)
                }
                lifecycle {
                    a_repeated_attempt_answers_the_same_grant_and_touches_nothing [Clock] (Protocol)
                    a_busy_answer_names_the_holder [Clock] (Protocol)
                    an_inspection_returns_the_holder_and_changes_nothing (Protocol)
                    capabilities_never_change_and_match_the_behaviour (Protocol)
                    declared_gaps_match_what_the_store_lacks (Protocol)
                    first_calls_of_many_clients_are_answered (Protocol)
                    a_dropped_call_leaves_the_store_usable (Protocol)
                    a_status_tells_who_holds_the_lock
                    a_shutdown_releases_held_locks_and_refuses_later_calls
                    two_hundred_holds_leave_no_task_behind (Heavy)
                    losses_leave_no_task_behind [Evict] (Paced)
                    a_runtime_that_is_shut_down_leaves_no_lock_behind
                    locks_work_on_a_runtime_with_one_thread
                }
            }
            extended {
                extended {
                    random_requests_get_the_answers_of_the_model (Protocol)
                    a_read_sees_the_last_write_of_another_client (Protocol)
                    a_list_has_the_held_locks_of_its_prefix [ForceRelease] (Protocol)
                    a_list_of_jobs_has_each_job_of_its_prefix_once [ForceRelease] (Protocol)
                    a_deleted_entry_cannot_replace_the_next_one [Evict] (Protocol)
                    a_holder_from_before_a_restart_cannot_replace_the_next_one [Restart] (Protocol)
                    a_client_with_a_wrong_clock_gets_no_held_lock [Processes] (Protocol)
                }
            }
            opt_in {
                // `__group!` fills it with the groups about losses and releases.
                in_a_busy_client {}
            }
            contract {
                contract {
                    the_record_store_keeps_its_contract
                }
            }
            network {
                interruptions {
                    a_lost_reply_is_not_reported_as_not_applied (Protocol)
                    a_failed_attempt_is_not_sent_again [SendsOnce] (Protocol)
                    a_delayed_request_leaves_the_next_holder_alone (Protocol)
                }
                connections {
                    a_held_lock_outlives_a_silent_connection
                    wakeups_arrive_again_after_a_silent_connection [Wakeups]
                    calls_work_after_an_idle_connection_was_closed
                    a_request_that_was_never_sent_is_not_unknown
                }
                late_copies {
                    a_late_attempt_does_not_shorten_an_extended_entry (Protocol)
                    a_late_attempt_leaves_the_next_holder_alone (Protocol)
                    a_late_attempt_for_a_free_lock_ends_with_its_ttl (Protocol)
                    a_late_hand_over_takes_the_lock_from_no_holder (Protocol)
                    a_late_request_to_leave_the_queue_changes_no_held_lock [Order] (Protocol)
                    a_late_release_leaves_the_next_holder_alone (Protocol)
                    a_late_renewal_neither_shortens_nor_creates_an_entry (Protocol)
                    a_late_renew_for_ends_no_entry_before_its_guard (Protocol)
                    a_late_extension_does_not_undo_a_later_one (Protocol)
                    a_late_keep_for_keeps_the_entry_for_its_period (Protocol)
                }
                distance {
                    near_and_distant_waiters_are_all_served
                    a_distant_waiter_is_served_in_its_turn [Order]
                }
                slowness {
                    locks_outlast_slow_answers
                    a_stalled_write_does_not_block_its_own_process
                    a_held_lock_outlasts_logins_that_hang
                }
                capacity {
                    many_locks_outlast_a_store_that_serves_one_write_at_a_time
                }
                silence {
                    locks_of_3_s_and_of_30_s_outlast_a_silent_connection
                }
            }
            operations {
                addresses {
                    a_first_address_that_refuses_is_skipped
                    a_first_address_that_stays_silent_is_skipped
                }
                failover {
                    all_connections_leave_a_demoted_server
                }
                passwords {
                    new_connections_use_the_rotated_password
                }
                refusals {
                    a_waiter_outlasts_refused_logins
                }
                latency {
                    locks_outlast_a_round_trip_of_more_than_a_fifth_of_their_ttl
                }
                demotion {
                    a_demoted_server_grants_no_lock
                }
                broken_node {
                    a_client_leaves_a_node_that_answers_with_unknown_errors
                }
                restore {
                    tokens_grow_after_a_restart_with_older_data
                }
                misconfiguration {
                    a_wrong_setting_fails_at_once_and_is_rarely_tried_again
                }
                users {
                    a_holder_and_a_candidate_outlast_three_dropped_users
                    a_missing_permission_causes_few_logins
                }
            }
        }
    };
}
