//! The list of deployment cases, and the tests that are made of it.

use std::fmt;
use std::pin::Pin;

use super::{Deployment, Servers};
use crate::protocol;
use crate::run::block_on;
use crate::skip::{not_applicable, skip};

/// Creates a `#[test]` for each case of these topics, in one module per topic, for a
/// [`Deployment`].
///
/// Use it once per module. The module [`deployment`](crate::deployment) has an example, and lists
/// the topics.
#[macro_export]
macro_rules! deployment_cases {
    ($deployment:ty: $($topic:ident),+ $(,)?) => {
        // The deployment's name is resolved here, not in the modules.
        type DeploymentUnderTest = $deployment;

        $($crate::__deployment_topic! { [$crate::__deployment_tests] $topic })+
    };
}

/// Passes the cases of a topic to a macro. There is no other list of them.
#[doc(hidden)]
#[macro_export]
macro_rules! __deployment_topic {
    ([$($callback:tt)+] connections) => {
        $($callback)+! { connections:
            a_held_lock_outlives_a_silent_connection
            wakeups_arrive_again_after_a_silent_connection
            calls_work_after_an_idle_connection_was_closed
            a_request_that_was_never_sent_is_not_unknown
        }
    };
    ([$($callback:tt)+] addresses) => {
        $($callback)+! { addresses:
            a_first_address_that_refuses_is_skipped
            a_first_address_that_stays_silent_is_skipped
        }
    };
    ([$($callback:tt)+] failover) => {
        $($callback)+! { failover:
            all_connections_leave_a_demoted_server
        }
    };
    ([$($callback:tt)+] passwords) => {
        $($callback)+! { passwords:
            new_connections_use_the_rotated_password
        }
    };
    ([$($callback:tt)+] late_copies) => {
        $($callback)+! { late_copies:
            a_late_attempt_does_not_shorten_an_extended_entry
            a_late_attempt_leaves_the_next_holder_alone
            a_late_attempt_for_a_free_lock_ends_with_its_ttl
            a_late_hand_over_takes_the_lock_from_no_holder
            a_late_request_to_leave_the_queue_changes_no_held_lock
            a_late_release_leaves_the_next_holder_alone
            a_late_renewal_neither_shortens_nor_creates_an_entry
            a_late_renew_for_ends_no_entry_before_its_guard
            a_late_extension_does_not_undo_a_later_one
            a_late_keep_for_keeps_the_entry_for_its_period
        }
    };
    ([$($callback:tt)+] distance) => {
        $($callback)+! { distance:
            near_and_distant_waiters_are_all_served
            a_distant_waiter_is_served_in_its_turn
        }
    };
    ([$($callback:tt)+] slowness) => {
        $($callback)+! { slowness:
            locks_outlast_slow_answers
            a_stalled_write_does_not_block_its_own_process
            a_held_lock_outlasts_logins_that_hang
        }
    };
    ([$($callback:tt)+] refusals) => {
        $($callback)+! { refusals:
            a_waiter_outlasts_refused_logins
        }
    };
    ([$($callback:tt)+] capacity) => {
        $($callback)+! { capacity:
            many_locks_outlast_a_store_that_serves_one_write_at_a_time
        }
    };
    ([$($callback:tt)+] silence) => {
        $($callback)+! { silence:
            locks_of_3_s_and_of_30_s_outlast_a_silent_connection
        }
    };
    ([$($callback:tt)+] latency) => {
        $($callback)+! { latency:
            locks_outlast_a_round_trip_of_more_than_a_fifth_of_their_ttl
        }
    };
    ([$($callback:tt)+] demotion) => {
        $($callback)+! { demotion:
            a_demoted_server_grants_no_lock
        }
    };
    ([$($callback:tt)+] broken_node) => {
        $($callback)+! { broken_node:
            a_client_leaves_a_node_that_answers_with_unknown_errors
        }
    };
    ([$($callback:tt)+] restore) => {
        $($callback)+! { restore:
            tokens_grow_after_a_restart_with_older_data
        }
    };
    ([$($callback:tt)+] misconfiguration) => {
        $($callback)+! { misconfiguration:
            a_wrong_setting_fails_at_once_and_is_rarely_tried_again
        }
    };
    ([$($callback:tt)+] users) => {
        $($callback)+! { users:
            a_holder_and_a_candidate_outlast_three_dropped_users
            a_missing_permission_causes_few_logins
        }
    };
    ([$($callback:tt)+] interruptions) => {
        $($callback)+! { interruptions:
            a_lost_reply_is_not_reported_as_not_applied
            a_delayed_request_leaves_the_next_holder_alone
        }
    };
    ([$($callback:tt)+] $other:ident) => {
        compile_error!(concat!(
            "`", stringify!($other), "` is not a topic: see `lock_testkit::deployment`"
        ));
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __deployment_tests {
    ($topic:ident: $($case:ident)+) => {
        mod $topic {
            $(
                #[test]
                fn $case() {
                    let name = concat!(stringify!($topic), "::", stringify!($case));
                    $crate::deployment::Case::named(name).run::<super::DeploymentUnderTest>();
                }
            )+
        }
    };
}

macro_rules! list {
    ($topic:ident: $($case:ident)+) => {
        &[$(Case {
            name: concat!(stringify!($topic), "::", stringify!($case)),
            function: |servers| Box::pin(super::$topic::$case(servers)),
        }),+]
    };
}

/// The cases are compiled here, and not again in each test program.
static TOPICS: &[&[Case]] = &[
    __deployment_topic!([list] connections),
    __deployment_topic!([list] addresses),
    __deployment_topic!([list] failover),
    __deployment_topic!([list] passwords),
    __deployment_topic!([list] late_copies),
    __deployment_topic!([list] distance),
];

/// A program may run [`Case::all`] on its store, so later topics are not part of that.
static OPT_IN_TOPICS: &[&[Case]] = &[
    __deployment_topic!([list] slowness),
    __deployment_topic!([list] refusals),
];

/// A program may also run [`Case::opt_in`] on its store, so only their names select these topics.
static NAMED_TOPICS: &[&[Case]] = &[
    __deployment_topic!([list] capacity),
    __deployment_topic!([list] silence),
    __deployment_topic!([list] latency),
    __deployment_topic!([list] demotion),
    __deployment_topic!([list] broken_node),
    __deployment_topic!([list] restore),
    __deployment_topic!([list] misconfiguration),
    __deployment_topic!([list] users),
    __deployment_topic!([list] interruptions),
];

/// One deployment case. It prints itself as `topic::name`.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    name: &'static str,
    pub(crate) function: fn(Servers) -> Pin<Box<dyn Future<Output = ()>>>,
}

impl Case {
    /// The cases of the topics `connections`, `addresses`, `failover`, `passwords`, `late_copies`
    /// and `distance`.
    pub fn all() -> impl Iterator<Item = Self> {
        TOPICS.iter().copied().flatten().copied()
    }

    /// The cases of the topics `slowness` and `refusals`.
    pub fn opt_in() -> impl Iterator<Item = Self> {
        OPT_IN_TOPICS.iter().copied().flatten().copied()
    }

    /// The cases of every topic.
    ///
    /// **Warning:** A later version may add cases that your store fails.
    pub fn of_every_topic() -> impl Iterator<Item = Self> {
        let named = NAMED_TOPICS.iter().copied().flatten().copied();
        Self::all().chain(Self::opt_in()).chain(named)
    }

    /// The case `topic::name`.
    ///
    /// # Panics
    ///
    /// If there is none.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let case = Self::of_every_topic().find(|case| case.name == name);
        case.unwrap_or_else(|| panic!("there is no deployment case {name}"))
    }

    /// Starts a deployment of type `D`, and runs this case on a runtime of its own.
    ///
    /// # Panics
    ///
    /// If the backend breaks the case's promise, or the case takes longer than two minutes.
    pub fn run<D: Deployment>(self) {
        if protocol::is_left_out(self.name) {
            return not_applicable(protocol::LEFT_OUT);
        }
        if !D::is_here() {
            return skip("the store is not available");
        }
        let run = async { (self.function)(Servers::new(D::start().await)).await };
        block_on(&self, false, Box::pin(run));
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
