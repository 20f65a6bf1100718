//! The calls of a lock and of a set that are kept after their work.

use std::assert_matches;
use std::future::pending;

use crate::common::{HOUR, MS, SECOND};
use lock_core::{Capabilities, LockError, Locks};
use lock_testkit::Scripted;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

#[derive(Debug, Clone, Copy)]
enum Method {
    With,
    TryWith,
    Run,
    TryRun,
}

#[derive(Debug, Clone, Copy)]
struct Call {
    method: Method,
    is_set: bool,
    is_shared: bool,
}

fn calls() -> impl Iterator<Item = Call> {
    let methods = [Method::With, Method::TryWith, Method::Run, Method::TryRun];
    methods.into_iter().flat_map(|method| {
        [false, true].map(|is_set| Call {
            method,
            is_set,
            is_shared: false,
        })
    })
}

impl Call {
    /// Runs `work` under the lock `k`, which is kept for an hour.
    async fn on(
        self,
        backend: Scripted,
        work: impl Future<Output = Result<(), LockError>>,
    ) -> Result<(), LockError> {
        macro_rules! call {
            ($lock:expr) => {{
                let lock = if self.is_shared {
                    $lock.shared()
                } else {
                    $lock
                };
                let kept = lock.keep_for(HOUR).with_ttl(3 * SECOND);
                match self.method {
                    Method::With => kept.with(async |_| work.await).await,
                    Method::TryWith => kept.try_with(async |_| work.await).await,
                    Method::Run => kept.run(async |_| work.await.unwrap()).await,
                    Method::TryRun => kept.try_run(async |_| work.await.unwrap()).await,
                }
            }};
        }
        let locks = Locks::new(backend);
        if self.is_set {
            call!(locks.all(["k"]))
        } else {
            call!(locks.lock("k"))
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_kept_after_a_success_and_only_try_calls_do_not_wait_for_it() {
    for call in calls() {
        let backend = Scripted::honest();
        call.on(backend.clone(), async { Ok(()) }).await.unwrap();
        assert!(backend.entries()["k"].remaining > HOUR - SECOND, "{call:?}");
        let error = call.on(backend, pending()).await.unwrap_err();
        let waits = matches!(call.method, Method::With | Method::Run);
        assert!(error.is_busy(), "{call:?}: {error}");
        assert_eq!(matches!(error, LockError::TimedOut { .. }), waits);
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_body_releases_the_lock() {
    for call in calls().filter(|call| matches!(call.method, Method::With | Method::TryWith)) {
        let backend = Scripted::honest();
        let work = async { Err(LockError::invalid("work", "it fails")) };
        call.on(backend.clone(), work).await.unwrap_err();
        assert!(backend.entries().is_empty(), "{call:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_call_releases_the_lock() {
    for call in calls() {
        // During the attempt, and during the body.
        for after in [MS, SECOND] {
            let backend = Scripted::honest().with_latency(10 * MS);
            let dropped = timeout(after, call.on(backend.clone(), pending()));
            dropped.await.unwrap_err();
            sleep(100 * MS).await;
            assert!(backend.entries().is_empty(), "{call:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_releases_the_lock() {
    for call in calls() {
        let backend = Scripted::honest();
        let work = async { panic!("a body that panics") };
        let task = Handle::current().spawn(call.on(backend.clone(), work));
        assert!(task.await.unwrap_err().is_panic());
        sleep(20 * MS).await;
        assert!(backend.entries().is_empty(), "{call:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_cannot_be_kept_fails_before_any_request() {
    for mut call in calls() {
        let backend = Scripted::honest().with_capabilities(Capabilities::new());
        let error = call.on(backend.clone(), pending()).await.unwrap_err();
        assert_matches!(error, LockError::Unsupported { .. });
        call.is_shared = true;
        let error = call.on(backend.clone(), pending()).await.unwrap_err();
        assert!(error.to_string().starts_with("invalid keep_for"), "{error}");
        assert!(backend.calls().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn the_advice_for_unlimited_permits_can_be_followed() {
    let locks = Locks::new(Scripted::honest());
    let call = async |permits| {
        let lock = locks.lock("k").permits(permits).keep_for(HOUR);
        lock.try_run(async |_| ()).await
    };
    let error = call(u32::MAX).await.unwrap_err().to_string();
    assert!(error.ends_with("fewer than u32::MAX permits"), "{error}");
    call(u32::MAX - 1).await.unwrap();
}
