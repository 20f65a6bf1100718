//! Answers 409 while a payment is under way.
//!
//! ```sh
//! cargo run --example payment
//! curl -i -X POST localhost:3000/orders/7/payment
//! ```
#![allow(clippy::disallowed_methods, reason = "a rule for the library alone")]

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{StatusCode, header::RETRY_AFTER};
use axum::response::{IntoResponse, Response};
use fencelock::{LockError, Locks};
use tokio::{signal, sync::RwLock};

/// How long a payment usually takes.
const USUAL_TIME: Duration = Duration::from_secs(2);

/// Each payment is a reader, so that `main` can wait for all of them.
static PAYMENTS: RwLock<()> = RwLock::const_new(());

/// Pays an order, unless another request is paying it.
pub async fn pay(State(locks): State<Locks>, Path(order): Path<u64>) -> Response {
    let guard = match locks.lock(("payment", order)).try_acquire().await {
        Ok(guard) => guard,
        Err(LockError::Busy { holder, .. }) => {
            // Not `remaining` alone: that is when the lock ends if its holder dies.
            let wait = USUAL_TIME.min(holder.remaining.unwrap_or(USUAL_TIME));
            let seconds = wait.as_secs().max(1).to_string();
            return (StatusCode::CONFLICT, [(RETRY_AFTER, seconds)]).into_response();
        }
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
    };
    // In a task of its own, because the server drops this handler if the client disconnects.
    // `charge` is cancelled if the lock is lost.
    let under_way = PAYMENTS.read().await;
    let charging = tokio::spawn(async move {
        let _under_way = under_way;
        // `run` also fails if the lock is lost just as the charge ends. The order is paid then.
        let mut is_paid = false;
        let paying = async {
            charge(order).await;
            is_paid = true;
        };
        let _ = guard.run(paying).await;
        is_paid
    });
    match charging.await {
        Ok(true) => StatusCode::OK.into_response(),
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Looks whether the order is paid already, charges the card, and records the payment.
async fn charge(_order: u64) {
    tokio::time::sleep(USUAL_TIME).await;
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let locks = Locks::new(fencelock::MemoryBackend::new());
    let app = axum::Router::new()
        .route("/orders/{order}/payment", axum::routing::post(pay))
        .with_state(locks.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    axum::serve(listener, app)
        .with_graceful_shutdown(stop_signal())
        .await?;
    let _all_done = PAYMENTS.write().await;
    locks.shutdown().await;
    Ok(())
}

/// Ready after Ctrl-C or SIGTERM, which systemd and Kubernetes send.
async fn stop_signal() {
    #[cfg(unix)]
    if let Ok(mut term) = signal::unix::signal(signal::unix::SignalKind::terminate()) {
        tokio::select! {
            _ = signal::ctrl_c() => return,
            _ = term.recv() => return,
        }
    }
    let _ = signal::ctrl_c().await;
}
