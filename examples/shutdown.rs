//! Shuts down without leaving locks behind: `cargo run --example shutdown`, then press Ctrl-C.

use fencelock::Locks;
use tokio::signal;

/// Works until `stop` is ready, and then releases all locks.
pub async fn serve(locks: &Locks, work: impl Future<Output = ()>, stop: impl Future<Output = ()>) {
    tokio::select! {
        () = work => {}
        () = stop => {}
    }
    // Waits for all releases, 5 s at most.
    if !locks.shutdown().await {
        eprintln!("the store did not respond: its locks expire after their ttl");
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let locks = Locks::new(fencelock::MemoryBackend::new());
    let work = async {
        let import = locks.run("import", async |_guard| {
            println!("working, until Ctrl-C or SIGTERM");
            std::future::pending::<()>().await;
        });
        if let Err(error) = import.await {
            eprintln!("{error}");
        }
    };
    serve(&locks, work, stop_signal()).await;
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
