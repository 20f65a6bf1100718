//! Runs one case with a fixture, on its own runtime.

use std::fmt::Display;
use std::pin::Pin;

use lock_core::LockBackend as _;
use tokio::runtime::Builder;
use tokio::time::sleep;

use crate::case::Case;
use crate::cases::{CASES, case_timeout, function_of};
use crate::child_processes::{self, ChildContext};
use crate::erased::Erased;
use crate::fixture::Fixture;
use crate::gap::Gap;
use crate::load;
use crate::progress::Progress;
use crate::protocol;
use crate::skip::{not_applicable_as, skip_as};
use crate::strict::is_strict;
use crate::timeouts::{StallWatch, time_out};

impl Case {
    /// Runs this case with a fixture of type `F`, like [`run_case`] with the function of this case.
    ///
    /// The function is already compiled for fixtures of any type, so this builds faster than
    /// `run_case`, which compiles it again for `F`.
    ///
    /// # Panics
    ///
    /// As [`run_case`].
    pub fn run<F: Fixture>(self) {
        let function = function_of(self);
        run_case(self, |fixture: F| function(Erased::new(fixture)));
    }
}

/// Runs one case on its own runtime, or prints to stderr why it is skipped. A case of an
/// [`Ability`](crate::Ability) that the fixture does not declare does nothing.
///
/// [`conformance!`](crate::conformance) does this for each case. Cases with several processes run
/// only there.
///
/// # Panics
///
/// - if the backend breaks the case's promise
/// - if the case takes longer than two minutes (half an hour with `FENCELOCK_LONG`). In
///   [strict mode](crate#strict-mode), that time counts from its last progress
/// - if the backend does not declare a capability that the case needs, and the fixture does not
///   declare it as a gap, or declares it as an ability
pub fn run_case<F: Fixture, Fut: Future<Output = ()>>(case: Case, body: impl FnOnce(F) -> Fut) {
    const {
        // The cases wait for an entry to expire for at most ten seconds.
        assert!(
            F::RESOLUTION.as_millis() <= 2000,
            "`Fixture::RESOLUTION` must be at most two seconds"
        );
    }
    if !case.is_meant_for::<F>() {
        return;
    }
    // The parent of a child process has checked it. A check may start the server's program, which
    // can hang under the child's wrong clock.
    let child = ChildContext::from_env();
    if child.is_none() && !F::is_here() {
        return skip_as(case.path(), "the store is not available");
    }
    if let Some(why) = why_not_applicable::<F>(&case) {
        return not_applicable_as(case.path(), why);
    }
    let _turn = F::SLOW.then(|| load::wait_for_turn(&case));
    let run = async {
        let fixture = match child {
            None => F::start_for(&case).await,
            Some(child) => F::join(child.address())
                .await
                .unwrap_or_else(|| panic!("{}", Gap::Processes.advice())),
        };
        if !case.needs.is_empty() || case.ability().is_some() {
            assert_declared(&fixture, case).await;
        }
        body(fixture).await;
    };
    block_on(&case.path(), F::PAUSED, Box::pin(run));
}

/// Runs `run` on a new runtime. Not generic over the fixture, so that it is compiled once.
pub(crate) fn block_on(
    case: &dyn Display,
    paused: bool,
    run: Pin<Box<dyn Future<Output = ()> + '_>>,
) {
    let mut builder = if paused {
        Builder::new_current_thread()
    } else {
        Builder::new_multi_thread()
    };
    // A runtime with one thread ignores this number.
    builder.worker_threads(2).enable_all().start_paused(paused);
    let progress = Progress::default();
    progress.attach_thread();
    // A stall of the machine does not advance virtual time.
    let watch = (!paused).then(StallWatch::start).unwrap_or_default();
    let (progress_of_workers, watch_of_workers) = (progress.clone(), watch.clone());
    builder.on_thread_start(move || {
        progress_of_workers.attach_thread();
        watch_of_workers.attach_thread();
    });
    let runtime = builder.build().expect("a runtime can be started");
    let limited = async {
        let limit = case_timeout();
        tokio::select! {
            biased;
            () = run => {}
            () = sleep(limit), if !is_strict() => {
                time_out(format_args!("{case} did not finish within {limit:?}"));
            }
            () = progress.stops_for(limit), if is_strict() => {
                time_out(format_args!("{case} did not finish within {limit:?} of its last progress"));
            }
        }
    };
    watch.run(|| runtime.block_on(limited));
}

/// Like [`Case::run`], for the test with this path, which ends with the name of the case. Cases
/// with several processes start the test program again with it.
#[doc(hidden)]
pub fn __run_test<F: Fixture>(test: &'static str) {
    child_processes::set_current_test(test);
    let is_tested = |case: &&Case| test.rsplit("::").next() == Some(case.test);
    let case = CASES.iter().find(is_tested);
    let case = case.unwrap_or_else(|| panic!("there is no case for {test}"));
    match case.ability().filter(|_| !case.is_meant_for::<F>()) {
        Some(ability) => not_applicable_as(
            case.path(),
            format!("`Fixture::ALSO` lacks `Ability::{ability:?}`"),
        ),
        None => case.run::<F>(),
    }
}

/// What the fixture has declared that rules `case` out, if anything.
fn why_not_applicable<F: Fixture>(case: &Case) -> Option<String> {
    if protocol::is_left_out(&case.path()) {
        return Some(protocol::LEFT_OUT.to_owned());
    }
    if load::is_skipped::<F>(case) {
        return Some("this run has no heavy cases".to_owned());
    }
    let lacks = case.lacks::<F>();
    (!lacks.is_empty()).then(|| format!("of the declared gaps {lacks:?}"))
}

/// Panics if the backend does not declare a capability that the case needs.
async fn assert_declared<F: Fixture>(fixture: &F, case: Case) {
    let (declared, path) = (fixture.client().await.capabilities(), case.path());
    for need in case.needs {
        assert!(
            need.is_declared_in(&declared) != Some(false),
            "{path} needs {need}: {}",
            need.advice()
        );
    }
    if let Some(ability) = case.ability() {
        let is_there = ability.is_declared_in(&declared);
        assert!(is_there, "{path}: {}", ability.advice());
    }
}
