//! A web shop of several processes. Each route shows a different response to a busy lock.
//!
//! ```sh
//! # One process, with locks in memory:
//! LOCK_URL=memory:// cargo run --example shop
//! # Several processes, on files, redis-rs, fred or PostgreSQL. They must also share a directory:
//! export LOCK_SHOP_DIR=/tmp/shop
//! LOCK_URL=file:///tmp/shop/locks PORT=3000 cargo run --features files --example shop
//! LOCK_URL=redis://127.0.0.1:6379 PORT=3001 cargo run --features redis --example shop
//! LOCK_URL=fred+redis://127.0.0.1:6379 PORT=3002 cargo run --features fred --example shop
//! LOCK_URL=postgres://app@127.0.0.1/shop PORT=3003 cargo run --features postgres --example shop
//!
//! curl -i -X POST localhost:3000/process-payment/7
//! curl -i -X POST 'localhost:3000/inventory/decrease/mug?quantity=3'
//! curl -i localhost:3000/locks/stock:mug
//! ```
//!
//! | Route | Response while the lock is busy |
//! |---|---|
//! | `POST /process-payment/{order_id}` | 409 immediately, with `Retry-After` |
//! | `POST /inventory/decrease/{product_id}?quantity=` | 503 after five more attempts; 400 if the stock is too small |
//! | `POST /cache/refresh/{key}` | 503 immediately |
//! | `POST /reports/daily/{date}` | 503 after a second |
//! | `POST /reports/user/{user_id}` | 503 immediately; the holder extends its lock for each part |
//! | `POST /tasks/schedule/{task_id}` | `"skipped"` |
//! | `POST /api/rate-limit/{user_id}` | 429: the lock is left to expire, so a user has one call in 5 s |
//! | `POST /batch/process` | `"already_processing"` |
//! | `GET /locks/{key}` | the holder of this lock, and the remaining time |
//!
//! Payments, stock and sales are plain files that only the locks protect. With `--without-lock`,
//! orders are paid twice and more is sold than there was. The example `fenced_file` shows how a
//! file can also reject late writes.
//!
//! To port a hand-written lock class from Python, replace its parts like this:
//!
//! | Python | fencelock |
//! |---|---|
//! | `DistributedLock(redis, name, timeout, retry_times, retry_delay)` | `locks.lock(name).with_retry(RetryPolicy::every(delay).max_retries(times))` |
//! | a `timeout` that covers the longest work | `with_renewal(RenewalPolicy::default().hold_at_most(timeout))`. Keep the default ttl, because a crash blocks the lock for one ttl |
//! | `acquire(blocking=False)`, and then HTTP 409 | `try_acquire()` |
//! | `auto_renewal=True` | the default |
//! | `async with` | `lock.with(closure)` |
//! | a function that locks on a global client | `locks.install_global()?` in `main`, and then `with_lock(name, closure)` |
//! | a decorator with a name and a timeout | `#[locked("report:{date}")]`, with `hold_at_most` on its `Locks` |
//! | deliberately not releasing | `guard.leave_to_expire()`, or `guard.keep_for(period)` for work that runs once per period |
//! | code without async | `fencelock::blocking` |

#[path = "shop/files.rs"]
mod files;

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use fencelock::{Connector, LockError, LockGuard, Locks, RenewalPolicy, RetryPolicy, locked};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use files::Files;

const HELP: &str = "\
A web shop of several processes that share locks.

Usage: shop [--without-lock]

  --without-lock   use no locks, to see what goes wrong
  -h, --help       this text

Environment:
  PORT             the port on 127.0.0.1; 0 for any. Default: 3000
  LOCK_URL         redis://.., valkey://.. or postgres://.. for locks on a server, and
                   fred+redis://.. to use fred. file:///directory for the processes of
                   this machine. Three or five URLs, with spaces between them, for a
                   quorum. memory:// for a single process. Required
  LOCK_SHOP_DIR    the directory for payments, stock and sales. Default: a new
                   directory, removed at the end
  LOCK_SHOP_STOCK  the initial stock of each product. Default: 100
  LOCK_SHOP_WORK   the milliseconds that each piece of work takes. Default: 100";

/// How soon a client should try again: the work of most routes is done by then.
const USUAL_WAIT: Duration = Duration::from_secs(1);

