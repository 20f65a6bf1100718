//! Passes a case with a [`Fixture`] to the runner.

use lock_core::LockBackend as _;

use crate::case::Case;
use crate::cases::child_processes::{self, ChildContext};
use crate::fixture::Fixture;
use crate::gap::{Declaration, Gap};
use crate::runner::erased::Erased;
use crate::runner::load::{self, Load};
use crate::runner::support::Support;
use crate::runner::table::{self, Function};
use crate::runner::{self, Plan};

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
        self.run_as::<F>(&self.path());
    }

    fn run_as<F: Fixture>(self, test: &str) {
        let Function::Fixture(function) = table::row(test).function else {
            panic!("{self} is not a case for a fixture");
        };
        run_test(self, test, |fixture: F| {
            function(Erased::new(fixture, test))
        });
    }
}

/// Runs one case on its own runtime, or prints to stderr why it is skipped.
///
/// [`backend_tests!`](crate::backend_tests) does this for each case. Cases with several processes
/// run only there.
///
/// # Panics
///
/// - if the backend breaks the case's promise
/// - if the case takes longer than two minutes (half an hour with `FENCELOCK_LONG`). In
///   [strict mode](crate#strict-mode), that time counts from its last progress
/// - if the backend does not declare a capability that the case needs, although the fixture pins it
pub fn run_case<F: Fixture, Fut: Future<Output = ()>>(case: Case, body: impl FnOnce(F) -> Fut) {
    run_test(case, &case.path(), body);
}

fn run_test<F: Fixture, Fut: Future<Output = ()>>(
    case: Case,
    test: &str,
    body: impl FnOnce(F) -> Fut,
) {
    const {
        // The cases wait for an entry to expire for at most ten seconds.
        assert!(
            F::RESOLUTION.as_millis() <= 2000,
            "`Fixture::RESOLUTION` must be at most two seconds"
        );
    }
    let run = async {
        let fixture = match ChildContext::from_env() {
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
    runner::run(&case, F::is_here, || {
        if load::is_skipped::<F>(&case) {
            return Err("this run has no heavy cases".to_owned());
        }
        if let Some(reason) = why_not::<F>(case) {
            return Err(reason);
        }
        let mut plan = Plan::new(&case, run);
        plan.is_paused = F::PAUSED;
        plan.is_record_store = F::RECORD_STORE;
        if F::SLOW {
            plan.load = Load::on_slow_store(&case, test);
        }
        Ok(plan)
    });
}

/// Like [`Case::run`], for the test with this path, which ends with the name of the case. Cases
/// with several processes start the test program again with it.
#[doc(hidden)]
pub fn __run_test<F: Fixture>(test: &'static str) {
    child_processes::set_current_test(test);
    table::row(test).case.run_as::<F>(test);
}

/// Why `case` does not apply to `F`. The parent of a child process has already decided that it
/// does.
fn why_not<F: Fixture>(case: Case) -> Option<String> {
    if ChildContext::from_env().is_some() {
        return None;
    }
    let is_derived = Support::of::<F>().is_some();
    if let Some(ability) = case.ability().filter(|_| !case.is_meant_for::<F>()) {
        let lacking = if is_derived {
            "the store"
        } else {
            "`Fixture::ALSO`"
        };
        return Some(format!("{lacking} lacks `Ability::{ability:?}`"));
    }
    let lacks = case.lacks::<F>();
    let first = lacks.first()?;
    Some(match first {
        _ if !is_derived => format!("of the declared gaps {lacks:?}"),
        Gap::Order | Gap::Expire if F::RECORD_STORE => format!("a `RecordBackend` has no {first}"),
        _ => format!("it has no {first}: implement {}", first.remedy()),
    })
}

/// Panics if the backend does not declare a capability that the case needs.
async fn assert_declared<F: Fixture>(fixture: &F, case: Case) {
    let (declared, path) = (fixture.client().await.capabilities(), case.path());
    for need in case.needs {
        assert!(
            need.declaration_in(&declared) != Declaration::Unsupported,
            "{path} needs {need}: {}",
            need.advice()
        );
    }
    if let Some(ability) = case.ability() {
        let is_there = ability.is_declared_in(&declared);
        assert!(is_there, "{path}: {}", ability.advice());
    }
}
