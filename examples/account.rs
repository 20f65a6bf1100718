//! Two processes that change one account under a lock. The process that has lost the lock cannot
//! write.
//!
//! The first process takes the lock and reads the balance. Then it is paused for longer than its
//! ttl, while the second one takes the lock and deposits 10. The first one continues, and does not
//! know that its lock has ended. Without the check in its transaction, it would overwrite the
//! deposit of the second one.
//!
//! ```sh
//! cargo run --features postgres --example account -- postgres://postgres@127.0.0.1/postgres
//! ```
//!
//! It creates the tables `account_example` and `fencelock`, and removes the first one at the end.

use std::error::Error;
use std::process::Command;
use std::time::Duration;

use fencelock::tokio_postgres::{self, Client, NoTls};
use fencelock::{LockGuard, Locks, PostgresBackend, RenewalPolicy};

type Result<T, E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

const TABLE: &str = "DROP TABLE IF EXISTS account_example;
    CREATE TABLE account_example (balance bigint NOT NULL);
    INSERT INTO account_example VALUES (0)";

/// Sets the balance in a transaction that begins with a check of the lock. If the lock is lost, the
/// check fails, and the transaction changes nothing.
async fn set_balance(
    store: &PostgresBackend,
    client: &mut Client,
    lock: &LockGuard,
    balance: i64,
) -> Result<()> {
    let transaction = store.begin_checked(client, lock).await?;
    let update = "UPDATE account_example SET balance = $1";
    transaction.execute(update, &[&balance]).await?;
    transaction.commit().await?;
    Ok(())
}

async fn balance(client: &Client) -> Result<i64> {
    let row = client.query_one("SELECT balance FROM account_example", &[]);
    Ok(row.await?.try_get(0)?)
}

/// What the first process does. `pause` runs between reading and writing. Returns the last balance.
pub(crate) async fn first(url: &str, pause: impl AsyncFnOnce() -> Result<()>) -> Result<i64> {
    let store = PostgresBackend::connect(url).await?;
    store.migrate().await?;
    let mut client = connect(url).await?;
    client.batch_execute(TABLE).await?;

    // Nothing renews the lock of a process that is paused.
    let lock = Locks::new(store.clone()).lock("account");
    let lock = lock.with_ttl(Duration::from_secs(2));
    let guard = lock.with_renewal(RenewalPolicy::never()).acquire().await?;
    let old = balance(&client).await?;
    println!("first process: the balance is {old}");
    pause().await?;
    match set_balance(&store, &mut client, &guard, old.saturating_add(100)).await {
        Ok(()) => println!("first process: 100 deposited"),
        Err(error) => println!("first process: refused, {error}"),
    }
    let _ = guard.release().await;

    let found = balance(&client).await?;
    client.batch_execute("DROP TABLE account_example").await?;
    Ok(found)
}

/// What the second process does. It waits until the lock of the first one has ended.
pub(crate) async fn second(url: &str) -> Result<()> {
    let store = PostgresBackend::connect(url).await?;
    let guard = Locks::new(store.clone()).lock("account").acquire().await?;
    let mut client = connect(url).await?;
    let old = balance(&client).await?;
    set_balance(&store, &mut client, &guard, old.saturating_add(10)).await?;
    println!("second process: 10 deposited");
    // The deposit is committed, even if the release fails.
    let _ = guard.release().await;
    Ok(())
}

async fn connect(url: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    // Ends with the client.
    tokio::runtime::Handle::current().spawn(connection);
    Ok(client)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let url = arguments.next().ok_or("usage: account URL")?;
    if arguments.next().is_some() {
        return second(&url).await;
    }
    let pause = async || {
        let mut process = Command::new(std::env::current_exe()?);
        let status = process.args([&url, "second"]).status()?;
        status.success().then_some(()).ok_or("it failed".into())
    };
    match first(&url, pause).await? {
        10 => Ok(()),
        other => Err(format!("the balance should be 10, and is {other}").into()),
    }
}
