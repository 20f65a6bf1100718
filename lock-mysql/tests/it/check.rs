//! The check of a lock in a transaction of a client that knows only the statement.

use std::assert_matches;
use std::io::{BufRead as _, BufReader, Write as _, read_to_string};
use std::process::{Child, Command, Stdio};

use lock_core::{CheckStatement, ForceRelease as _, LockError, Locks, RenewalPolicy};
use lock_mysql::MysqlBackend;

use crate::support::*;

const LOST: &str = "the lock is lost";

/// The program `mariadb`, without a default database.
fn client() -> Command {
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
}

/// An open transaction of a [`client`].
struct Transaction(Child);

impl Transaction {
    fn begin(settings: &str) -> Self {
        let mut client = client();
        client
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut transaction = Self(client.spawn().unwrap());
        let begin = format!("{settings} START TRANSACTION; SELECT 1");
        assert_eq!(transaction.ask(&begin), "1");
        transaction
    }

    /// The one line of the response. It is empty after an error.
    fn ask(&mut self, sql: &str) -> String {
        writeln!(self.0.stdin.as_mut().unwrap(), "{sql};").unwrap();
        let mut lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines();
        lines.next().map(Result::unwrap).unwrap_or_default()
    }

    /// Runs the statement, and returns the server's message if it fails. The program then exits.
    fn check(&mut self, check: &CheckStatement) -> Result<(), String> {
        let verdict = self.ask(check.sql());
        if verdict.is_empty() {
            let output = read_to_string(self.0.stderr.as_mut().unwrap()).unwrap();
            // The program also prints the statement, which contains all messages.
            let error = output.lines().find(|line| line.starts_with("ERROR"));
            return Err(error.unwrap().to_owned());
        }
        assert_eq!(verdict, "held", "the statement did not fail");
        check.verdict(&verdict).unwrap();
        Ok(())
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

#[track_caller]
fn assert_fails(result: Result<(), String>, message: &str) {
    let error = result.unwrap_err();
    assert!(error.starts_with("ERROR 1690 (22003)"), "{error}");
    assert!(error.contains(message), "{error}");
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
    assert_fails(transaction.check(&check), LOST);
    drop(transaction);
    next.release().await.unwrap();
    assert_fails(Transaction::begin("").check(&check), LOST);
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
async fn readers_pass_and_a_semaphore_or_a_forced_lock_fails_in_any_sql_mode() {
    let (backend, locks) = process().await;
    let mut modes = vec![
        "",
        "ANSI",
        "TRADITIONAL",
        "HIGH_NOT_PRECEDENCE,NO_BACKSLASH_ESCAPES,NO_UNSIGNED_SUBTRACTION",
    ];
    if is_mariadb(&SHARED) {
        modes.extend(["EMPTY_STRING_IS_NULL", "MSSQL", "ORACLE"]);
    }
    let reader = locks.lock("read").shared();
    let readers = [
        reader.acquire().await.unwrap(),
        reader.acquire().await.unwrap(),
    ];
    let permit = locks.lock("counted").permits(2).acquire().await.unwrap();
    for mode in modes {
        let check = |guard: &lock_core::LockGuard| {
            let statement = backend.check_statement(guard.loss()).unwrap();
            let mut transaction = Transaction::begin(&format!("SET sql_mode = '{mode}';"));
            transaction.check(&statement)?;
            assert!(transaction.commit());
            Ok(())
        };
        readers.iter().try_for_each(check).unwrap();
        assert_fails(check(&permit), "a semaphore cannot be checked");
        // Only the statement may notice the loss.
        let lock = locks.lock(("forced", mode));
        let guard = lock
            .with_renewal(lock_core::RenewalPolicy::never())
            .acquire()
            .await
            .unwrap();
        check(&guard).unwrap();
        backend.force_release(guard.key()).await.unwrap();
        assert_fails(check(&guard), LOST);
        SHARED.sql("DELETE FROM shop.fencelock WHERE name LIKE 'forced:%'");
        assert_fails(check(&guard), LOST);
    }
    let statement = backend.check_statement(permit.loss()).unwrap();
    assert_matches!(statement.verdict("1"), Err(LockError::Invalid { .. }));
}

/// A client that discards the rows of a result may also discard an error among them.
#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_a_lost_lock_arrives_before_any_result() {
    let (backend, locks) = process().await;
    let guard = locks.lock("streamed").acquire().await.unwrap();
    let check = backend.check_statement(guard.loss()).unwrap();
    let run = || {
        // With `--quick`, the program prints the column names before it reads the first row.
        let arguments = ["--quick", "--column-names", "--execute", check.sql()];
        let output = client().args(arguments).output().unwrap();
        let has_result = output.stdout.starts_with(b"verdict");
        (output.status.success(), has_result)
    };
    assert_eq!(run(), (true, true));
    backend.force_release(guard.key()).await.unwrap();
    assert_eq!(run(), (false, false));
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
