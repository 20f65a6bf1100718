//! The queue and the wake-ups on MySQL, which version 0.1.3 added: two named locks beside the row.
//!
//! - The first waiter holds the *turn*. Its name has the SHA-224 of `DATABASE/TABLE/KEY`.
//! - A holder that had to wait holds the *bell* until its release, and the first waiter waits for
//!   it. Its name has the SHA-224 of the turn's name and the last fencing token of the record.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};

use fencelock::{LocalHandoff, Locks};
use lock_testkit::eventually;
use tokio::time::timeout;

use super::mysql::{OldProcess, TABLE};
use super::{RELEASED, TOKEN};
use crate::{SOON, TTL};

const KEY: &str = "/Orders:α/7 ";
const TURN: &str = "fence:t:9845183f1203bf3390088bf45ddb20ebbb0594eea02a51a5073e1d7d";

/// The bells of [`TOKEN`] and of the next token.
const BELL: &str = "fence:b:c825c724c7516989d632256feda24d0319c90ec2a0625401e67be80c";
const NEXT_BELL: &str = "fence:b:675e7201d8e16f5425868e4097eda0255892636c02605c7ec07f311d";

/// A connection of the released process, which holds one named lock until it is dropped.
struct NamedLock(Child);

impl NamedLock {
    fn take(old: &OldProcess, name: &str) -> Self {
        let mut client = Command::new("mariadb");
        client.args(["--no-defaults", "--user=root", "--skip-ssl", "-NB"]);
        client
            .args(["--unbuffered", "--socket"])
            .arg(old.0.socket());
        client.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut lock = Self(client.spawn().unwrap());
        let statements = lock.0.stdin.as_mut().unwrap();
        writeln!(statements, "SELECT GET_LOCK('{name}', 0);").unwrap();
        let answer = BufReader::new(lock.0.stdout.as_mut().unwrap())
            .lines()
            .next();
        assert_eq!(answer.expect(name).unwrap(), "1", "{name}");
        lock
    }
}

impl Drop for NamedLock {
    fn drop(&mut self) {
        // `wait` closes the input, and the client then ends its session.
        let _ = self.0.wait();
    }
}

fn is_used(old: &OldProcess, name: &str) -> bool {
    old.sql(&format!("SELECT IS_USED_LOCK('{name}') IS NOT NULL")) == "1"
}

fn has_session_in_get_lock(old: &OldProcess) -> bool {
    old.sql("SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'User lock'") != "0"
}

#[tokio::test]
async fn todays_process_lets_a_released_waiter_go_first() {
    let (old, backend) = OldProcess::start().await;
    old.sql(TABLE);
    assert!(old.insert(KEY, RELEASED));
    assert!(old.release(KEY, &old.read(KEY)));
    // A turn counts only for 10 s after `ends`, which a busy machine could exceed.
    old.sql("UPDATE fencelock SET ends = ends + 600000000");
    let turn = NamedLock::take(&old, TURN);

    let lock = Locks::new(backend).lock(KEY).with_wait(TTL);
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    let pass_turn = async {
        eventually("today's waiter queues", async || {
            has_session_in_get_lock(&old)
        })
        .await;
        assert_eq!(old.read(KEY).record["tokens"][1], TOKEN);
        drop(turn);
    };
    let both = timeout(SOON, async { tokio::join!(lock.acquire(), pass_turn) });
    let _guard = both.await.unwrap().0.unwrap();
}

#[tokio::test]
async fn todays_waiter_uses_the_turn_and_the_bells_of_the_released_version() {
    let (old, backend) = OldProcess::start().await;
    old.sql(TABLE);
    assert!(old.insert(KEY, RELEASED));
    let bell = NamedLock::take(&old, BELL);

    // Without hand-offs, a grant has only one token.
    let locks = Locks::new(backend).with_local_handoff(LocalHandoff::never());
    let lock = locks.lock(KEY).with_wait(TTL);
    let release = async {
        let waits_for_bell = async || is_used(&old, TURN) && has_session_in_get_lock(&old);
        eventually("today's waiter has the turn", waits_for_bell).await;
        assert!(old.release(KEY, &old.read(KEY)));
        drop(bell);
    };
    let both = timeout(SOON, async { tokio::join!(lock.acquire(), release) });
    let guard = both.await.unwrap().0.unwrap();

    // A released waiter now gets the turn, and then waits for this bell.
    eventually("the turn is free", async || !is_used(&old, TURN)).await;
    assert!(is_used(&old, NEXT_BELL));
    guard.release().await.unwrap();
    let is_free = eventually("the bell is free", async || !is_used(&old, NEXT_BELL));
    timeout(SOON, is_free).await.unwrap();
}
