//! The kit derives the gaps and abilities of a fixture. If the fixture pins them, a missing
//! capability fails unless it is declared as a gap, and an ability is tested only if it is
//! declared.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;

use lock_core::{Capabilities, LockKey};
use lock_testkit::{Ability, CASES, Case, Fixture, Gap, Report, Scripted, cases, run_case};

/// A store with mutual exclusion and nothing else, and a fixture without hooks. `DECLARED` says
/// whether the fixture declares this, or claims that the store has everything.
struct Least<const DECLARED: bool>(Scripted);

impl<const DECLARED: bool> Fixture for Least<DECLARED> {
    type Backend = Scripted;
    const PAUSED: bool = true;
    const GAPS: &[Gap] = if DECLARED { Gap::ALL } else { &[] };
    const ALSO: &[Ability] = if DECLARED { &[] } else { Ability::ALL };

    async fn start() -> Self {
        Self(least())
    }

    async fn client(&self) -> Scripted {
        self.0.clone()
    }
}

/// A store with mutual exclusion and nothing else. Its client may repeat requests.
fn least() -> Scripted {
    let capabilities = Capabilities::new().with_resends(true);
    Scripted::honest().with_capabilities(capabilities)
}

/// A fixture that has a hook, and still declares it as a gap.
struct Forgetful(Scripted);

impl Fixture for Forgetful {
    type Backend = Scripted;
    const PAUSED: bool = true;
    const GAPS: &[Gap] = Gap::ALL;

    async fn start() -> Self {
        Self(least())
    }

    async fn client(&self) -> Scripted {
        self.0.clone()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.0.evict(key.as_str());
        true
    }
}

/// A store that is not installed.
struct Away;

impl Fixture for Away {
    type Backend = Scripted;

    fn is_here() -> bool {
        false
    }

    async fn start() -> Self {
        panic!("the store is not available")
    }

    async fn client(&self) -> Scripted {
        panic!("the store is not available")
    }
}

#[test]
fn no_case_starts_a_store_that_is_not_available() {
    let run = || CASES.iter().for_each(|case| case.run::<Away>());
    let printed = crate::verdicts::in_child(true, run);
    let line = "because the store is not available";
    assert!(printed.is_none_or(|it| it.starts_with("SKIPPED")
        && it.contains(line)
        && it.contains("1 passed")));
}

/// A store that is slow to start. Cases share one, except for those that need it for themselves.
struct SlowToStart {
    own: bool,
}

impl Fixture for SlowToStart {
    type Backend = Scripted;
    const PAUSED: bool = true;
    const GAPS: &[Gap] = &[];

    async fn start() -> Self {
        Self { own: false }
    }

    async fn start_for(case: &Case) -> Self {
        Self {
            own: case.disturbs(),
        }
    }

    async fn client(&self) -> Scripted {
        Scripted::honest()
    }
}

fn case(name: &str) -> Case {
    *CASES.iter().find(|case| case.name == name).unwrap()
}

/// The panic message of `run`.
fn panic_message(run: impl FnOnce()) -> String {
    let panic = catch_unwind(AssertUnwindSafe(run)).expect_err("`run` should panic");
    panic.downcast_ref::<String>().unwrap().clone()
}

/// All cases that need no gap pass.
mod least {
    lock_testkit::backend_tests!(fixture = super::Least<true>, only conformance);
}

/// A store with fencing tokens and shared locks, and a fixture that declares nothing.
struct Undeclared(Scripted);

impl Fixture for Undeclared {
    type Backend = Scripted;
    const PAUSED: bool = true;

    async fn start() -> Self {
        let capabilities = Capabilities::new().with_fencing(true).with_shared(true);
        Self(Scripted::honest().with_capabilities(capabilities))
    }

    async fn client(&self) -> Scripted {
        self.0.clone()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.0.evict(key.as_str());
        true
    }
}

mod derived {
    lock_testkit::backend_tests!(fixture = super::Undeclared, only conformance);
}

#[tokio::test]
async fn a_case_runs_exactly_if_the_store_has_what_it_needs() {
    let report = Report::of::<Undeclared>();
    let present = [Gap::Fencing, Gap::SendsOnce, Gap::Evict];
    // Without an operator, no case can miss the age of a holder.
    let present = [&present[..], &[Gap::Clock, Gap::HolderAge]].concat();
    let abilities = [None, Some(Ability::Shared), Some(Ability::PastLoss)];
    let applies = |case: &&Case| {
        abilities.contains(&case.ability()) && case.needs.iter().all(|gap| present.contains(gap))
    };
    let expected: Vec<_> = CASES.iter().filter(applies).collect();
    assert_eq!(report.tested().collect::<Vec<_>>(), expected);
}

