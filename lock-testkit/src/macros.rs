//! The macros that create tests. Each selects groups of the one list, for the one runner.

/// Creates a `#[test]` for each case that a store should pass, in one module per group.
///
/// | Call | The type is a | Groups |
/// |---|---|---|
/// | `backend_tests!(fixture = T)` | [`Fixture`](crate::Fixture) | each promise of the [conformance cases](crate::cases); [`extended`](crate::extended); and `in_a_busy_client`, which repeats the cases of losses and releases while the client uses other locks |
/// | `backend_tests!(deployment = T)` | [`Deployment`](crate::deployment::Deployment) | all [deployment topics](crate::deployment) |
/// | `backend_tests!(server = T)` | [`TcpFixture`](crate::TcpFixture) | those of a fixture; `contract`, which checks the store of a `RecordBackend`; and `network`: the topics `interruptions`, `connections`, `late_copies`, `distance`, `slowness`, `capacity` and `silence` |
///
/// Each call needs its own module. To run some groups in another test target, or with another type,
/// name them after `except` in one call, and after `only` in another:
///
/// ```text
/// backend_tests!(deployment = OneServer, except failover, demotion);
/// backend_tests!(deployment = WithStandby, only failover, demotion);
/// ```
///
/// The name `conformance` stands for all promises, and `opt_in` for `in_a_busy_client`.
///
/// The kit takes the gaps of a store from its capabilities, and tries each hook once. The last
/// test, `what_was_not_tested`, prints how many cases have checked something, and what to add for
/// the others.
///
/// Except for a deployment, the test `report` lists which cases apply. Run it with `--nocapture`.
/// A failed test prints the rule that it checks, and the usual cause.
///
/// A later version of this crate may add cases that your store fails.
#[macro_export]
macro_rules! backend_tests {
    (fixture = $fixture:ty $(, $($selection:tt)+)?) => {
        // There are thousands of tests. So each is only a call, which is compiled quickly.
        fn run_on_fixture(test: &'static str) {
            TALLY.count(|| $crate::__run_test::<$fixture>(test));
        }
        $crate::__tally! { "" }
        $crate::__tests! { run_on_fixture [conformance extended opt_in] $($($selection)+)? }

        #[test]
        fn report() {
            let report = $crate::Report::of::<$fixture>();
            println!("{report}");
            let is_here = <$fixture as $crate::Fixture>::is_here();
            assert_eq!(report.tested().count() > 0, is_here, "cases run exactly if the store is available");
        }
    };
    (deployment = $deployment:ty $(, $($selection:tt)+)?) => {
        fn run_on_deployment(test: &'static str) {
            TALLY.count(|| $crate::deployment::Case::named(test).run::<$deployment>());
        }
        $crate::__tally! { "" }
        $crate::__tests! { run_on_deployment [network operations] $($($selection)+)? }
    };
    (server = $fixture:ty $(, $($selection:tt)+)?) => {
        $crate::__server! { $fixture }
        $crate::__tests! {
            run_on_server [contract conformance extended opt_in network] $($($selection)+)?
        }
    };
}

/// Creates `TALLY`, and the test that prints it, followed by `$last_line`.
#[doc(hidden)]
#[macro_export]
macro_rules! __tally {
    ($last_line:literal) => {
        static TALLY: ::std::sync::LazyLock<$crate::__Tally> =
            ::std::sync::LazyLock::new(::core::default::Default::default);

        // The harness starts the tests in alphabetical order, so this one is the last.
        #[test]
        fn what_was_not_tested() {
            TALLY.print(module_path!(), $last_line);
        }
    };
}

/// Creates the tests of the selected groups of `$sections`. Each passes its path to `$run`.
#[doc(hidden)]
#[macro_export]
macro_rules! __tests {
    ($run:ident $sections:tt only $($name:ident),+ $(,)?) => {
        $crate::__tests! { $run $sections [$($name)+] create omit }
    };
    ($run:ident $sections:tt $(except $($name:ident),+ $(,)?)?) => {
        $crate::__tests! { $run $sections [$($($name)+)?] omit create }
    };
    ($run:ident [$($wanted:ident)+] [$($name:ident)*] $if_named:ident $otherwise:ident) => {
        const _: () = {
            let _sections = [$(stringify!($wanted)),+];
            $(assert!(
                $crate::__is_group(stringify!($name), &_sections),
                concat!("`", stringify!($name), "` is not a group of this call: see `backend_tests!`")
            );)*
        };
        // A macro can compare two names only by making a pattern of one of them.
        macro_rules! __select_by_name {
            $(
                ($name $group:tt $cases:tt) => { $crate::__group! { $if_named $run $group $cases } };
                ($section:tt $name $cases:tt) => { $crate::__group! { $if_named $run $name $cases } };
            )*
            ($section:tt $group:tt $cases:tt) => { $crate::__group! { $otherwise $run $group $cases } };
        }
        macro_rules! __select_by_section {
            $(($wanted $group:tt $cases:tt) => { __select_by_name! { $wanted $group $cases } };)+
            ($section:tt $group:tt $cases:tt) => {};
        }
        $crate::__cases! { [$crate::__tests] __select_by_section }
    };
    ([$select:ident] $($section:ident { $($group:ident $cases:tt)* })*) => {
        $($($select! { $section $group $cases })*)*
    };
}

/// Creates or omits the module of one group.
#[doc(hidden)]
#[macro_export]
macro_rules! __group {
    (omit $($group:tt)*) => {};
    (create $run:ident in_a_busy_client {}) => {
        mod in_a_busy_client {
            use super::$run;
            $crate::__tests! { $run [conformance] only loss, past_loss, release }
        }
    };
    (create $run:ident $group:ident { $($case:ident $([$($need:tt)+])? $(($($tag:tt)+))?)* }) => {
        mod $group {$(
            #[test]
            fn $case() {
                super::$run(concat!(module_path!(), "::", stringify!($case)));
            }
        )*}
    };
}
