//! Returns 409 while a payment is in progress, and finishes each payment that has begun.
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
use fencelock::{Holder, LockError, Locks};
use tokio::{net::TcpListener, signal};

/// How long a payment usually takes.
const USUAL_TIME: Duration = Duration::from_secs(2);

/// Pays an order, unless another request is paying it.
pub async fn pay(State(locks): State<Locks>, Path(order): Path<u64>) -> Response {
    let guard = match locks.lock(("payment", order)).try_acquire().await {
        Ok(guard) => guard,
        Err(LockError::Busy { holder, .. }) => return conflict(&holder),
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
    };
    // The server drops this handler if the client disconnects. The charge goes on then.
    match guard.spawn(async move |_guard| charge(order).await).await {
        Ok(()) => StatusCode::OK.into_response(),
        Err(_lost) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

fn conflict(holder: &Holder) -> Response {
    // Not `remaining` alone: that is when the lock ends if its holder dies.
    let wait = USUAL_TIME.min(holder.remaining.unwrap_or(USUAL_TIME));
    let seconds = wait.as_secs().max(1).to_string();
    (StatusCode::CONFLICT, [(RETRY_AFTER, seconds)]).into_response()
}

/// Looks whether the order is paid already, charges the card, and records the payment.
async fn charge(order: u64) {
    println!("charging order {order}");
    tokio::time::sleep(USUAL_TIME).await;
    println!("order {order} is paid");
}

/// Serves payments until a signal, and then finishes those that have begun.
pub async fn serve(listener: TcpListener) -> std::io::Result<()> {
    let locks = Locks::new(fencelock::MemoryBackend::new());
    let app = axum::Router::new()
        .route("/orders/{order}/payment", axum::routing::post(pay))
        .with_state(locks.clone());
    axum::serve(listener, app)
        .with_graceful_shutdown(stop_signal())
        .await?;
    // The server does not wait for a payment after its client has disconnected.
    locks.stop(Duration::from_secs(20)).await;
    Ok(())
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    serve(TcpListener::bind("127.0.0.1:3000").await?).await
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