/// Work that takes longer than this is cancelled, so that a route that hangs gives up its lock.
const LONGEST_WORK: Duration = Duration::from_secs(300);

type Result<T, E = Refusal> = std::result::Result<T, E>;
type Reply = Result<Json<Value>>;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    match arguments()? {
        Some(without_lock) => serve(without_lock).await,
        None => {
            println!("{HELP}");
            Ok(())
        }
    }
}

/// Serves until Ctrl-C or SIGTERM.
pub(crate) async fn serve(without_lock: bool) -> Result<(), Box<dyn Error + Send + Sync>> {
    let number = |name, default| std::env::var(name).map_or(Ok(default), |value| value.parse());
    let port = number("PORT", 3000)?.try_into()?;
    let shop = Arc::new(Shop {
        locks: connect()
            .await?
            .with_label(format!("shop-{}", std::process::id()))
            .with_renewal(RenewalPolicy::default().hold_at_most(LONGEST_WORK)),
        files: Files::open(number("LOCK_SHOP_STOCK", 100)?)?,
        work: Duration::from_millis(number("LOCK_SHOP_WORK", 100)?),
        without_lock,
        requests: AtomicU64::new(0),
    });
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    println!("listening on {}", listener.local_addr()?);
    axum::serve(listener, routes(Arc::clone(&shop)))
        .with_graceful_shutdown(stop_signal())
        .await?;
    // Other processes get these locks now, and not only when their ttl is over.
    shop.locks.stop(Duration::from_secs(20)).await;
    Ok(())
}

/// Ready after Ctrl-C or SIGTERM, which supervisors of services send.
async fn stop_signal() {
    #[cfg(unix)]
    let supervisor = async {
        use tokio::signal::unix::{SignalKind, signal};
        match signal(SignalKind::terminate()) {
            Ok(mut terminate) => terminate.recv().await,
            Err(_) => std::future::pending().await,
        }
    };
    #[cfg(not(unix))]
    let supervisor = std::future::pending::<()>();
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = supervisor => {}
    }
}

/// Whether to use no locks; `None` for `--help`.
fn arguments() -> Result<Option<bool>, lexopt::Error> {
    let mut without_lock = false;
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            lexopt::Arg::Long("without-lock") => without_lock = true,
            lexopt::Arg::Long("help") | lexopt::Arg::Short('h') => return Ok(None),
            _ => return Err(argument.unexpected()),
        }
    }
    Ok(Some(without_lock))
}

/// Connects at the first call, so that the shop can start before its servers.
async fn connect() -> Result<Locks, Box<dyn Error + Send + Sync>> {
    let url = std::env::var("LOCK_URL")
        .map_err(|_| "set LOCK_URL to the store of the locks, or to memory:// for one process")?;
    let store = Connector::new(url).connect_lazy()?;
    // In production, a migration does this. A server that is down now must be set up already.
    if let Err(error) = store.set_up().await {
        eprintln!("{error}");
    }
    Ok(store.locks())
}

fn routes(shop: Arc<Shop>) -> Router {
    Router::new()
        .route("/process-payment/{order_id}", post(process_payment))
        .route("/inventory/decrease/{product_id}", post(decrease_stock))
        .route("/cache/refresh/{key}", post(refresh_cache))
        .route("/reports/daily/{date}", post(daily_report))
        .route("/reports/user/{user_id}", post(user_report))
        .route("/tasks/schedule/{task_id}", post(schedule_task))
        .route("/api/rate-limit/{user_id}", post(rate_limit))
        .route("/batch/process", post(process_batch))
        .route("/locks/{key}", get(lock_status))
        .with_state(shop)
}

// The routes.

/// Pays once. A second request does not wait, because the payment is in progress.
///
/// A client that disconnects cancels this handler. That is safe here, because the payment is one
/// write. For a payment of several steps, spawn the work as `payment.rs` does.
async fn process_payment(State(shop): State<Arc<Shop>>, Path(order_id): Path<String>) -> Reply {
    let order = plain(&order_id)?;
    let lock = shop
        .locks()
        .lock(("payment", order))
        .with_ttl(Duration::from_secs(10));
    let guard = lock
        .try_acquire()
        .await
        .map_err(busy_is(StatusCode::CONFLICT))?;
    let mut is_paid = false;
    let pay = async {
        if shop
            .files
            .lines("payments")?
            .iter()
            .any(|paid| paid == order)
        {
            return Ok("already_paid");
        }
        shop.work().await;
        shop.files.append("payments", order)?;
        is_paid = true;
        Ok::<_, Refusal>("paid")
    };
    // Cancelled if the lock is lost. A loss just after the payment does not undo it.
    let outcome = guard.run(pay).await;
    let status = if is_paid { "paid" } else { outcome?? };
    let token = guard.fencing_token().map(u64::from);
    if let Err(lost) = release(guard).await {
        eprintln!("check whether order {order:?} was paid twice: {lost}");
    }
    Ok(Json(
        json!({ "order_id": order, "status": status, "fencing_token": token }),
    ))
}