#[test]
fn the_last_test_counts_the_cases_that_have_checked_something() {
    let tests = [
        "exclusion::a_lock_is_not_reentrant",
        "fencing::tokens_rise_across_eviction",
        "counted::the_smallest_limit_counts",
        "errors::a_value_that_is_not_a_lock_is_a_conflict",
        // Only the case itself finds that it does not apply.
        "renewal::a_lock_stays_held_while_its_holder_computes",
        "what_was_not_tested",
    ];
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--test-threads=1", "--exact"])
        .args(tests.map(|test| format!("gaps::derived::{test}")))
        .env_remove("FENCELOCK_CASES")
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    let (_, verdict) = printed.split_once("gaps::derived: ").unwrap();
    let expected = "\
2 cases have checked something and hold, 0 have failed, and 3 count as passed without a check.
   1  because it has no way to store something else at a key: implement `Fixture::obstruct`
   1  because the store does not declare `any_runtime`
   1  because the store lacks `Ability::Counted`
";
    assert_eq!(verdict, expected);
}

#[test]
fn a_capability_that_is_lacking_and_not_declared_fails_with_advice() {
    let message = panic_message(|| {
        let case = case("tokens_fit_into_53_bits");
        run_case::<Least<false>, _>(case, cases::fencing::tokens_fit_into_53_bits);
    });
    assert!(
        message.contains("`Capabilities::fencing`") && message.contains("`Gap::Fencing`"),
        "{message}"
    );
}

#[test]
fn a_hook_that_is_lacking_and_not_declared_fails_with_advice() {
    let message = panic_message(|| {
        let case = case("a_value_that_is_not_a_lock_is_a_conflict");
        run_case::<Least<false>, _>(
            case,
            cases::errors::a_value_that_is_not_a_lock_is_a_conflict,
        );
    });
    assert!(
        message.contains("`Fixture::obstruct`") && message.contains("`Gap::Obstruct`"),
        "{message}"
    );
}

#[test]
fn an_ability_that_is_declared_and_lacking_fails_with_advice() {
    for (name, ability, capability) in [
        ("each_reader_has_its_own_ttl", "Shared", "shared"),
        ("the_smallest_limit_counts", "Counted", "counted"),
    ] {
        let message = panic_message(|| case(name).run::<Least<false>>());
        for part in [
            format!("`Ability::{ability}`"),
            format!("`Capabilities::{capability}`"),
        ] {
            assert!(message.contains(&part), "{message}");
        }
    }
}

/// The store of this fixture has shared locks.
#[test]
fn an_ability_that_is_not_declared_is_not_tested() {
    let printed = crate::verdicts::in_child(true, || {
        run_case(
            case("each_reader_has_its_own_ttl"),
            |_: SlowToStart| async { panic!("the fixture does not declare the ability") },
        );
    });
    let Some(printed) = printed else {
        return;
    };
    assert!(printed.contains("lacks `Ability::Shared`"), "{printed}");
    assert!(printed.contains("1 passed"), "{printed}");
    let report = Report::of::<SlowToStart>();
    assert!(report.tested().all(|case| case.ability().is_none()));
    assert!(report.skipped().all(|(case, _)| case.ability().is_none()));
    let row = "| `shared::*` | | not tested: `Fixture::ALSO` lacks `Ability::Shared` |";
    assert!(report.to_string().contains(row), "{report}");
}

#[test]
fn a_declared_gap_that_is_none_fails() {
    let case = case("declared_gaps_match_what_the_store_lacks");
    run_case::<Least<true>, _>(
        case,
        cases::lifecycle::declared_gaps_match_what_the_store_lacks,
    );
    let message = panic_message(|| {
        run_case::<Forgetful, _>(
            case,
            cases::lifecycle::declared_gaps_match_what_the_store_lacks,
        );
    });
    assert!(message.contains("Gap::Evict"), "{message}");
}

#[test]
fn cases_are_skipped_for_declared_gaps_only() {
    let (least, all) = (Report::of::<Least<true>>(), Report::of::<Least<false>>());
    assert_eq!(all.tested().count(), CASES.len());
    assert_eq!(all.skipped().count(), 0);
    for (case, lacks) in least.skipped() {
        assert_eq!(case.needs, lacks);
    }
    assert!(least.tested().all(|case| case.needs.is_empty()));
    assert_eq!(
        least.tested().count() + least.skipped().count(),
        without_ability()
    );
}

/// The number of cases that need no ability.
fn without_ability() -> usize {
    let cases = CASES.iter().filter(|case| case.ability().is_none());
    cases.count()
}

