//! The routes of the example `shop`, as axum handlers that depend only on the traits.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use fencelock::{LockError, LockProvider, LockSpec, Locks, RenewalPolicy, RetryPolicy, locked};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

type Provider = State<Arc<dyn LockProvider>>;
type Reply = Result<&'static str, Refusal>;

#[derive(Debug, PartialEq)]
enum Refusal {
    Busy,
    Failed,
}

impl From<LockError> for Refusal {
    fn from(error: LockError) -> Self {
        if error.is_busy() {
            Self::Busy
        } else {
            Self::Failed
        }
    }
}

impl axum::response::IntoResponse for Refusal {
    fn into_response(self) -> axum::response::Response {
        format!("{self:?}").into_response()
    }
}

async fn work() -> &'static str {
    sleep(2 * SECOND).await;
    "done"
}

async fn process_payment(State(locks): Provider, Path(id): Path<u64>) -> Reply {
    let spec = LockSpec::new(("payment", id)).with_ttl(10 * SECOND);
    let guard = locks.lock(spec).try_acquire().await?;
    Ok(guard.spawn(async |_guard| work().await).await?)
}

async fn decrease_stock(State(locks): Provider, Path(id): Path<u64>) -> Reply {
    let retry = RetryPolicy::every(SECOND / 10).max_retries(5);
    let spec = LockSpec::new(("stock", id)).with_retry(retry);
    locks.with(spec, async |_guard| Ok(work().await)).await
}

async fn refresh_cache(State(locks): Provider, Path(id): Path<u64>) -> Reply {
    let refresh = locks.try_with(("cache", id), async |_guard| Ok(work().await));
    refresh.await
}

#[locked("report:daily:{id}", wait = "1s", locks = locks)]
async fn daily_report(State(locks): Provider, Path(id): Path<u64>) -> Reply {
    Ok(work().await)
}

async fn user_report(State(locks): Provider, Path(id): Path<u64>) -> Reply {
    let spec = LockSpec::new(("report", "user", id)).with_ttl(SECOND);
    let lock = locks.create_lock(spec.with_renewal(RenewalPolicy::never()));
    lock.try_with(async |guard| {
        guard.extend(5 * SECOND).await?;
        Ok(work().await)
    })
    .await
}

async fn schedule_task(State(locks): Provider, Path(id): Path<u64>) -> Reply {
    #[locked("task:{id}", wait = "0s", on_busy = "skip", locks = locks)]
    async fn schedule(locks: &dyn LockProvider, id: u64) -> Result<Option<&'static str>, Refusal> {
        Ok(Some(work().await))
    }

    Ok(schedule(&*locks, id).await?.unwrap_or("skipped"))
}

async fn rate_limit(State(locks): Provider, Path(id): Path<u64>) -> Reply {
    let lock = locks.create_lock(LockSpec::new(("rate", id)).with_ttl(5 * SECOND));
    lock.try_acquire().await?.leave_to_expire();
    Ok("done")
}

async fn process_batch(State(locks): Provider, Path(id): Path<u64>) -> Reply {
    let renewal = RenewalPolicy::default().hold_at_most(600 * SECOND);
    let lock = locks.create_lock(LockSpec::new(("batch", id)).with_renewal(renewal));
    match lock.try_run(async |_guard| work().await).await {
        Err(error) if error.is_busy() => Ok("already_processing"),
        result => Ok(result?),
    }
}

async fn lock_status(State(locks): Provider, Path(key): Path<String>) -> Reply {
    let holder = locks.lock(&key).status().await?;
    Ok(holder.map_or("free", |_| "held"))
}

#[tokio::test(start_paused = true)]
async fn each_route_gives_a_concurrent_request_its_response() {
    let locks = Locks::new(crate::store());
    let provider: Provider = State(Arc::new(locks));
    macro_rules! check {
        ($($route:ident => $second:expr,)+) => {$(
            let _: Router<_> = Router::new().route("/{id}", post($route));
            let request = || $route(provider.clone(), Path(7));
            let replies = tokio::join!(request(), async {
                sleep(SECOND / 10).await;
                request().await
            });
            assert_eq!(replies, (Ok("done"), $second), stringify!($route));
        )+};
    }
    check! {
        process_payment => Err(Refusal::Busy),
        decrease_stock => Err(Refusal::Busy),
        refresh_cache => Err(Refusal::Busy),
        daily_report => Err(Refusal::Busy),
        user_report => Err(Refusal::Busy),
        schedule_task => Ok("skipped"),
        process_batch => Ok("already_processing"),
        rate_limit => Err(Refusal::Busy),
    }
    let _: Router<_> = Router::new().route("/{key}", get(lock_status));
    let status = |key: &str| lock_status(provider.clone(), Path(key.to_owned()));
    assert_eq!(status("rate:7").await, Ok("held"));
    assert_eq!(status("batch:7").await, Ok("free"));
}

#[tokio::test]
async fn a_function_that_returns_a_lock_error_can_connect() {
    async fn provider(url: &str) -> Result<Arc<dyn LockProvider>, LockError> {
        Ok(Arc::new(fencelock::connect(url).await?))
    }

    assert!(provider("memory://").await.is_ok());
    let error = provider("unknown://").await.unwrap_err();
    assert_matches!(error, LockError::Store { .. });
}
