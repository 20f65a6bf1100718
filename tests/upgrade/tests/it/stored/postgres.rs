//! PostgreSQL format 1, a table with four columns, and format 2, the migrated table.

use std::future::poll_fn;

use fencelock::backend::UNLIMITED;
use fencelock::tokio_postgres::types::Type;
use fencelock::tokio_postgres::{self, AsyncMessage, Client, NoTls};
use fencelock::{Connector, Store, Ticket};
use lock_testkit::eventually;
use lock_testkit::server::{PgBouncer, PostgresServer};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{RELEASED, TODAY, TOKEN, assert_held, attempt, key, release, renew};
use crate::SOON;

const TABLE: &str = include_str!("postgres/table.sql");
const MIGRATION: &str = include_str!("postgres/migration.sql");

/// The check of a fencing token within a transaction. Applications have copied this text.
const CHECK: &str = include_str!("postgres/check.sql");

/// The payload of the wake-ups for the key `k`: its FNV-1a hash.
const PAYLOAD: &str = "af63e64c8601fd8a";

/// The time at which an entry expires if it is written now.
const EXPIRY: &str = "now() + interval '600 s'";

/// A waiter's place in the queue: a time in 2020, in nanoseconds.
const PLACE: &str = "1600000000000000000";

/// Starts a server, and runs `statements` before today's client connects.
async fn start(statements: &[&str]) -> (PostgresServer, Store) {
    let server = PostgresServer::start();
    for statement in statements {
        server.sql(statement);
    }
    let store = Connector::new(server.url()).connect().await.unwrap();
    (server, store)
}

/// The statement that stores an exclusive lock, in either format.
fn exclusive_lock(key: &str, owner: &str) -> String {
    format!("INSERT INTO fencelock VALUES ('{key}', '{owner}', {EXPIRY}, {TOKEN})")
}

/// The statement that stores `k` as a shared lock with one holder.
fn shared_lock(limit: u32) -> String {
    format!(
        "INSERT INTO fencelock (key, owner, ends, token, holders)
         VALUES ('k', '00000000000000000000000000000000:shared', {EXPIRY}, {TOKEN},
           jsonb_build_array(jsonb_build_object(
             'id', '{RELEASED}'::bytea, 'ends', {EXPIRY}, 'at_most', {limit}, 'since', now())))"
    )
}

/// The statement that stores an exclusive waiter. A waiter that polls has the same entry.
fn waiter() -> String {
    format!(
        "UPDATE fencelock SET waiters = jsonb_build_array(jsonb_build_object(
           'place', {PLACE}, 'ends', {EXPIRY}, 'at_most', 1, 'channel', 7))"
    )
}

/// A plain connection, and the payloads of its notifications.
struct Session {
    client: Client,
    payloads: mpsc::UnboundedReceiver<String>,
}

impl Session {
    async fn listening(server: &PostgresServer, channel: &str) -> Self {
        let connected = tokio_postgres::connect(&server.url(), NoTls).await;
        let (client, mut connection) = connected.unwrap();
        let (sender, payloads) = mpsc::unbounded_channel();
        Handle::current().spawn(async move {
            while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await
            {
                if let AsyncMessage::Notification(notification) = message {
                    let _ = sender.send(notification.payload().to_owned());
                }
            }
        });
        let listen = format!("LISTEN {channel}");
        client.batch_execute(&listen).await.unwrap();
        Self { client, payloads }
    }

    async fn next_payload(&mut self) -> String {
        let payload = timeout(SOON, self.payloads.recv()).await;
        payload.expect("no notification arrived").unwrap()
    }

    async fn passes_check(&self, token: u64) -> bool {
        let key = b"k".as_slice();
        let token = i64::try_from(token).unwrap();
        let arguments = [(&key as _, Type::BYTEA), (&token as _, Type::INT8)];
        self.client.query_typed(CHECK, &arguments).await.is_ok()
    }
}

#[tokio::test]
async fn a_stored_lock_stays_held_and_its_counter_continues_in_both_formats() {
    let lock = exclusive_lock("k", RELEASED);
    for statements in [&[TABLE, &lock][..], &[TABLE, &lock, MIGRATION]] {
        let (server, store) = start(statements).await;
        let backend = store.backend();
        let mut session = Session::listening(&server, "fencelock").await;
        assert_held(&*backend, "k", TOKEN).await;
        renew(&*backend, "k", RELEASED).await;
        release(&*backend, "k", RELEASED).await;
        assert_eq!(session.next_payload().await, PAYLOAD);

        assert_eq!(attempt(&*backend, "k", 1).await, Some(TOKEN + 1));
        let row =
            server.sql("SELECT encode(owner, 'escape'), token FROM fencelock WHERE key = 'k'");
        assert_eq!(row, format!("{TODAY}|{}", TOKEN + 1));
        assert!(session.passes_check(TOKEN + 1).await);
        assert!(!session.passes_check(TOKEN).await);
        release(&*backend, "k", TODAY).await;
        assert!(!session.passes_check(TOKEN + 1).await);
    }
}

