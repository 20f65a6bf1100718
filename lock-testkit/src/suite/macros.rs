//! The macro, and the fallbacks with which it finds out what a backend implements.
//!
//! A generic function cannot ask whether a type implements a trait. A macro knows the concrete
//! type, so it calls an inherent method that exists only for some types. For all others, the call
//! resolves to a trait's method of the same name. That also keeps `lock-record` out of this crate's
//! dependencies.

use std::future::{Ready, ready};
use std::sync::Arc;

use lock_core::{BackendError, ForceRelease};

use super::profile::RecordFacts;

/// Creates a `#[test]` for each case that a store behind a TCP port should pass, for a
/// [`TcpFixture`](crate::TcpFixture). Use it once per module.
///
/// | Tests | What they run |
/// |---|---|
/// | `contract` | `RecordBackend::check_contract`, if the backend is a `RecordBackend` |
/// | a module for each promise | the [conformance cases](crate::cases) |
/// | `extended` | all [extended cases](crate::extended) |
/// | `interruptions`, `connections`, `late_copies`, `distance`, `slowness`, `capacity`, `silence` | these [deployment topics](crate::deployment) |
/// | `report` | lists each test, and whether it applies. Run it with `--nocapture` |
/// | `what_was_not_tested` | waits for the other tests, and prints what did not apply and what to add for it |
///
/// The store declares no gaps. The kit takes them from the backend's capabilities, and tries each
/// hook once. A failed test prints the rule that it checks, and the usual cause.
///
/// **Warning:** A later version of this crate may add cases that your store fails.
#[macro_export]
macro_rules! backend_tests {
    ($fixture:ty) => {
        #[allow(unused_imports, reason = "only some backends need the fallbacks")]
        static SUITE: $crate::__suite::Suite = {
            use $crate::__suite::{NoOperator as _, NoRecordBackend as _};
            $crate::__suite::Suite::new($crate::__suite::Store::new::<$fixture>(
                |port| {
                    Box::pin(async move {
                        let backend = <$fixture as $crate::TcpFixture>::connect(port).await?;
                        Ok($crate::__suite::Concrete(backend).into_operator())
                    })
                },
                |port| {
                    Box::pin(async move {
                        let backend = <$fixture as $crate::TcpFixture>::connect(port).await?;
                        backend.__record_facts().await
                    })
                },
                |port| {
                    Box::pin(async move {
                        let backend = <$fixture as $crate::TcpFixture>::connect(port).await?;
                        Ok(backend.__contract_violation().await)
                    })
                },
            ))
        };

        $crate::__suite_tests! { contract: the_record_store_keeps_its_contract }
        $crate::for_each_case! { [$crate::__suite_tests] }
        $crate::__all_extended_cases! { [$crate::__suite_tests] }
        $crate::__suite_topics! { [$crate::__suite_tests] }

        #[test]
        fn report() {
            SUITE.print_report();
        }

        // The harness starts the tests in alphabetical order, so this one is the last.
        #[test]
        fn what_was_not_tested() {
            SUITE.print_untested();
        }
    };
}

/// Passes the deployment topics that need only a server and a client to a macro.
#[doc(hidden)]
#[macro_export]
macro_rules! __suite_topics {
    ([$($callback:tt)+]) => {
        $crate::__deployment_topic! { [$($callback)+] interruptions }
        $crate::__deployment_topic! { [$($callback)+] connections }
        $crate::__deployment_topic! { [$($callback)+] late_copies }
        $crate::__deployment_topic! { [$($callback)+] distance }
        $crate::__deployment_topic! { [$($callback)+] slowness }
        $crate::__deployment_topic! { [$($callback)+] capacity }
        $crate::__deployment_topic! { [$($callback)+] silence }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __suite_tests {
    ([] $($group:ident { $($case:ident $([$($need:ident)+])?)* })*) => {
        $($crate::__suite_tests! { $group: $($case)* })*
    };
    ($group:ident: $($case:ident)*) => {
        mod $group {
            $(
                #[test]
                fn $case() {
                    super::SUITE.run(concat!(module_path!(), "::", stringify!($case)));
                }
            )*
        }
    };
}

/// A backend of a type that the macro knows.
#[derive(Debug)]
pub struct Concrete<B>(pub B);

impl<B: ForceRelease> Concrete<B> {
    /// The backend, as an operator.
    pub fn into_operator(self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.0))
    }
}

/// The fallback for a backend without [`ForceRelease`].
pub trait NoOperator: Sized {
    /// There is no operator.
    fn into_operator(self) -> Option<Arc<dyn ForceRelease>> {
        None
    }
}

impl<B> NoOperator for Concrete<B> {}

/// The fallback for the hidden methods of `RecordBackend`.
pub trait NoRecordBackend {
    /// There is no record store to describe.
    fn __record_facts(&self) -> Ready<Result<Option<RecordFacts>, BackendError>> {
        ready(Ok(None))
    }

    /// There is no record store to check.
    fn __contract_violation(&self) -> Ready<Option<String>> {
        ready(None)
    }
}

impl<B> NoRecordBackend for B {}
