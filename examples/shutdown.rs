//! Stops without leaving locks behind: `cargo run --example shutdown`, then press Ctrl-C.
#![allow(clippy::disallowed_methods, reason = "a rule for the library alone")]

use std::time::Duration;

use fencelock::Locks;
use tokio::{signal, sync::watch};

/// Imports batches until `signal` is ready, finishes the current one, and releases all locks.
pub async fn serve(locks: &Locks, signal: impl Future<Output = ()>) {
    let (running, is_running) = watch::channel(());
    tokio::spawn(import(locks.clone(), is_running));
    signal.await;
    drop(running); // no further batch starts
    if !locks.stop(Duration::from_secs(20)).await {
        eprintln!("a batch was cancelled, or the store did not respond");
    }
}

async fn import(locks: Locks, is_running: watch::Receiver<()>) {
    while is_running.has_changed().is_ok() {
        let batch = locks.run("import", async |_guard| {
            println!("importing a batch");
            tokio::time::sleep(Duration::from_secs(3)).await;
            println!("the batch is done");
        });
        if let Err(error) = batch.await {
            eprintln!("{error}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let locks = Locks::new(fencelock::MemoryBackend::new());
    serve(&locks, stop_signal()).await;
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