#[tokio::test]
async fn the_migration_keeps_held_locks_and_counters() {
    let free = format!("INSERT INTO fencelock VALUES ('free', NULL, now(), {TOKEN})");
    let (server, store) = start(&[TABLE, &exclusive_lock("k", RELEASED), &free]).await;
    let backend = store.backend();
    store.set_up().await.unwrap();

    let columns = server.sql(
        "SELECT string_agg(column_name || ' ' || udt_name, ', ' ORDER BY ordinal_position)
         FROM information_schema.columns WHERE table_name = 'fencelock'",
    );
    assert_eq!(
        columns,
        "key bytea, owner bytea, ends timestamptz, token int8, holders jsonb, waiters jsonb"
    );
    assert_held(&*backend, "k", TOKEN).await;
    assert_eq!(attempt(&*backend, "k", UNLIMITED).await, None);
    assert_eq!(attempt(&*backend, "free", UNLIMITED).await, Some(TOKEN + 1));
}

#[tokio::test]
async fn a_stored_reader_admits_readers_and_keeps_a_writer_out() {
    let (_server, store) = start(&[TABLE, MIGRATION, &shared_lock(UNLIMITED)]).await;
    let backend = store.backend();
    assert_held(&*backend, "k", TOKEN).await;
    assert_eq!(attempt(&*backend, "k", UNLIMITED).await, Some(TOKEN));
    release(&*backend, "k", TODAY).await;
    renew(&*backend, "k", RELEASED).await;
    release(&*backend, "k", RELEASED).await;
    assert_eq!(attempt(&*backend, "k", 1).await, Some(TOKEN + 1));
}

#[tokio::test]
async fn the_limit_of_a_stored_semaphore_applies() {
    let (_server, store) = start(&[TABLE, MIGRATION, &shared_lock(2)]).await;
    assert_eq!(attempt(&*store.backend(), "k", 3).await, Some(TOKEN));
    let third = store.locks().lock("k").permits(3).try_acquire().await;
    assert!(third.unwrap_err().is_busy());
}

/// A process of format 1 does not know the column `holders`, so its forced release leaves the
/// entries of the readers in the row.
#[tokio::test]
async fn readers_that_are_left_in_a_free_row_do_not_count() {
    let force = "UPDATE fencelock SET owner = NULL, ends = now()";
    let (_server, store) = start(&[TABLE, MIGRATION, &shared_lock(UNLIMITED), force]).await;
    assert_eq!(attempt(&*store.backend(), "k", 1).await, Some(TOKEN + 1));
}

#[tokio::test]
async fn a_stored_waiter_is_woken_and_keeps_its_turn_also_against_a_poller() {
    let lock = exclusive_lock("k", RELEASED);
    let (server, store) = start(&[TABLE, MIGRATION, &lock, &waiter()]).await;
    let mut session = Session::listening(&server, "fencelock_7").await;
    release(&*store.backend(), "k", RELEASED).await;
    assert_eq!(session.next_payload().await, format!("{PAYLOAD} {PLACE}"));
    assert_eq!(attempt(&*store.backend(), "k", 1).await, None);

    let pooler = PgBouncer::start(&server);
    let pooled = Connector::new(pooler.url()).connect().await.unwrap();
    let backend = pooled.backend();
    // The client learns from this failure that it has to poll.
    let wakeups = backend.wakeups().unwrap();
    wakeups.subscribe(&key("k"), None).await.unwrap_err();
    assert_eq!(attempt(&*backend, "k", 1).await, None);
}

#[tokio::test]
async fn a_listener_holds_an_advisory_lock_of_the_documented_class() {
    let (server, store) = start(&[TABLE, MIGRATION]).await;
    let backend = store.backend();
    let wakeups = backend.wakeups().unwrap();
    let _subscription = wakeups.subscribe(&key("k"), None).await.unwrap();
    let modes = "SELECT DISTINCT mode FROM pg_locks
        WHERE locktype = 'advisory' AND classid = 1717923427 AND granted";
    let is_held = async || server.sql(modes) == "ShareLock";
    eventually("the listener takes its advisory lock", is_held).await;
}

#[tokio::test]
async fn a_stored_ticket_resumes_its_lock() {
    let (_server, store) = start(&[TABLE, &exclusive_lock("k", RELEASED)]).await;
    let text = "fencelock-ticket-1 600000 0 43 0123456789abcdef0123456789abcdef:released-1 k";
    let ticket: Ticket = text.parse().unwrap();
    let guard = store.locks().resume(&ticket).await.unwrap();
    assert!(guard.fencing_token().unwrap().get() > TOKEN);
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_job_that_is_done_stays_done_before_and_after_the_migration() {
    use super::jobs::{DONE_KEY, DONE_OWNER, assert_done};

    let (_server, store) = start(&[TABLE, &exclusive_lock(DONE_KEY, DONE_OWNER)]).await;
    assert_done(&store.locks()).await;
    store.set_up().await.unwrap();
    assert_done(&store.locks()).await;
}
