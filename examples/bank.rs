//! A web service on sqlx, with its locks in its own database: `DATABASE_URL`.

use axum::extract::{Path, State};
use axum::{Router, http::StatusCode, routing::post};
use fencelock::{LockError, Locks, PostgresBackend};
use sqlx::PgPool;
use tokio::signal;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Bank {
    pub(crate) pool: PgPool,
    pub(crate) locks: Locks,
    /// `None` in tests: a database cannot check locks that are in memory.
    pub(crate) store: Option<PostgresBackend>,
}

pub(crate) async fn add_interest(bank: &Bank, account: i64) -> Result<(), Error> {
    let guard = bank.locks.lock(("account", account)).try_acquire().await?;
    let mut transaction = match &bank.store {
        Some(store) => store.begin_checked(&bank.pool, &guard).await?,
        None => bank.pool.begin().await?,
    };
    let update = sqlx::query("UPDATE account SET balance = balance * 1.01 WHERE id = $1");
    update.bind(account).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}

async fn interest(State(bank): State<Bank>, Path(account): Path<i64>) -> StatusCode {
    match add_interest(&bank, account).await {
        Ok(()) => StatusCode::OK,
        Err(error) if error.downcast_ref().is_some_and(LockError::is_busy) => StatusCode::CONFLICT,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let pool = PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    let store = PostgresBackend::from_sqlx(&pool)?;
    store.migrate().await?;
    let (locks, store) = (Locks::new(store.clone()), Some(store));
    let routes = Router::new().route("/interest/{account}", post(interest));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    let bank = Bank { pool, locks, store };
    let server = axum::serve(listener, routes.with_state(bank));
    Ok(server.with_graceful_shutdown(stop_signal()).await?)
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

#[tokio::test]
async fn a_busy_account_is_a_conflict() -> Result<(), Error> {
    let pool = PgPool::connect_lazy("postgres://127.0.0.1:1/unused")?;
    let (locks, store) = (fencelock::connect("memory://").await?, None);
    let _other = locks.lock(("account", 7)).acquire().await?;
    let answer = interest(State(Bank { pool, locks, store }), Path(7)).await;
    assert_eq!(answer, StatusCode::CONFLICT);
    Ok(())
}
