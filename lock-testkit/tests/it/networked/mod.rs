//! Tests of the deployment cases themselves, with a tiny store behind TCP. It passes all of them,
//! and each case rejects it with some flaw.

use std::cell::Cell;
use std::panic::catch_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lock_core::BackendError;
use lock_testkit::deployment::{Case, Deployment, Password, User, UserChange};

use crate::broken::Flaw;
use client::{Client, ClientFlaw};
use server::Store;

mod backend;
mod client;
mod server;

thread_local! {
    /// The flaws of the store and of the clients that this thread starts.
    static FLAWS: Cell<(Flaw, ClientFlaw)> = const { Cell::new((Flaw::Nothing, ClientFlaw::Nothing)) };
}

/// A primary and a standby.
struct Tiny {
    store: Arc<Store>,
    ports: Vec<u16>,
    flaw: ClientFlaw,
}

impl Deployment for Tiny {
    type Backend = Client;
    // After a timeout, the client logs in again.
    const ROUND_TRIPS: u32 = 2;

    async fn start() -> Self {
        let (of_store, flaw) = FLAWS.get();
        let store = Store::new(of_store);
        let ports = vec![store.listen(0).await, store.listen(1).await];
        Self { store, ports, flaw }
    }

    fn ports(&self) -> Vec<u16> {
        self.ports.clone()
    }

    async fn client(&self, ports: &[u16]) -> Result<Client, BackendError> {
        Client::connect(&self.store, ports, None, self.flaw).await
    }

    fn lazy_client(&self, ports: &[u16]) -> Result<Client, BackendError> {
        Ok(Client::lazy(&self.store, ports, None, self.flaw))
    }

    async fn misconfigured_clients(&self, ports: &[u16]) -> Vec<(Client, &'static str)> {
        self.set_password("needed").await;
        vec![(self.lazy_client(ports).unwrap(), "password")]
    }

    fn unknown_error(_: &[u8]) -> Vec<u8> {
        b"out of order\n".to_vec()
    }

    /// A free lock has no data but its last token.
    async fn back_up(&self) {}

    async fn restore(&self) {
        self.store.is_restored.store(true, Ordering::SeqCst);
    }

    async fn demote(&self) {
        self.store.primary.store(1, Ordering::SeqCst);
    }

    async fn change_user(&self, name: &str, change: UserChange) {
        let mut users = self.store.users.lock().unwrap();
        match change {
            UserChange::Drop => users.remove(name),
            _ => users.insert(name.to_owned(), change == UserChange::Create),
        };
    }

    async fn client_with_user(&self, ports: &[u16], user: User) -> Result<Client, BackendError> {
        Ok(Client::lazy(&self.store, ports, None, self.flaw).with_user(user))
    }

    async fn set_password(&self, password: &str) {
        password.clone_into(&mut self.store.password.lock().unwrap());
    }

    async fn client_with_password(
        &self,
        ports: &[u16],
        password: Password,
    ) -> Result<Client, BackendError> {
        Client::connect(&self.store, ports, Some(password), self.flaw).await
    }
}

mod no_flaw {
    lock_testkit::backend_tests!(deployment = super::Tiny);
}

/// Checks that `case` fails with these flaws, and that its message contains `verdict`. A `|`
/// separates the verdicts of a flaw that has two outcomes.
fn assert_rejects(case: &str, flaws: (Flaw, ClientFlaw), verdict: &str) {
    FLAWS.set(flaws);
    let panic = catch_unwind(|| Case::named(case).run::<Tiny>()).expect_err("it is not caught");
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or(panic.downcast_ref::<&str>().copied()).unwrap();
    let is_expected = verdict.split('|').any(|part| message.contains(part));
    assert!(is_expected, "{message}");
}

