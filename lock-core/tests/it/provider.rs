//! `Locks` behind the trait `LockProvider`, and the options of a `LockSpec`.

use std::assert_matches;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::common::SECOND;
use lock_core::{
    GuardPolicy, LocalHandoff, Lock, LockError, LockName, LockOptions, LockProvider, LockSpec,
    Locks, Moment, RenewalPolicy, RetryPolicy,
};
use lock_testkit::Scripted;

fn both(backend: &Scripted) -> (Locks, Arc<dyn LockProvider>) {
    let locks = Locks::new(backend.clone())
        .with_prefix("shop:")
        .with_label("web-1")
        .with_ttl(10 * SECOND)
        .with_wait(2 * SECOND);
    (locks.clone(), Arc::new(locks))
}

#[test]
fn a_provider_gives_the_same_keys_as_locks() {
    fn key(name: impl LockName) -> String {
        let (locks, provider) = both(&Scripted::honest());
        let key = provider.lock(&name).key().clone();
        assert_eq!(&key, locks.lock(&name).key());
        assert_eq!(&key, locks.lock(LockSpec::new(&name).name()).key());
        assert_eq!(key.prefix(), "shop:");
        key.name().to_owned()
    }
    assert_eq!(key(("slot", "10:00")), "slot:10%3A00");
    assert_eq!(key("slot:10:00"), "slot:10:00");
    assert_eq!(key(format_args!("{{a}}:{}%", 7)), "{a}:7%");
}

#[tokio::test(start_paused = true)]
async fn an_invalid_name_gives_the_same_error_as_on_locks() {
    struct Fails;
    impl fmt::Display for Fails {
        fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
            Err(fmt::Error)
        }
    }
    let backend = Scripted::honest();
    let (locks, provider) = both(&backend);
    let long = "x".repeat(510);
    let names: [&dyn LockName; 4] = [&"", &long, &"a:fencelock:fence", &("order", Fails)];
    for name in names {
        let error = provider.lock(name).run(async |_| ()).await.unwrap_err();
        let expected = locks.run(name, async |_| ()).await.unwrap_err();
        assert_matches!(error, LockError::Invalid { .. });
        assert_eq!(error.to_string(), expected.to_string());
    }
    assert!(backend.calls().is_empty());
    assert_eq!(LockSpec::new(("order", Fails)).name(), "");
}

#[tokio::test(start_paused = true)]
async fn an_own_ttl_or_wait_leaves_the_other_options_alone() {
    let plain = LockSpec::new("k");
    for (spec, ttl, wait) in [
        (plain.clone(), 10, 2),
        (plain.clone().with_ttl(60 * SECOND), 60, 2),
        (plain.with_wait(5 * SECOND), 10, 5),
    ] {
        assert_eq!(spec.ttl().unwrap_or(10 * SECOND), ttl * SECOND);
        assert_eq!(spec.wait().unwrap_or(2 * SECOND), wait * SECOND);
        let (_, provider) = both(&Scripted::honest());
        let lock = provider.create_lock(spec);
        let guard = lock.acquire().await.unwrap();
        assert_eq!(guard.loss().ttl(), ttl * SECOND);
        let holder = lock.status().await.unwrap().unwrap();
        assert_eq!(holder.label.as_deref(), Some("web-1"));

        let start = Moment::now();
        let error = lock.acquire().await.unwrap_err();
        assert_matches!(error, LockError::TimedOut { .. });
        assert!(start.elapsed().abs_diff(wait * SECOND) < SECOND / 2);
    }
}

/// Calls the four closure calls on `$receiver`, and checks which of them wait for the lock `k`.
macro_rules! check_closure_calls {
    ($backend:ident, $receiver:ident $(, $name:literal)?) => {
        $backend.steal("shop:k", SECOND);
        assert!($receiver.try_run($($name,)? async |_| ()).await.unwrap_err().is_busy());
        assert_eq!($receiver.run($($name,)? async |_| 7).await.unwrap(), 7);
        $backend.steal("shop:k", SECOND);
        let tried = $receiver.try_with($($name,)? async |guard| guard.check()).await;
        assert!(tried.unwrap_err().is_busy());
        $receiver.with($($name,)? async |guard| guard.check()).await.unwrap();
        assert!($backend.entries().is_empty());
    };
}

#[tokio::test(start_paused = true)]
async fn a_dyn_provider_has_the_closure_calls_without_an_import() {
    let backend = Scripted::honest();
    let (_, provider) = both(&backend);
    check_closure_calls!(backend, provider, "k");
}

