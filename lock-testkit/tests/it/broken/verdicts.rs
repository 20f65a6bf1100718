//! What a case must say about a flaw. This shows that it found the broken promise, and did not fail
//! for another reason.

use super::Flaw;

/// A part of the message with which a case must reject a flaw.
pub(crate) struct Verdict {
    pub(crate) case: &'static str,
    /// The name of the flaw.
    pub(crate) flaw: &'static str,
    message: &'static str,
}

impl Verdict {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        VERDICTS
            .lines()
            .filter(|line| !line.is_empty())
            .map(|line| {
                let mut parts = line.splitn(3, " | ");
                let mut part = || {
                    parts
                        .next()
                        .unwrap_or_else(|| panic!("not a verdict: {line}"))
                };
                Self {
                    case: part(),
                    flaw: part(),
                    message: part(),
                }
            })
    }

    pub(crate) fn applies_to(&self, case: &str, flaw: Flaw) -> bool {
        self.case == case && self.flaw == format!("{flaw:?}")
    }

    pub(crate) fn matches(&self, panic: &str) -> bool {
        self.message.split(" & ").all(|part| panic.contains(part))
    }
}

/// One verdict per line: the case, the flaw, and the parts of the message, which are separated by
/// `&`.
const VERDICTS: &str = r#"
cancellation::a_cancelled_acquire_of_a_free_lock_leaves_nothing_behind | OwnedByTheTask | is free again
cancellation::cancelling_with_releases_the_lock | OwnedByTheTask | is free again
cancellation::a_cancelled_extension_leaves_a_deadline_that_is_safe | RenewsInTwoSteps | but its guard lasts
cancellation::a_cancelled_hand_over_loses_nothing | OwnedByTheTask | is free again
cancellation::a_cancelled_release_is_finished | OwnedByTheTask | is free again
cancellation::a_cancelled_wait_for_a_lock_that_comes_free_leaves_nothing_behind | OwnedByTheTask | is free again
cancellation::a_cancelled_wait_leaves_the_holder_alone | UnsubscribingDeletesTheEntry | the lock is held: LockGuard
cancellation::a_storm_of_timeouts_leaves_nothing_behind | LeavesATask | tasks alive
counted::a_waiter_takes_the_place_of_a_holder_that_died | NeverEnds | the permit of a dead holder becomes free
counted::the_smallest_limit_counts | IgnoresTheLimitOfTheAttempt | the limit of the attempt was ignored
counted::the_smallest_limit_counts | IgnoresTheLimitOfTheHolder | the limit of a holder was ignored
counted::there_are_exactly_as_many_holders_as_allowed | ChecksThenSets | of 16 attempts for
each_holder::details_list_each_holder | ListsOneHolder | each holder is listed
each_holder::force_with_a_label_leaves_the_other_holders | ForceIgnoresTheLabel | another holder was ended too
errors::a_store_that_is_down_is_a_failure_and_never_busy | ReportsRefusalsAsBusy | is busy
errors::no_guard_and_no_error_prints_an_owner | PrintsOwners | an owner is printed
errors::no_owner_is_ever_printed | PrintsOwners | an owner is printed
errors::a_value_that_is_not_a_lock_is_a_conflict | ReportsConflictsAsBusy | a key that holds something else is a conflict: Busy(
errors::calls_on_a_lock_report_a_conflict_at_once | ReportsConflictsAsBusy | is busy
exclusion::a_busy_answer_touches_nothing | ProlongsWhenBusy | a rejected attempt extended the entry
exclusion::a_held_key_is_busy_for_everybody_else | GrantsWhatIsHeld | is held and was granted again
exclusion::a_held_lock_is_busy_and_says_who_holds_it | BusyIsAnError | expected a busy error, got
exclusion::a_lock_is_not_reentrant | OneOwnerPerClient | taken twice
exclusion::holds_of_many_tasks_do_not_overlap | ChecksThenSets | two holds overlap
exclusion::holds_of_many_tasks_do_not_overlap | GrantsWhatIsHeld | two holds overlap
exclusion::of_many_concurrent_attempts_one_is_granted | ReportsContentionAsBusy | of 16 concurrent attempts for 16 keys
exclusion::of_many_concurrent_attempts_one_is_granted | ChecksThenSets | of 16 concurrent attempts
exclusion::small_histories_are_linearizable | InspectsAReplica | the responses are not linearizable
exclusion::two_holds_never_overlap | ChecksThenSets | two holds at a time
expiry::a_dropped_attempt_leaves_no_entry_without_a_ttl | SetsThenExpires | did not happen within 10s: the entry of a dropped attempt expires
expiry::a_holder_that_was_frozen_leaves_the_next_one_alone | DeletesWithoutComparing | the release returned Ok(())
expiry::a_lock_whose_holder_is_gone_comes_free_after_its_ttl | EndsEarly | the lock became free before the ttl was over
expiry::a_ttl_counts_from_the_attempt_that_was_granted | TtlCountsFromTheFirstAttempt | but its guard lasts
expiry::an_entry_ends_by_itself | NeverEnds | did not happen within 10s: the entry expires
expiry::an_entry_lasts_at_least_its_ttl | RoundsRenewalsDown | an entry for 10.5ms expired after
expiry::an_entry_lasts_at_least_its_ttl | RoundsTheTtlDown | an entry for 10.5ms expired after
expiry::an_entry_outlives_its_guard | TtlCountsFromTheLastAnswer | but its guard lasts
expiry::an_entry_outlives_the_client_that_took_it | EndsWithItsClient | should be held and is free
expiry::every_entry_has_an_end | HasNoEnd | has no expiry
expiry::the_longest_ttl_works_and_a_ttl_out_of_bounds_is_refused | CapsTheTtlAtAnHour | and should last 86
expiry::the_shortest_ttls_end_and_leave_nothing | RoundsTtlsToWholeSeconds | an entry for 10ms lasts
expiry::a_guard_that_is_left_to_expire_ends_with_its_ttl | EndsEarly | the entry expired before its ttl had elapsed
faults::a_grant_whose_answer_is_lost_is_released | OwnedByTheTask | is free again
faults::a_hand_over_is_applied_once_and_released_if_its_answer_is_lost | RefusesARepeatedHandOver | Resend led to Err(Lost
faults::a_late_copy_leaves_the_next_holder_alone | DeletesWithoutComparing | should be held and is free
faults::a_late_copy_shortens_nothing | AtLeastShortens | and should last
faults::a_late_copy_that_takes_the_lock_ends_with_its_ttl | NeverEnds | is free again
faults::a_lock_that_cannot_be_renewed_is_lost_before_its_entry_ends | EndsEarly | but its guard lasts
faults::an_extension_that_arrives_twice_is_applied_once | RenewalsAddUp | but 60s was requested
faults::a_release_that_failed_is_done_later | OwnedByTheTask | is free again
faults::a_failed_renewal_is_repeated_before_the_entry_ends | RenewsOnce | but its guard lasts
faults::a_wait_ends_in_time_while_the_store_is_stalled | BlocksTheThread | a wait of 1s took
faults::an_attempt_that_arrives_after_its_release_is_released_again | ReleasesOnlyOnce | is free again
faults::an_attempt_that_was_cut_off_is_never_busy | ReportsCutsAsBusy | a free lock was reported as busy
faults::requests_that_arrive_twice_are_done_once | RepeatsAreBusy | the second copy belongs to the same owner
fencing::a_guard_that_is_extended_keeps_its_token | RenewsAwayTheToken | Some(FencingToken(1)), then Some(FencingToken(1))
fencing::a_grant_has_at_least_one_token_and_no_more_than_requested | ClaimsTooManyTokens | for 1 tokens
fencing::each_guard_carries_a_greater_token | GivesOneTokenForEver | Some(FencingToken(1)), then Some(FencingToken(1))
fencing::tokens_fit_into_53_bits | TokensAreNanoseconds | FencingRange { first: FencingToken(1152921504606846977)
fencing::tokens_rise_across_eviction | KeepsTokensInTheEntry | after FencingRange
fencing::tokens_rise_across_expiry | KeepsTokensInTheEntry | ) } after 3
fencing::tokens_rise_across_expiry | ForgetsTokensWhenAClientComes | after
fencing::tokens_rise_over_a_thousand_grants | TokensAreTimesOnly | came before FencingRange
fencing::tokens_rise_over_a_thousand_grants | GivesOneTokenForEver | came before FencingRange
force::force_on_a_free_lock_reports_no_holder | ForceInventsAHolder | a free lock has no holder
force::a_holder_loses_its_lock_at_the_next_renewal_after_force | ForceKeepsTheEntry | is not lost within
force::force_frees_the_lock_and_names_its_holder | ForceKeepsTheEntry | the lock is still held
force::force_takes_one_lock_and_no_other | ForceMatchesPrefixes | should be held and is free
force::force_wakes_all_waiters | ForceSendsNoWakeUps | not woken within
force::tokens_rise_across_force | ForceReservesNoToken | , then FencingRange
force::force_does_not_delete_a_value_that_is_not_a_lock | ForceTakesWhatIsNoLock | something that is not a lock was taken by force
guards::a_leaked_guard_ends_at_its_hold_limit | NeverEnds | is free again
guards::a_guard_is_released_wherever_it_is_dropped | OwnedByTheTask | is free again
guards::a_guard_outlives_the_locks_it_came_from | RenewsUntilAClientEnds | the guard should still be renewed
guards::two_hundred_locks_of_one_client_are_all_kept | RenewsTheFirstOfABatch | but its guard lasts
guards::a_guard_knows_its_remaining_time_without_the_store | EndsEarly | but its guard lasts
guards::with_releases_the_lock_however_its_body_ends | OwnedByTheTask | is free again
guards::with_says_that_the_lock_was_lost | DeletesWithoutComparing | the lock was lost, and `with` returned Ok(())
hand_over::a_hand_over_from_a_stranger_is_refused | HandsOverFromAnyOwner | another owner handed the lock over
hand_over::a_hand_over_of_a_free_key_is_refused | HandsOverWhatHasEnded | a lock that had expired was handed over
hand_over::a_hand_over_of_a_free_key_is_refused | HandsOverWhatIsFree | a free lock was handed over
hand_over::a_hand_over_replaces_the_owner_once | HandsOverFromAnyOwner | handed over twice
hand_over::a_repeated_hand_over_answers_the_same_grant | RefusesARepeatedHandOver | left: Busy(
hand_over::a_ticket_works_once | HandsOverFromAnyOwner | resumed twice
lifecycle::a_busy_answer_names_the_holder | CutsLongLabels | xxxx
lifecycle::a_busy_answer_names_the_holder | HidesTheLabel | left: None & right: Some("web-1")
lifecycle::a_busy_answer_names_the_holder | ReportsTheWholeTtl | busy reported 30s
lifecycle::declared_gaps_match_what_the_store_lacks | HidesFencing | missing fencing tokens
lifecycle::a_dropped_call_leaves_the_store_usable | StaysLockedWhenDropped | an attempt gets a response: the connection is in use
lifecycle::first_calls_of_many_clients_are_answered | FirstCallsCollide | an attempt gets a response
lifecycle::two_hundred_holds_leave_no_task_behind | LeavesATask | tasks alive
lifecycle::a_repeated_attempt_answers_the_same_grant_and_touches_nothing | RepeatsOutliveTheEntry | should be held and is free
lifecycle::a_repeated_attempt_answers_the_same_grant_and_touches_nothing | RepeatsShorten | and should last
lifecycle::a_runtime_that_is_shut_down_leaves_no_lock_behind | NeverEnds | is free again
lifecycle::a_shutdown_releases_held_locks_and_refuses_later_calls | KeepsTheEntryOnRelease | is still held
lifecycle::a_status_tells_who_holds_the_lock | InspectionDeletes | the lock is held
lifecycle::an_inspection_returns_the_holder_and_changes_nothing | InspectionDeletes | the lock is held
lifecycle::losses_leave_no_task_behind | LeavesATask | tasks alive
lifecycle::locks_work_on_a_runtime_with_one_thread | BlocksTheThread | the only thread was blocked for
lifecycle::capabilities_never_change_and_match_the_behaviour | DeclaresMissingWakeUps | left: false & right: true
loss::a_lost_guard_stays_lost_when_its_client_takes_the_lock_again | RenewsForStrangers | is not lost within
loss::a_lock_that_ended_early_is_lost | RecreatesOnRenewal | is not lost within
loss::a_lock_that_was_deleted_is_lost_and_not_brought_back | RecreatesOnRenewal | is not lost within
loss::a_lock_that_was_taken_over_is_lost_and_left_alone | RenewsForStrangers | is not lost within
loss::a_lost_lock_can_be_taken_again_beside_the_old_guard | DeletesWithoutComparing | should be held and is free
mending::details_list_the_waiters | HidesTheWaiters | both waiters are listed
mending::force_with_a_condition_wakes_the_waiters | ForceSendsNoWakeUpsWithACondition | not woken within
mending::force_with_a_label_compares_the_whole_label | ForceMatchesAPartOfTheLabel | matches another one
mending::force_with_a_token_spares_the_next_holder | ForceIgnoresTheToken | an old token matches the next holder
mending::the_age_of_a_holder_counts_from_its_grant | AgeCountsFromTheRenewal | does not count from the grant
mending::tokens_rise_across_force_with_a_condition | ForceGivesNoTokenWithACondition | does not fence
names::an_empty_or_too_long_name_is_refused_before_it_is_sent | CutsLongKeys | the lock is free: Busy
names::guards_of_nearly_equal_names_are_held_side_by_side | NormalizesNames | is busy
names::guards_work_for_names_with_unusual_characters | ListensForTrimmedNames | was not woken
names::nearly_equal_names_are_different_locks | IgnoresCase | should be free and is busy
names::keys_with_unusual_characters_work | RefusesControlCharacters | an attempt gets a response: control character
names::keys_with_unusual_characters_get_wakeups | ListensForTrimmedNames | not woken within
names::prefix_and_name_together_are_the_key | LocksNamesWithoutPrefix | is held and was granted again
names::the_longest_key_works | CutsLongKeys | should be free and is busy
names::the_same_name_under_two_prefixes_is_two_locks | LocksNamesWithoutPrefix | is busy
outages::a_held_lock_outlives_cut_connections | NeverReconnects | should be held and is free
outages::a_holder_keeps_its_lock_or_reports_the_loss_after_a_restart | ForgetsAndRenews | the lock is renewed or lost
outages::a_holder_keeps_its_lock_or_reports_the_loss_after_a_restart | NeverReconnects | should be granted
outages::a_lock_outlives_a_restart | ForgetsOnRestart | should be held and is free
outages::calls_to_a_stalled_store_fail_after_their_timeout | ReportsStallsAsBusy | is busy
outages::a_subscription_outlives_cut_connections | LosesSubscriptionsWhenCut | not woken within
outages::a_waiter_outlives_cut_connections | NeverReconnects | assertion failed: next.is_ok_and(|next| next.is_held())
outages::tokens_rise_across_a_restart | ForgetsTokensOnRestart | Some(FencingToken(1)), then Some(FencingToken(1))
outages::a_request_that_is_reported_as_not_applied_was_not_applied | ReportsLostGrantsAsNotApplied | a request was applied, and its error says that it was not: connection reset
outages::a_request_that_is_reported_as_not_applied_was_not_applied | ReportsLostReleasesAsNotApplied | is held and was granted again
outages::a_request_is_not_repeated_after_its_connection_was_cut | SendsAgainWhenCut | an attempt was retried without `Capabilities::resends`
outages::a_request_is_not_repeated_after_its_connection_was_cut | SendsWhatItReportedAsNotApplied | an attempt was applied, and its error says that it was not: not connected
ownership::a_guard_may_go_to_other_tasks_and_threads | OwnedByTheTask | the release succeeds: Lost
ownership::a_late_release_leaves_the_next_holder_alone | DeletesWithoutComparing | left: Held & right: Taken
ownership::a_late_release_leaves_the_next_holder_alone | RemembersEndedEntries | left: Taken & right: Absent
ownership::a_release_frees_the_key | KeepsTheEntryOnRelease | assertion failed: is_free(&a, &key).await
ownership::a_release_frees_the_key | ReleasesAllOfItsOwner | is held and was granted again
ownership::a_stranger_cannot_release | DeletesWithoutComparing | left: Held & right: Taken
ownership::releasing_twice_is_harmless | DeletesWithoutComparing | left: Held & right: Taken
ownership::the_whole_owner_is_compared | ComparesTheTokenOnly | left: Held & right: Taken
past_loss::run_reports_a_loss_after_other_holders_came_and_went | DoubtsLateReleases | the lock was lost, and `run` returned Ok(())
release::a_grant_with_too_little_validity_is_released | OwnedByTheTask | the late grant is released
release::a_release_reports_that_the_entry_was_lost | DeletesWithoutComparing | left: None & right: Some(Taken)
release::a_release_frees_the_lock_and_says_so | KeepsTheEntryOnRelease | a lock that was released is free: Busy
release::a_release_that_is_sent_again_leaves_the_next_holder_alone | DeletesWithoutComparing | should be held and is free
release::a_stale_guard_leaves_the_next_holder_alone | DeletesWithoutComparing | left: None & right: Some(Taken)
renewal::a_guard_is_prolonged_and_shortened_and_never_free | RenewsByReleasingAndTakingAgain | is held and was granted again
renewal::a_held_lock_is_renewed_for_as_long_as_it_is_held | RenewsNothing | but its guard lasts
renewal::a_lock_stays_held_while_its_holder_computes | NeedsItsRuntime | was lost while its holder computed
renewal::a_renewal_may_be_for_longer_than_the_grant | RenewsForNoMoreThanADay | and should last
renewal::a_renewal_prolongs | RenewsNothing | and should last
renewal::a_renewal_whose_answer_is_lost_is_repeated | RenewalsAddUp | the entry lasts 19
renewal::a_stranger_cannot_renew | RenewsForStrangers | left: Held & right: Taken
renewal::a_thousand_renewals_are_answered_in_order | AnswersByKey | left: Taken & right: Held
renewal::a_thousand_renewals_are_answered_in_order | AnswersInAnyOrder | left: Absent & right: Held
renewal::a_renewal_with_at_least_never_shortens_an_entry | AtLeastShortens | and should last
renewal::a_renewal_with_exactly_can_shorten_an_entry | ExactlyIsAtLeast | was requested
renewal::extending_beside_renewals_keeps_the_longer_time | ReadsThenRenews | but its guard lasts
renewal::extending_a_lost_lock_reports_the_loss | RenewsForStrangers | a lost lock was extended: ()
renewal::one_key_that_fails_does_not_keep_the_others_from_being_renewed | OneErrorFailsAll | [Err(a list (Conflict))
renewal::reclaiming_without_a_recovery_does_not_resurrect | ReclaimsEverything | without a recovery
renewal::renewing_after_a_release_does_not_resurrect | RecreatesOnRenewal | left: Held & right: Absent
renewal::renewing_after_a_takeover_leaves_the_new_holder_alone | RenewsForStrangers | left: Held & right: Taken
renewal::renewing_after_an_eviction_does_not_resurrect | RecreatesOnRenewal | left: Held & right: Absent
renewal::renewing_after_the_end_does_not_resurrect | RecreatesOnRenewal | left: Held & right: Absent
renewal::renewing_after_the_end_does_not_resurrect | RenewsWhatHasEnded | left: Held & right: Absent
revoking::a_revocation_keeps_the_last_renewal | RevokeReadsThenWrites | the entry lasts
revoking::a_revocation_leaves_the_other_readers | RevokeIgnoresTheLabel | another reader was revoked too
revoking::a_revocation_marks_the_label | RevokeIgnoresTheLabel | another label matches
revoking::the_next_holder_starts_after_the_deadline_of_a_revoked_one | RevokeDeletes | the lock was free after
scale::random_faults_give_no_overlap_and_leave_nothing_behind | LeaksMemory | memory keeps growing
scale::cut_connections_give_no_overlap_and_leave_nothing_behind | LeaksMemory | memory keeps growing
scale::many_locks_are_held_at_once | ForgetsOneOfMany | one of many is lost
shared::a_release_ends_one_reader | DeletesWithoutComparing | left: Held & right: Taken
shared::a_release_ends_one_reader | ReleasesAllHolders | one of two readers is left
shared::a_release_ends_one_reader | RenewsForStrangers | left: Held & right: Taken
shared::a_repeated_attempt_adds_no_reader | RepeatsAreBusy | should have room for a reader
shared::a_repeated_attempt_adds_no_reader | RepeatsShorten | and should last
shared::a_ticket_moves_one_reader | HandsOverFromAnyOwner | resumed twice
shared::a_ticket_moves_one_reader | HandsOverToAWriter | the ticket works
shared::a_waiting_writer_is_served_before_later_readers | IgnoresTheQueue | the waiters are not served in order: [2
shared::an_inspection_counts_the_other_readers | HidesTheOtherHolders | left: (Some("b"), 0) & right: (Some("b"), 1)
shared::concurrent_readers_and_writers_do_not_meet | ChecksThenSets | readers hold the lock together
shared::each_reader_has_its_own_ttl | OneTtlForAllHolders | did not happen within 10s: the reader with the short ttl expires
shared::force_ends_all_readers | ForceEndsOneHolder | a reader still has the lock
shared::readers_hold_it_together_and_never_with_a_writer | IgnoresTheLimitOfTheAttempt | is held and was granted again
shared::readers_hold_it_together_and_never_with_a_writer | IgnoresTheLimitOfTheHolder | a reader got the lock while a writer held it
shared::readers_share_a_token_and_the_next_writer_gets_a_greater_one | GivesEachReaderAToken | readers share a token
shared::readers_share_a_token_and_the_next_writer_gets_a_greater_one | GivesOneTokenForEver | after FencingRange
shared::readers_that_wait_get_the_lock_together | SendsNoWakeUps | the readers do not hold the lock together
waiting::a_hundred_waiters_are_all_served | UnsubscribesAll | all waiters are served
waiting::a_release_between_subscribing_and_waiting_is_not_missed | MissesWakeUpsBeforeTheWait | not woken within
waiting::a_release_wakes_all_subscribers | NeverConfirmsASubscription | not subscribed within
waiting::a_wait_of_zero_is_one_attempt | TriesForAWhile | a wait of zero took 100ms
waiting::a_wait_of_zero_is_one_attempt | WaitsForTheHolder | may or may not have applied the request
waiting::a_wait_that_times_out_names_the_holder | BusyIsAnError | expected a timeout, got
waiting::a_waiter_is_served_after_a_release | KeepsTheEntryOnRelease | the waiter is served
waiting::a_waiter_is_served_beside_a_greedy_one | FavoursTheLastHolder | the waiter is served in the end
waiting::a_waiter_is_served_when_the_holder_has_died | EndsEarly | granted after
waiting::a_waiter_is_served_although_wakeups_are_lost | AnswersFromACache | the waiter is served
waiting::an_unfinished_wait_can_be_dropped | LosesTheWakeUpOfADroppedWait | not woken within
waiting::dropping_one_subscription_leaves_the_others | UnsubscribesAll | not woken within
waiting::attempts_follow_the_retry_policy | WakesForNoReason |  attempts
waiting::dead_waiters_delay_the_queue_by_at_most_a_minute | NeverSkipsDeadWaiters | dead waiters delay the live ones
waiting::dead_waiters_delay_the_queue_by_at_most_a_minute | WaitsForEachDeadWaiter | dead waiters delay the live ones
waiting::waiters_are_served_in_the_order_they_came | IgnoresTheQueue | the waiters are not served in order: [6
waiting::waiters_that_give_up_do_not_delay_the_others | WakesTheFirstOfAllOnly | a waiter that stays is served
"#;