/// Reads the stock, works, and writes the new stock.
async fn decrease_stock(
    State(shop): State<Arc<Shop>>,
    Path(product_id): Path<String>,
    Query(query): Query<HashMap<String, String>>,
) -> Reply {
    let product = plain(&product_id)?;
    let quantity = query
        .get("quantity")
        .and_then(|quantity| quantity.parse().ok());
    let quantity: u64 = quantity.filter(|quantity| *quantity > 0).ok_or_else(|| {
        Refusal::new(
            StatusCode::BAD_REQUEST,
            "quantity is a whole number above 0",
        )
    })?;
    let lock = shop.locks().lock(("stock", product));
    let lock = lock.with_retry(RetryPolicy::every(Duration::from_millis(100)).max_retries(5));
    lock.with(async |_guard| {
        let stock = shop.files.stock(product)?;
        shop.work().await;
        let left = stock.checked_sub(quantity).ok_or_else(|| {
            Refusal::new(
                StatusCode::BAD_REQUEST,
                format!("there are only {stock} left"),
            )
        })?;
        shop.files.set_stock(product, left)?;
        shop.files
            .append("sales", &format!("{product} {quantity}"))?;
        Ok(Json(
            json!({ "product_id": product, "sold": quantity, "left": left }),
        ))
    })
    .await
}

/// One refresh at a time is enough.
async fn refresh_cache(State(shop): State<Arc<Shop>>, Path(key): Path<String>) -> Reply {
    let lock = shop
        .locks()
        .lock(("cache", &key))
        .with_retry(RetryPolicy::never());
    lock.with(async |_guard| {
        shop.work().await;
        Ok(Json(json!({ "key": key, "status": "refreshed" })))
    })
    .await
}

/// The attribute takes the lock, runs the function and releases the lock.
#[locked("report:daily:{date}", wait = "1s", locks = shop.locks())]
async fn daily_report(State(shop): State<Arc<Shop>>, Path(date): Path<String>) -> Reply {
    shop.work().await;
    Ok(Json(json!({ "date": date, "status": "written" })))
}

/// Not renewed in the background: the lock is extended before each part of the report.
async fn user_report(State(shop): State<Arc<Shop>>, Path(user_id): Path<String>) -> Reply {
    let lock = shop
        .locks()
        .lock(("report", "user", &user_id))
        .with_ttl(Duration::from_secs(10));
    let guard = lock
        .with_renewal(RenewalPolicy::never())
        .try_acquire()
        .await?;
    let before = guard.remaining();
    for _part in 0..3 {
        guard.extend(Duration::from_secs(5)).await?;
        guard.run(shop.work()).await?;
    }
    let (before, after) = (before.as_millis(), guard.remaining().as_millis());
    release(guard).await?;
    Ok(Json(
        json!({ "user_id": user_id, "status": "written", "remaining_ms": [before, after] }),
    ))
}

/// A second request has nothing to do.
async fn schedule_task(State(shop): State<Arc<Shop>>, Path(task_id): Path<String>) -> Reply {
    #[locked("task:{task_id}", wait = "0s", on_busy = "skip", locks = shop.locks())]
    async fn schedule(shop: &Shop, task_id: &str) -> Result<Option<&'static str>> {
        shop.work().await;
        Ok(Some("scheduled"))
    }

    let status = schedule(&shop, &task_id).await?.unwrap_or("skipped");
    Ok(Json(json!({ "task_id": task_id, "status": status })))
}