#[tokio::test(start_paused = true)]
async fn generic_code_has_the_closure_calls() {
    use lock_core::{LockExt, LockProviderExt};

    async fn check(backend: &Scripted, provider: impl LockProvider, lock: impl Lock) {
        assert_eq!(provider.lock("k").key(), lock.key());
        check_closure_calls!(backend, provider, "k");
        check_closure_calls!(backend, lock);
        let provider = Arc::new(provider);
        let lock = Arc::new(lock);
        assert_eq!(provider.lock("k").key(), lock.key());
        check_closure_calls!(backend, provider, "k");
        check_closure_calls!(backend, lock);
    }
    let backend = Scripted::honest();
    let (locks, provider) = both(&backend);
    check(&backend, locks.clone(), locks.lock("k")).await;
    check(&backend, Arc::clone(&provider), provider.lock("k")).await;
}

#[test]
fn each_setter_of_a_spec_has_the_same_effect_as_on_a_lock() {
    let (locks, _) = both(&Scripted::honest());
    let lock = || locks.lock("k").permits(2);
    macro_rules! check {
        ($($setters:tt)*) => {
            let applied = LockSpec::new("k")$($setters)*.apply_to(lock());
            assert_eq!(format!("{applied:?}"), format!("{:?}", lock()$($setters)*));
        };
    }
    let counted = RetryPolicy::every(SECOND).max_retries(3);
    let limited = RetryPolicy::default().give_up_after(9 * SECOND);
    let options = || LockOptions::default().with_recheck(5 * SECOND);
    check!();
    check!(.shared());
    check!(.shared().permits(1));
    check!(.with_ttl(SECOND).with_label("other").with_key_in_logs(true));
    check!(.with_renewal(RenewalPolicy::default().hold_at_most(SECOND)));
    check!(.with_guard(GuardPolicy::LeaveToExpire).with_local_handoff(LocalHandoff::never()));
    check!(.with_op_timeout(SECOND).with_min_validity(3 * SECOND));
    check!(.with_retry(counted));
    check!(.with_wait(SECOND).with_retry(counted));
    check!(.with_wait(SECOND).with_retry(limited));
    check!(.with_retry(limited).with_wait(SECOND));
    check!(.with_retry(limited).with_retry(counted));
    check!(.with_ttl(SECOND).with_options(options()));
    check!(.with_options(options()).with_ttl(SECOND));
}

#[test]
fn a_spec_reports_its_ttl_and_wait_however_they_were_set() {
    let spec = || LockSpec::new("k");
    let retry = RetryPolicy::default();
    assert_eq!(spec().with_retry(retry).wait(), None);
    let forever = spec().with_retry(retry.wait_forever());
    assert_eq!(forever.wait(), Some(Duration::MAX));
    let options = LockOptions::default().with_ttl(SECOND).with_wait(SECOND);
    let replaced = spec().with_options(options);
    assert_eq!([replaced.ttl(), replaced.wait()], [Some(SECOND); 2]);
    // The expectations of mocks compare specs.
    assert_eq!(
        spec().with_ttl(SECOND).with_wait(SECOND),
        spec().with_wait(SECOND).with_ttl(SECOND)
    );
}

#[tokio::test(start_paused = true)]
async fn a_provider_that_renames_locks_keeps_their_options() {
    #[derive(Debug)]
    struct Tenant(Arc<dyn LockProvider>);

    impl LockProvider for Tenant {
        fn create_lock(&self, spec: LockSpec) -> Arc<dyn Lock> {
            let name = format!("acme:{}", spec.name());
            self.0.create_lock(spec.with_name(name))
        }
    }

    let backend = Scripted::honest();
    let tenant = Tenant(both(&backend).1);
    let renewal = RenewalPolicy::default().hold_at_most(60 * SECOND);
    let retry = RetryPolicy::default().wait_forever();
    let spec = LockSpec::new("k").with_renewal(renewal).with_retry(retry);
    backend.steal("shop:acme:k", 100 * SECOND);
    let guard = tenant.create_lock(spec).acquire().await.unwrap();
    assert_eq!(guard.key().as_str(), "shop:acme:k");
    assert_eq!(guard.lost().await, lock_core::LossReason::HeldTooLong);
}

/// A glob import brings all traits into scope. They must not hide the methods of the types.
#[tokio::test(start_paused = true)]
async fn the_traits_do_not_change_what_a_call_on_a_concrete_type_means() {
    use lock_core::*;

    let locks = Arc::new(lock_core::Locks::new(Scripted::honest()));
    let lock: Arc<DistributedLock> = Arc::new(locks.lock("k"));
    assert_eq!(lock.run(async |_| 7).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_a_provider_apply_a_spec() {
    let locks = Locks::new(lock_testkit::HonestStore::default());
    let provider: &dyn LockProvider = &locks;
    let spec = || LockSpec::new("export").permits(2).with_label("web-1");
    let _first = provider.lock(spec()).try_acquire().await.unwrap();
    let read_holder = async |_: &_| locks.lock("export").status().await.unwrap().unwrap();
    let holder = provider.try_run(spec(), read_holder).await.unwrap();
    assert_eq!(holder.label.as_deref(), Some("web-1"));
    assert_eq!(holder.others, 1);
}
