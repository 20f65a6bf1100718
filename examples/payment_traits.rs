//! The payment routes of a service that depends only on the traits, with their tests:
//! `cargo test --example payment_traits --features mock`.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::{Router, http::StatusCode, routing::post};
use fencelock::{LockError, LockProvider, LockSpec, RenewalPolicy, locked};
use tokio::sync::Mutex;

/// A payment that takes longer than this is cancelled, and gives up its lock.
const LONGEST_PAYMENT: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Shop {
    locks: Arc<dyn LockProvider>,
    /// The paid orders. A real service has them in its database.
    paid: Arc<Mutex<HashSet<u64>>>,
}

/// In `main`, pass `Arc::new(locks.clone())`, and keep `locks` for `stop`.
pub fn router(locks: Arc<dyn LockProvider>) -> Router {
    Router::new()
        .route("/orders/{order}/payment", post(pay).get(status))
        .route("/orders/{order}/refund", post(refund))
        .with_state(Shop::new(locks))
}

/// Pays an order, unless another request is paying it.
async fn pay(State(shop): State<Shop>, Path(order): Path<u64>) -> StatusCode {
    let lock = shop.locks.lock(payment_lock(order));
    let guard = match lock.try_acquire().await {
        Ok(guard) => guard,
        Err(error) => return status_of(&error),
    };
    // The server drops this handler if the client disconnects. The charge then continues.
    let charge = guard.spawn(async move |_guard| shop.charge(order).await);
    match charge.await {
        Ok(()) => StatusCode::OK,
        Err(error) => status_of(&error),
    }
}

fn payment_lock(order: u64) -> LockSpec {
    let renewal = RenewalPolicy::default().hold_at_most(LONGEST_PAYMENT);
    LockSpec::new(("payment", order)).with_renewal(renewal)
}

/// Reports whether an order is paid. It takes no lock, which would make a concurrent payment fail.
async fn status(State(shop): State<Shop>, Path(order): Path<u64>) -> StatusCode {
    match shop.is_paid(order).await {
        true => StatusCode::OK,
        false => StatusCode::NOT_FOUND,
    }
}

/// Refunds an order, after a payment in progress has ended.
async fn refund(State(shop): State<Shop>, Path(order): Path<u64>) -> StatusCode {
    match shop.refund(order).await {
        Ok(true) => StatusCode::OK,
        Ok(false) => StatusCode::NOT_FOUND,
        Err(error) => status_of(&error),
    }
}

fn status_of(error: &LockError) -> StatusCode {
    match error {
        LockError::Busy { .. } | LockError::TimedOut { .. } => StatusCode::CONFLICT,
        LockError::Lost { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl Shop {
    fn new(locks: Arc<dyn LockProvider>) -> Self {
        let paid = Arc::default();
        Self { locks, paid }
    }

    async fn is_paid(&self, order: u64) -> bool {
        self.paid.lock().await.contains(&order)
    }

    async fn charge(&self, order: u64) {
        if !self.is_paid(order).await {
            tokio::time::sleep(Duration::from_secs(2)).await; // the call to the bank
            self.paid.lock().await.insert(order);
        }
    }

    /// Returns whether the order was paid.
    #[locked("payment:{order}", wait = "5s", locks = self.locks)]
    async fn refund(&self, order: u64) -> Result<bool, LockError> {
        Ok(self.paid.lock().await.remove(&order))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use fencelock::backend::{BackendError, LockKey};
    use fencelock::mock::{self, mockall::predicate::eq};
    use fencelock::{Locks, LossReason, MemoryBackend, MockLock, MockLockProvider};
    use tokio::time::{sleep, timeout};

    const SECOND: Duration = Duration::from_secs(1);

    /// A shop that must ask for exactly this lock, once.
    fn shop_with(spec: LockSpec, lock: MockLock) -> Shop {
        let mut locks = MockLockProvider::new();
        let expectation = locks.expect_create_lock().with(eq(spec)).once();
        expectation.return_once(|_| Arc::new(lock));
        Shop::new(Arc::new(locks))
    }

    #[tokio::test(start_paused = true)]
    async fn a_payment_takes_the_lock_of_its_order() {
        let mut lock = MockLock::new();
        lock.expect_try_acquire()
            .returning(|| mock::guard_now("payment:7"));
        let shop = shop_with(payment_lock(7), lock);
        assert_eq!(pay(State(shop.clone()), Path(7)).await, 200);
        assert!(shop.is_paid(7).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_lock_stops_the_payment() {
        let guard = mock::guard_now("payment:7").unwrap();
        let handle = guard.loss();
        let mut lock = MockLock::new();
        lock.expect_try_acquire().return_once(|| Ok(guard));
        let shop = shop_with(payment_lock(7), lock);
        let (code, ()) = tokio::join!(pay(State(shop.clone()), Path(7)), async {
            sleep(SECOND).await;
            mock::lose(&handle, LossReason::Taken);
        });
        assert_eq!(code, 500);
        assert!(!shop.is_paid(7).await);
    }

    #[tokio::test]
    async fn a_refund_is_unavailable_while_the_store_is_down() {
        let key = LockKey::new("payment:7").unwrap();
        let error = LockError::from_backend(&key, BackendError::transient("connection refused"));
        let mut lock = MockLock::new();
        lock.expect_acquire().return_once(|| Err(error));
        let shop = shop_with(LockSpec::new(("payment", 7)).with_wait(5 * SECOND), lock);
        assert_eq!(refund(State(shop), Path(7)).await, 503);
    }

    #[tokio::test]
    async fn the_status_takes_no_lock() {
        // A mock without expectations panics at any call.
        let shop = Shop::new(Arc::new(MockLockProvider::new()));
        assert_eq!(status(State(shop), Path(7)).await, 404);
    }

    /// Mocks do not exclude each other, so a test of concurrent requests needs a store.
    #[tokio::test(start_paused = true)]
    async fn a_payment_keeps_its_lock_after_the_client_has_disconnected() {
        let shop = Shop::new(Arc::new(Locks::new(MemoryBackend::new())));
        let state = || State(shop.clone());
        assert_eq!(status(state(), Path(7)).await, 404);
        assert!(timeout(SECOND, pay(state(), Path(7))).await.is_err());
        assert_eq!(pay(state(), Path(7)).await, 409);
        // The refund waits for the payment, and finds the order paid.
        assert_eq!(refund(state(), Path(7)).await, 200);
    }
}