/// One test for each row: its name, the flaw of the store or of the client, the case, and a part of
/// the case's message.
macro_rules! rejections {
    ($($test:ident: $store:ident $client:ident, $case:literal, $verdict:literal;)+) => {
        mod rejects {
            use super::*;
            $(
                #[test]
                fn $test() {
                    assert_rejects($case, (Flaw::$store, ClientFlaw::$client), $verdict);
                }
            )+
        }

        #[test]
        fn every_case_rejects_some_flaw() {
            for case in Case::of_every_topic().map(|case| case.to_string()) {
                assert!([$($case),+].contains(&case.as_str()), "{case}");
            }
        }
    };
}

rejections! {
    keeping_a_silent_connection: Nothing KeepsSilentConnections,
        "connections::a_held_lock_outlives_a_silent_connection", "the lock is lost";
    listening_on_a_silent_connection: Nothing ListensInSilence,
        "connections::wakeups_arrive_again_after_a_silent_connection", "wake the subscriber";
    using_a_closed_connection: Nothing UsesClosedConnections,
        "connections::calls_work_after_an_idle_connection_was_closed", "the first ";
    an_unknown_outcome_without_a_request: Nothing CallsUnsentRequestsUnknown,
        "connections::a_request_that_was_never_sent_is_not_unknown", "nothing was sent";
    trying_one_address: Nothing TriesOneAddress,
        "addresses::a_first_address_that_refuses_is_skipped", "does not connect";
    a_login_without_a_time_limit: Nothing WaitsForALoginForever,
        "addresses::a_first_address_that_stays_silent_is_skipped", "connecting does not end";
    waiting_for_a_dead_address_again: Nothing BeginsWithTheFirstAddress,
        "addresses::a_first_address_that_stays_silent_is_skipped", "after a reconnect fails";
    // The attempts open new connections if a renewal has the old one at that moment.
    requests_to_a_demoted_server: Nothing StaysAtADemotedServer,
        "failover::all_connections_leave_a_demoted_server", "read-only|the lock is renewed";
    listening_to_a_demoted_server: Nothing ListensToADemotedServer,
        "failover::all_connections_leave_a_demoted_server", "wake the subscriber";
    reading_the_password_once: Nothing ReadsThePasswordOnce,
        "passwords::new_connections_use_the_rotated_password", "the lock is renewed";
    printing_the_password: Nothing PrintsThePassword,
        "passwords::new_connections_use_the_rotated_password", "a password is printed";
    a_repeated_attempt_that_sets_the_ttl: RepeatsShorten Nothing,
        "late_copies::a_late_attempt_does_not_shorten_an_extended_entry", "a second holder";
    // The entry of the copy is still there, or its client has released it in the background.
    an_attempt_that_replaces_a_holder: GrantsWhatIsHeld Nothing,
        "late_copies::a_late_attempt_leaves_the_next_holder_alone",
        "has lost its entry|the entry lasts 0ns";
    an_entry_without_an_end: HasNoEnd Nothing,
        "late_copies::a_late_attempt_for_a_free_lock_ends_with_its_ttl", "has no expiry";
    a_hand_over_from_any_owner: HandsOverFromAnyOwner Nothing,
        "late_copies::a_late_hand_over_takes_the_lock_from_no_holder", "has lost its entry";
    deleting_the_entry_when_a_waiter_leaves: LeavingDeletesTheEntry Nothing,
        "late_copies::a_late_request_to_leave_the_queue_changes_no_held_lock", "a second holder";
    a_release_for_any_owner: DeletesWithoutComparing Nothing,
        "late_copies::a_late_release_leaves_the_next_holder_alone", "a second holder";
    a_renewal_that_creates_an_entry: RecreatesOnRenewal Nothing,
        "late_copies::a_late_renewal_neither_shortens_nor_creates_an_entry", "has created";
    repeating_a_shortening_in_secret: Nothing RepeatsRenewalsAfterAPause,
        "late_copies::a_late_renew_for_ends_no_entry_before_its_guard", "a second holder";
    an_extension_that_shortens: AtLeastShortens Nothing,
        "late_copies::a_late_extension_does_not_undo_a_later_one", "a second holder";
    periods_that_add_up: RenewalsAddUp Nothing,
        "late_copies::a_late_keep_for_keeps_the_entry_for_its_period", "of a period";
    a_time_limit_for_the_same_building: Nothing WaitsBrieflyForAnswers,
        "distance::near_and_distant_waiters_are_all_served", "all waiters are served";
    serving_the_fastest_waiter: IgnoresTheQueue Nothing,
        "distance::a_distant_waiter_is_served_in_its_turn", "not served in order";
    a_time_limit_for_a_quick_server: Nothing WaitsBrieflyForAnswers,
        "slowness::locks_outlast_slow_answers", "is not granted|the lock is lost";
    giving_up_a_write_that_may_land: Nothing CallsUnansweredRequestsUnapplied,
        "slowness::a_stalled_write_does_not_block_its_own_process", "blocks itself";
    one_login_at_a_time: Nothing WaitsForAnAbandonedLogin,
        "slowness::a_held_lock_outlasts_logins_that_hang", "too late";
    closing_after_a_refusal: Nothing ClosesAfterARefusal,
        "refusals::a_waiter_outlasts_refused_logins", "ended the wait";
    a_write_for_each_merged_renewal: Nothing RenewsOneByOne,
        "capacity::many_locks_outlast_a_store_that_serves_one_write_at_a_time",
        "of 300 locks are lost";
    renewing_on_a_silent_connection: Nothing KeepsSilentConnections,
        "silence::locks_of_3_s_and_of_30_s_outlast_a_silent_connection", "of 8 locks are lost";
    giving_up_a_renewal_that_is_on_time: Nothing WaitsBrieflyForAnswers,
        "latency::locks_outlast_a_round_trip_of_more_than_a_fifth_of_their_ttl",
        "of 30 locks are lost";
    writing_on_a_demoted_server: Nothing WritesToADemotedServer,
        "demotion::a_demoted_server_grants_no_lock", "a second holder";
    keeping_a_connection_after_any_error: Nothing StaysAtADemotedServer,
        "broken_node::a_client_leaves_a_node_that_answers_with_unknown_errors",
        "the lock is renewed";
    tokens_that_follow_the_data: Nothing TrustsRestoredTokens,
        "restore::tokens_grow_after_a_restart_with_older_data", "goes back";
    waiting_for_a_wrong_password_to_pass: Nothing CallsAWrongPasswordTransient,
        "misconfiguration::a_wrong_setting_fails_at_once_and_is_rarely_tried_again",
        "a wait would go on";
    a_login_for_each_call: Nothing LogsInForEachCall,
        "misconfiguration::a_wrong_setting_fails_at_once_and_is_rarely_tried_again",
        "the retry delays must double";
    keeping_the_session_of_a_dropped_user: Nothing StaysAtADemotedServer,
        "users::a_holder_and_a_candidate_outlast_three_dropped_users", "the lock is renewed";
    a_login_after_each_refusal: Nothing LogsInForEachCall,
        "users::a_missing_permission_causes_few_logins", "logins in";
    a_lost_reply_as_a_transient_error: Nothing CallsUnansweredRequestsUnapplied,
        "interruptions::a_lost_reply_is_not_reported_as_not_applied", "says that it has not";
    a_lost_reply_as_a_lost_lock: Nothing RepeatsReleases,
        "interruptions::a_lost_reply_is_not_reported_as_not_applied", "a busy or lost lock";
    queueing_a_failed_attempt: Nothing QueuesFailedAttempts,
        "interruptions::a_failed_attempt_is_not_sent_again", "was sent again";
    a_delayed_release_for_any_owner: DeletesWithoutComparing Nothing,
        "interruptions::a_delayed_request_leaves_the_next_holder_alone", "a second holder";
    a_release_that_denies_its_request: Nothing CallsUnansweredRequestsUnapplied,
        "late_copies::a_late_release_leaves_the_next_holder_alone", "the release was sent";
}
