//! The macro, and the fallbacks with which it finds out what a backend implements.
//!
//! A generic function cannot ask whether a type implements a trait. A macro knows the concrete
//! type, so it calls an inherent method that exists only for some types. For all others, the call
//! resolves to a trait's method of the same name. That also keeps `lock-record` out of this crate's
//! dependencies.

use std::future::{Ready, ready};
use std::sync::Arc;

use lock_core::backend::kit::RecordFacts;
use lock_core::{BackendError, ForceRelease};

/// The items of `backend_tests!` that only a [`TcpFixture`](crate::TcpFixture) needs.
#[doc(hidden)]
#[macro_export]
macro_rules! __server {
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

        fn run_on_server(test: &'static str) {
            TALLY.count(|| SUITE.run(test));
        }

        #[test]
        fn report() {
            SUITE.print_report();
        }

        $crate::__tally! {
            "Not tested: failovers, several addresses, backups, credentials and extreme latency. \
For these, implement `lock_testkit::deployment::Deployment`.\n"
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
