//! The check of a lock in a transaction of a client that knows only the statement.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};

use lock_core::{CheckStatement, ForceRelease as _, LockError, Locks, LossReason, RenewalPolicy};
use lock_mysql::MysqlBackend;

use crate::support::*;

/// An open transaction of the program `mariadb`, without a default database.
struct Transaction(Child);

impl Transaction {
    fn begin(settings: &str) -> Self {
        let mut client = Command::new("mariadb");
        client.args([
            "--no-defaults",
            "--user=root",
            "--skip-ssl",
            "--skip-reconnect",
            "-NBn",
        ]);
        client.arg("--socket").arg(SHARED.socket());
        client
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut transaction = Self(client.spawn().unwrap());
        assert_eq!(transaction.ask(&format!("{settings} BEGIN; SELECT 1")), "1");
        transaction
    }

    /// The one line of the response. It is empty after an error.
    fn ask(&mut self, sql: &str) -> String {
        writeln!(self.0.stdin.as_mut().unwrap(), "{sql};").unwrap();
        let mut lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines();
        lines.next().map(Result::unwrap).unwrap_or_default()
    }

    fn check(&mut self, check: &CheckStatement) -> Result<(), LockError> {
        check.verdict(&self.ask(check.sql()))
    }

    fn commit(mut self) -> bool {
        self.ask("COMMIT; SELECT 1") == "1"
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

async fn process() -> (MysqlBackend, Locks) {
    let backend = MysqlBackend::connect(url(SHARED.port())).await.unwrap();
    let locks = Locks::new(backend.clone());
    (backend, locks.with_ttl(300 * SECOND).with_wait(60 * SECOND))
}

fn loss(result: Result<(), LockError>) -> LossReason {
    match result {
        Err(LockError::Lost { reason, .. }) => reason,
        other => unreachable!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_was_paused_past_its_ttl_fails_the_check() {
    let ((backend, locks), (_, rival)) = (process().await, process().await);
    let lock = locks.lock("paused ' \\ `").with_ttl(4 * SECOND);
    let guard = lock
        .with_renewal(RenewalPolicy::never())
        .acquire()
        .await
        .unwrap();
    let check = backend.check_statement(guard.loss()).unwrap();
    let mut transaction = Transaction::begin("");
    // This read fixes the snapshot, in which the lock stays held.
    assert_ne!(transaction.ask("SELECT COUNT(*) FROM shop.fencelock"), "0");
    let next = rival.lock("paused ' \\ `").acquire().await.unwrap();
    assert_eq!(loss(transaction.check(&check)), LossReason::Taken);
    drop(transaction);
    next.release().await.unwrap();
    assert_eq!(
        loss(Transaction::begin("").check(&check)),
        LossReason::Absent
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_transaction_blocks_its_lock_until_the_wait_timeout_of_its_session() {
    let ((backend, locks), (_, rival)) = (process().await, process().await);
    let lock = locks.lock("frozen").with_ttl(4 * SECOND);
    let guard = lock
        .with_renewal(RenewalPolicy::never())
        .acquire()
        .await
        .unwrap();
    let setting = "SET SESSION wait_timeout = 30;";
    assert!(include_str!("../../src/guide.md").contains(setting));
    let mut transaction = Transaction::begin(&setting.replace("30", "10"));
    let start = lock_core::Moment::now();
    transaction
        .check(&backend.check_statement(guard.loss()).unwrap())
        .unwrap();
    let _next = rival.lock("frozen").acquire().await.unwrap();
    assert!(start.elapsed() > 9 * SECOND, "{:?}", start.elapsed());
    assert!(!transaction.commit());
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_pass_and_a_semaphore_or_a_forced_lock_does_not() {
    let (backend, locks) = process().await;
    let check = |guard: &lock_core::LockGuard| {
        let mut transaction = Transaction::begin("");
        let verdict = transaction.check(&backend.check_statement(guard.loss()).unwrap());
        assert!(transaction.commit());
        verdict
    };
    let reader = locks.lock("read").shared();
    let readers = [
        reader.acquire().await.unwrap(),
        reader.acquire().await.unwrap(),
    ];
    readers.iter().try_for_each(check).unwrap();
    let permit = locks.lock("counted").at_most(2).acquire().await.unwrap();
    assert!(matches!(check(&permit), Err(LockError::Unsupported { .. })));
    let guard = locks.lock("forced").acquire().await.unwrap();
    check(&guard).unwrap();
    backend.force_release(guard.key()).await.unwrap();
    assert_eq!(loss(check(&guard)), LossReason::Absent);
    SHARED.sql("DELETE FROM shop.fencelock WHERE name = 'forced'");
    assert_eq!(loss(check(&guard)), LossReason::Absent);
    let statement = backend.check_statement(guard.loss()).unwrap();
    assert!(matches!(
        statement.verdict("1"),
        Err(LockError::Invalid { .. })
    ));
}

/// A hand-off does not write the row, so it would not wait for a commit that is under way.
#[tokio::test(flavor = "multi_thread")]
async fn the_next_waiter_of_the_same_process_waits_for_the_transaction_too() {
    let (backend, locks) = process().await;
    let handoff = lock_core::LocalHandoff::at_most(8).within(SECOND);
    let lock = locks.lock("local").with_local_handoff(handoff);
    let (mut first, mut next) = (Box::pin(lock.acquire()), Box::pin(lock.acquire()));
    let holder = process().await.1.lock("local").acquire().await.unwrap();
    let both = futures_util::future::join(&mut first, &mut next);
    tokio::time::timeout(SECOND, both).await.unwrap_err();
    holder.release().await.unwrap();
    let (guard, mut transaction) = (first.await.unwrap(), Transaction::begin(""));
    transaction
        .check(&backend.check_statement(guard.loss()).unwrap())
        .unwrap();
    drop(guard);
    tokio::time::timeout(3 * SECOND, &mut next)
        .await
        .unwrap_err();
    assert!(transaction.commit());
    drop(next.await.unwrap());
}