/// Allows one call in five seconds: the lock is never released, and expires.
async fn rate_limit(State(shop): State<Arc<Shop>>, Path(user_id): Path<String>) -> Reply {
    let lock = shop
        .locks()
        .lock(("rate", &user_id))
        .with_ttl(Duration::from_secs(5));
    let guard = lock.try_acquire().await.map_err(|error| {
        // Exactly when the next call is allowed.
        let retry_after = error.holder().and_then(|holder| holder.remaining);
        Refusal {
            retry_after,
            ..busy_is(StatusCode::TOO_MANY_REQUESTS)(error)
        }
    })?;
    guard.leave_to_expire();
    Ok(Json(json!({ "user_id": user_id, "status": "allowed" })))
}

/// Fails only if the lock was lost. A release that fails is retried in the background.
async fn release(guard: LockGuard) -> Result<(), LockError> {
    match guard.release().await {
        Err(error) if error.is_lost() => Err(error),
        _ => Ok(()),
    }
}

async fn process_batch(State(shop): State<Arc<Shop>>) -> Reply {
    let guard = match shop.locks().lock("batch").try_acquire().await {
        Err(error) if error.is_busy() => {
            return Ok(Json(json!({ "status": "already_processing" })));
        }
        taken => taken?,
    };
    guard.run(shop.work()).await?;
    release(guard).await?;
    Ok(Json(json!({ "status": "processed" })))
}

async fn lock_status(State(shop): State<Arc<Shop>>, Path(key): Path<String>) -> Reply {
    let holder = shop.locks.lock(&key).status().await?;
    Ok(Json(json!({
        "key": key,
        "held": holder.is_some(),
        "holder": holder.as_ref().and_then(|holder| holder.label.clone()),
        "remaining_ms": holder.as_ref().and_then(|holder| holder.remaining).map(|left| left.as_millis()),
        "fencing_token": holder.and_then(|holder| holder.fencing).map(u64::from),
    })))
}

// Shared by the routes.

struct Shop {
    locks: Locks,
    files: Files,
    work: Duration,
    without_lock: bool,
    requests: AtomicU64,
}

impl Shop {
    fn locks(&self) -> Locks {
        let locks = self.locks.clone();
        if self.without_lock {
            // Each request has locks of its own, so they are never busy.
            let request = self.requests.fetch_add(1, Ordering::Relaxed);
            return locks.with_prefix(format!("{}-{request}:", std::process::id()));
        }
        locks
    }

    /// Takes some time, between reading and writing.
    async fn work(&self) {
        tokio::time::sleep(self.work).await;
    }
}

/// Checks a name that becomes part of a file name.
fn plain(name: &str) -> Result<&str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if name.len() > 64 || !name.chars().all(is_plain) {
        let advice = "use up to 64 letters, digits, - and _ as a name";
        return Err(Refusal::new(StatusCode::BAD_REQUEST, advice));
    }
    Ok(name)
}

/// An error response.
struct Refusal {
    status: StatusCode,
    message: String,
    retry_after: Option<Duration>,
}

impl Refusal {
    fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            retry_after: None,
        }
    }
}

/// Sets the status for a busy lock. Without it, that is 503.
fn busy_is(status: StatusCode) -> impl FnOnce(LockError) -> Refusal {
    move |error| {
        let is_busy = error.is_busy();
        let mut refusal = Refusal::from(error);
        if is_busy {
            refusal.status = status;
        }
        refusal
    }
}

impl From<LockError> for Refusal {
    fn from(error: LockError) -> Self {
        if let Some(holder) = error.holder() {
            // `remaining` is when the lock ends if its holder dies, so it is only an upper limit.
            let left = holder.remaining.unwrap_or(USUAL_WAIT);
            return Self {
                retry_after: Some(left.min(USUAL_WAIT)),
                ..Self::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
            };
        }
        if let LockError::Invalid { .. } = error {
            return Self::new(StatusCode::BAD_REQUEST, error.to_string());
        }
        // For the log only: it can name the server.
        eprintln!("{error}");
        match error {
            LockError::Lost { .. } => Self::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "cancelled, because the lock was lost",
            ),
            _ => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the locks are not available",
            ),
        }
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(json!({ "error": self.message }))).into_response();
        if let Some(retry_after) = self.retry_after {
            // Rounded up, so that the client does not come back too early.
            let seconds = retry_after.as_millis().div_ceil(1000).max(1);
            let seconds = u64::try_from(seconds).unwrap_or(u64::MAX);
            response
                .headers_mut()
                .insert(header::RETRY_AFTER, seconds.into());
        }
        response
    }
}