/// The line must be visible although the test harness captures the output of successful tests.
#[test]
fn a_skipped_case_says_so_on_stderr() {
    for (strict, verdict) in [("", "SKIPPED"), ("1", "NOT APPLICABLE")] {
        let case = "fencing::tokens_fit_into_53_bits";
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", &format!("gaps::least::{case}")])
            .env("FENCELOCK_STRICT", strict)
            .env_remove("RUST_TEST_NOCAPTURE")
            .output()
            .unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{printed}");
        assert!(printed.contains("1 passed"), "{printed}");
        let message = String::from_utf8(output.stderr).unwrap();
        let line = format!("{verdict}: {case}, because of the declared gaps [Fencing]");
        assert!(message.lines().any(|message| message == line), "{message}");
    }
}

#[test]
fn a_report_is_a_table_of_all_cases() {
    let printed = Report::of::<Least<true>>().to_string();
    assert!(
        printed.contains("| `exclusion::two_holds_never_overlap` |  | tested |"),
        "{printed}"
    );
    assert!(
        printed.contains(
            "| `fencing::tokens_rise_across_eviction` | Fencing, Evict | **skipped**: no fencing tokens, no way to delete an entry |"
        ),
        "{printed}"
    );
    let printed = Report::of::<Least<false>>().to_string();
    assert_eq!(printed.matches("\n| `").count(), CASES.len());
}

#[test]
fn nothing_is_tested_if_the_store_is_not_available() {
    let report = Report::of::<Away>();
    assert_eq!(report.tested().count(), 0);
    assert_eq!(report.skipped().count(), without_ability());
    let printed = report.to_string();
    assert_eq!(
        printed.matches("the store is not available |").count(),
        without_ability()
    );
}

#[tokio::test(start_paused = true)]
async fn a_case_is_a_function_that_can_be_awaited() {
    cases::exclusion::a_lock_is_not_reentrant(Least::<true>::start().await).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "a store that declares fencing gives tokens")]
async fn a_case_that_is_awaited_where_it_lacks_something_says_so() {
    cases::fencing::tokens_fit_into_53_bits(Least::<true>::start().await).await;
}

/// The hooks that the source code of a case uses.
fn hooks(case: &Case) -> Vec<Gap> {
    let file = format!(
        "{}/src/cases/{}.rs",
        env!("CARGO_MANIFEST_DIR"),
        case.promise
    );
    let source = std::fs::read_to_string(file).unwrap();
    let start = format!("pub async fn {}<", case.name);
    let (_, body) = source.split_once(&start).unwrap();
    let (body, _) = body.split_once("\n}\n").unwrap();
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let is_called = |step: &str| {
        let mut calls = body.match_indices(step);
        calls.any(|(at, _)| !body[..at].ends_with(is_name))
    };
    let used = STEPS.iter().filter(|(_, step)| {
        is_called(&format!("{step}(fixture")) || is_called(&format!("{step}(&fixture"))
    });
    used.map(|(gap, _)| *gap).collect()
}

/// `expire` is left out, because some cases wait for the ttl instead.
const STEPS: [(Gap, &str); 7] = [
    (Gap::Evict, "evict"),
    (Gap::Obstruct, "obstruct"),
    (Gap::Restart, "restart"),
    (Gap::Stop, "stop"),
    (Gap::Stall, "stall"),
    (Gap::CutConnections, "cut_connections"),
    (Gap::ForceRelease, "operator"),
];

/// Compares the needs in the list of cases with the source code.
#[test]
fn a_case_needs_what_it_does_to_its_store() {
    let mut found = 0;
    for case in CASES {
        let hooks = hooks(case);
        for (gap, step) in STEPS {
            let (needs, does) = (case.needs.contains(&gap), hooks.contains(&gap));
            assert_eq!(needs, does, "{case}: {gap:?} and `{step}`");
        }
        found += hooks.len();
    }
    assert!(found > 20, "only {found} were found");
}

#[test]
fn a_case_that_disturbs_others_can_have_a_store_to_itself() {
    for case in CASES {
        let is_told =
            |fixture: SlowToStart| async move { assert_eq!(fixture.own, case.disturbs()) };
        if case.needs.is_empty() && case.ability().is_none() {
            run_case(*case, is_told);
        }
        let others_notice = [Gap::Restart, Gap::Stop, Gap::Stall, Gap::CutConnections];
        let does = hooks(case).iter().any(|hook| others_notice.contains(hook));
        assert_eq!(case.disturbs(), does, "{case}");
    }
    run_case(
        case("a_waiter_outlives_cut_connections"),
        |fixture: SlowToStart| async move {
            assert!(fixture.own);
        },
    );
}
