//! The conformance cases: one module per promise, one function per case. A backend that breaks the
//! promise fails the case.
//!
//! Run them with [`backend_tests!`](crate::backend_tests). A case is a plain async function of a
//! [`Fixture`]: await it on any runtime (a paused one if [`Fixture::PAUSED`]), or run it with
//! [`run_case`](crate::run_case), which skips it if the fixture declares a gap. A case panics if
//! the backend breaks the promise, or lacks something that [`Case::needs`] lists.
//!
//! The cases in [`shared`], [`counted`], [`mending`], [`each_holder`], [`past_loss`] and
//! [`revoking`] run only if the fixture declares the [`Ability`](crate::Ability).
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

use crate::case::{Case, case};
#[cfg(doc)]
use crate::fixture::Fixture;
use hooks::*;
use sizes::*;
pub(crate) use sizes::{affordable, case_timeout, scaled};
use steps::*;

pub mod cancellation;
pub(crate) mod child_processes;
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
pub(crate) mod hooks;
pub mod lifecycle;
pub mod loss;
pub mod mending;
pub mod names;
pub mod outages;
pub mod ownership;
pub mod past_loss;
pub mod processes;
pub(crate) mod progress;
pub mod release;
pub mod renewal;
pub mod revoking;
pub mod scale;
pub mod shared;
mod sizes;
pub(crate) mod steps;
pub(crate) mod timeouts;
pub mod waiting;

macro_rules! conformance_cases {
    ([] conformance { $($promise:ident {
        $($case:ident $([$($need:ident)+])? $(($($tag:ident)+))?)*
    })* } $($other_sections:tt)*) => {
        /// The [conformance cases](crate::cases), with their needs.
        pub const CASES: &[Case] = &[$($(case!($promise $case $([$($need)+])?),)*)*];
    };
}
crate::__cases! { [conformance_cases] }

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::CASES;

    #[test]
    fn no_case_is_forgotten() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/cases");
        for file in std::fs::read_dir(folder).unwrap() {
            let path = file.unwrap().path();
            let promise = path.file_stem().unwrap().to_str().unwrap().to_owned();
            for line in std::fs::read_to_string(&path).unwrap().lines() {
                let name = line
                    .strip_prefix("pub async fn ")
                    .and_then(|rest| rest.split('<').next());
                if let Some(name) = name {
                    let is_listed =
                        crate::runner::table::find(&format!("{promise}::{name}")).is_some();
                    assert!(is_listed, "{promise}::{name} is not in `list.rs`");
                }
            }
        }
    }

    #[test]
    fn no_name_is_used_twice() {
        let names: HashSet<_> = CASES.iter().map(|case| case.name).collect();
        assert_eq!(names.len(), CASES.len());
    }
}
