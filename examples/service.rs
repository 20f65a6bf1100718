//! A web shop with a lock for each order, a leader's loop, a daily job and a graceful stop:
//! `LOCK_URL=file:///tmp/shop-locks cargo run --features files,tracing --example service`.
//! `LOCK_URL` names the store, and `ADDRESS` the address to listen on. `/metrics` has the series
//! for `service/alerts.yaml`.
#![allow(clippy::disallowed_methods, reason = "a rule for the library alone")]

use std::{env, error::Error, process::ExitCode, time::Duration};

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Router, http::StatusCode};
use fencelock::{FencingToken, LockError, Locks, Per, Term};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tokio::{net::TcpListener, signal, sync::watch};
use tracing_subscriber::filter::LevelFilter;

/// Becomes `true` when the service should stop.
type Stop = watch::Receiver<bool>;

/// Logs warnings, such as the error of a failed job, and runs the service.
#[tokio::main]
pub async fn main() -> ExitCode {
    let log = tracing_subscriber::fmt().with_max_level(LevelFilter::WARN);
    log.with_writer(std::io::stderr).init();
    if let Err(error) = start().await {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn start() -> Result<(), Box<dyn Error>> {
    let metrics = record_metrics()?;
    run(connect().await?, metrics).await
}

/// Records the metrics of this process. Call it before the first lock is taken.
pub fn record_metrics() -> Result<PrometheusHandle, Box<dyn Error>> {
    let metrics = PrometheusBuilder::new().install_recorder()?;
    let upkeep = metrics.clone();
    // Without this, the histograms would grow for as long as nobody scrapes them.
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(5)).await;
            upkeep.run_upkeep();
        }
    });
    Ok(metrics)
}

/// Connects to the store of `LOCK_URL`. There is no default, because replicas that fall back to a
/// local store would not exclude each other.
pub async fn connect() -> Result<Locks, Box<dyn Error>> {
    let url = env::var("LOCK_URL")
        .map_err(|_| "set LOCK_URL to the store that all replicas share, such as redis://host")?;
    let locks = fencelock::connect(url).await?;
    Ok(locks.with_prefix("shop:").with_process_label())
}

/// Runs the three parts until a signal arrives, and then stops gracefully.
pub async fn run(locks: Locks, metrics: PrometheusHandle) -> Result<(), Box<dyn Error>> {
    let (sender, stop) = watch::channel(false);
    tokio::spawn(async move {
        stop_signal().await;
        sender.send(true)
    });
    let daily = locks
        .lock("report")
        .once_per(Per::Day)
        .with_max_starts(3) // a report that crashes its process must not stop all replicas
        .with_name("report")
        .with_metric_label("report");
    let job = daily.spawn(async |guard| send_report(guard.period().name()).await);
    let election = locks.election("outbox").with_metric_label("outbox");
    let leader = tokio::spawn(async move { election.run(send_outbox).await });

    // The job and the election end by themselves only after an error that no retry can fix.
    let result = tokio::select! {
        result = serve(&locks, metrics, stop) => result,
        Err(error) = job.ended() => Err(error.into()),
        result = leader => result.map_err(Into::into).and_then(|ended| Ok(ended?)),
    };
    // Waits for the payments and a running report, resigns, and releases all locks.
    if !locks.stop(Duration::from_secs(20)).await {
        eprintln!("some work was cancelled, or the store did not respond");
    }
    result
}

async fn serve(locks: &Locks, metrics: PrometheusHandle, stop: Stop) -> Result<(), Box<dyn Error>> {
    let address = env::var("ADDRESS").unwrap_or("127.0.0.1:3000".to_owned());
    let listener = TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    let app = Router::new()
        .route("/orders/{order}/payment", post(pay))
        .route("/metrics", get(async move || metrics.render()))
        .with_state(locks.clone());
    let server = axum::serve(listener, app).with_graceful_shutdown(stopped(stop.clone()));
    // axum waits for open requests without a limit, even for a client that has stalled.
    let grace_period = async {
        stopped(stop).await;
        tokio::time::sleep(Duration::from_secs(15)).await;
    };
    tokio::select! {
        result = server.into_future() => result?,
        () = grace_period => {}
    }
    Ok(())
}

/// A lock for each order.
async fn pay(State(locks): State<Locks>, Path(order): Path<u64>) -> StatusCode {
    let lock = locks.lock(("order", order)).with_metric_label("payment");
    let guard = match lock.try_acquire().await {
        Ok(guard) => guard,
        Err(LockError::Busy { .. }) => return StatusCode::CONFLICT,
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE,
    };
    // axum drops this handler if the client disconnects. The spawned task finishes the payment.
    let payment = guard.spawn(async move |guard| charge(order, guard.fencing_token()).await);
    match payment.await {
        Ok(()) => StatusCode::OK,
        Err(_lost) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

async fn stopped(mut stop: Stop) {
    let _ = stop.wait_for(|stop| *stop).await;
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

// The work of the shop. Replace these three functions with your own.

async fn charge(order: u64, token: Option<FencingToken>) {
    println!("charging order {order} with the token {token:?}");
    tokio::time::sleep(Duration::from_secs(2)).await;
    println!("charged order {order}");
}

async fn send_outbox(term: Term) {
    loop {
        println!("sending the outbox with the token {}", term.token());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn send_report(day: &str) -> std::io::Result<()> {
    println!("sending the report for {day}");
    tokio::time::sleep(Duration::from_millis(100)).await;
    Ok(())
}
