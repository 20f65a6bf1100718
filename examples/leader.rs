//! A service of which one process leads: `cargo run --example leader`, then
//! `curl -i localhost:3000/leader`. SIGTERM lets it finish its step, resign, and exit with 0.
#![allow(clippy::disallowed_methods, reason = "a rule for the library alone")]

use std::time::Duration;

use axum::{Router, extract::State, http::StatusCode, routing::get};
use fencelock::{Candidate, CandidateObserver, LockError};
use tokio::{signal, sync::watch};

/// `/leader` tells a load balancer or a monitor which process leads. `/ready` succeeds on all.
///
/// In Kubernetes, use `/ready` as the readiness probe. With `/leader`, a standby would never be
/// ready, and a rolling update of the Deployment would wait for it forever.
pub fn routes(candidate: CandidateObserver) -> Router {
    Router::new()
        .route("/leader", get(leader))
        .route("/ready", get(StatusCode::OK))
        .with_state(candidate)
}

/// An observer does not keep the candidacy alive, so the term ends when `lead` does.
pub async fn leader(State(candidate): State<CandidateObserver>) -> StatusCode {
    match candidate.is_leader() {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Schedules jobs whenever this process leads, until `stop` is true.
pub async fn lead(
    mut candidate: Candidate,
    mut stop: watch::Receiver<bool>,
    jobs: &mut Vec<String>,
) -> Result<(), LockError> {
    while let Some(term) = tokio::select! {
        term = candidate.next_term() => term,
        _ = stop.wait_for(|stop| *stop) => None,
    } {
        let work = async {
            while !*stop.borrow() {
                tokio::time::sleep(Duration::from_secs(1)).await;
                // Send the token with each write, and let the resource reject smaller ones.
                jobs.push(format!("a job of term {}", term.token()));
            }
        };
        if let Err(lost) = term.run(work).await {
            eprintln!("{lost}");
        }
    }
    // Resigns, so that the next process leads immediately.
    candidate.stop().await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Or "redis://127.0.0.1:6379", for several processes.
    let locks = fencelock::connect("memory://").await?.with_process_label();
    let candidate = locks.election("scheduler").spawn();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    tokio::spawn(axum::serve(listener, routes(candidate.observer())).into_future());

    let (stop, stopped) = watch::channel(false);
    tokio::spawn(async move {
        stop_signal().await;
        stop.send(true)
    });
    let mut jobs = Vec::new();
    lead(candidate, stopped, &mut jobs).await?;
    println!("{} jobs were scheduled", jobs.len());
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
