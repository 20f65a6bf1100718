//! Redis formats 1 to 3, on both clients. `docs/formats.md` describes the keys.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::UNIX_EPOCH;

use fencelock::backend::UNLIMITED;
use fencelock::{Connector, Store, Ticket};
use lock_testkit::server::RedisServer;

use super::{RELEASED, TODAY, TOKEN, assert_held, attempt, release, renew};
use crate::{SOON, TTL};

/// The helper keys and the wake-up channel of the lock `k`.
const COUNTER: &str = "{k}:fencelock:fence";
const QUEUE: &str = "{k}:fencelock:queue";
const CHANNEL: &str = "{k}:fencelock:wake";

/// The score of a waiter in the queue: its arrival, in microseconds since 1970.
const ARRIVAL: &str = "1700000000000000";

/// Runs `test` for each client, on an empty server.
async fn with_each_client(test: impl AsyncFn(&RedisServer, Store)) {
    for client in ["", "fred+"] {
        let server = RedisServer::start();
        let connector = Connector::new(format!("{client}{}?recovery_pause=0", server.url()));
        test(&server, connector.connect().await.unwrap()).await;
    }
}

/// The time at which an entry expires if it is written now, in milliseconds since 1970.
fn expiry() -> String {
    let expiry = UNIX_EPOCH.elapsed().unwrap() + TTL;
    expiry.as_millis().to_string()
}

fn store_exclusive_lock(server: &RedisServer) {
    server.cli(&["SET", "k", RELEASED, "PXAT", &expiry()]);
    server.cli(&["SET", COUNTER, &TOKEN.to_string(), "EX", "86400"]);
}

fn store_shared_lock(server: &RedisServer, limit: &str) {
    let expiry = expiry();
    server.cli(&["ZADD", "k", "0", "#fencelock"]);
    server.cli(&["ZADD", "k", &expiry, RELEASED]);
    server.cli(&["ZADD", "k", limit, &format!("#{RELEASED}")]);
    server.cli(&["PEXPIREAT", "k", &expiry]);
    server.cli(&["SET", COUNTER, &TOKEN.to_string(), "EX", "86400"]);
}

/// Stores the exclusive waiter number 7 of the client `old`, and listens on that client's channel.
/// A release removes a waiter whose client does not listen.
fn store_waiter(server: &RedisServer) -> Subscription {
    server.cli(&["ZADD", QUEUE, ARRIVAL, "1:old.7", &expiry(), "!1:old.7"]);
    // This postpones the turn of the waiters outside the queue until after the test.
    server.cli(&["ZADD", QUEUE, &expiry(), "window"]);
    Subscription::new(server, &format!("{CHANNEL}:old"))
}

struct Subscription(BufReader<TcpStream>);

impl Subscription {
    fn new(server: &RedisServer, channel: &str) -> Self {
        let mut stream = TcpStream::connect(("127.0.0.1", server.port())).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let length = channel.len();
        write!(
            stream,
            "*2\r\n$9\r\nSUBSCRIBE\r\n${length}\r\n{channel}\r\n"
        )
        .unwrap();
        let mut subscription = Self(BufReader::new(stream));
        // The confirmation has the form of a message, with the number of subscriptions.
        assert_eq!(subscription.next_message(), "1");
        subscription
    }

    fn next_message(&mut self) -> String {
        let mut line = || {
            let mut line = String::new();
            self.0.read_line(&mut line).expect("no message arrived");
            line.trim_end().to_owned()
        };
        assert_eq!(line(), "*3");
        let [_kind, _channel, message] = std::array::from_fn(|_| match line().split_at(1) {
            ("$", _) => line(),
            (_, number) => number.to_owned(),
        });
        message
    }
}

#[tokio::test]
async fn a_stored_lock_stays_held_and_its_counter_continues() {
    with_each_client(async |server, store| {
        let backend = store.backend();
        store_exclusive_lock(server);
        assert_held(&*backend, "k", TOKEN).await;
        assert_eq!(attempt(&*backend, "k", UNLIMITED).await, None);
        renew(&*backend, "k", RELEASED).await;
        release(&*backend, "k", RELEASED).await;

        assert_eq!(attempt(&*backend, "k", 1).await, Some(TOKEN + 1));
        assert_eq!(server.cli(&["GET", "k"]).text(), TODAY);
        let counter = server.cli(&["GET", COUNTER]).text();
        assert_eq!(counter, (TOKEN + 1).to_string());
    })
    .await;
}

#[tokio::test]
async fn a_stored_reader_admits_readers_and_keeps_a_writer_out() {
    with_each_client(async |server, store| {
        let backend = store.backend();
        store_shared_lock(server, "1000000000");
        assert_held(&*backend, "k", TOKEN).await;
        assert_eq!(attempt(&*backend, "k", UNLIMITED).await, Some(TOKEN));
        let limit = server.cli(&["ZSCORE", "k", &format!("#{TODAY}")]).text();
        assert_eq!(limit.parse(), Ok(1e9));

        release(&*backend, "k", TODAY).await;
        renew(&*backend, "k", RELEASED).await;
        release(&*backend, "k", RELEASED).await;
        assert_eq!(attempt(&*backend, "k", 1).await, Some(TOKEN + 1));
    })
    .await;
}

#[tokio::test]
async fn the_limit_of_a_stored_semaphore_applies() {
    with_each_client(async |server, store| {
        store_shared_lock(server, "2");
        assert_eq!(attempt(&*store.backend(), "k", 3).await, Some(TOKEN));
        let third = store.locks().lock("k").permits(3).try_acquire().await;
        assert!(third.unwrap_err().is_busy());
    })
    .await;
}

#[tokio::test]
async fn a_stored_waiter_is_woken_and_keeps_its_turn() {
    with_each_client(async |server, store| {
        let backend = store.backend();
        store_exclusive_lock(server);
        let mut waiter = store_waiter(server);
        release(&*backend, "k", RELEASED).await;
        assert_eq!(waiter.next_message(), "7 0");
        assert_eq!(attempt(&*backend, "k", 1).await, None);
    })
    .await;
}

#[tokio::test]
async fn a_release_grants_the_lock_to_a_stored_parked_attempt() {
    with_each_client(async |server, store| {
        let backend = store.backend();
        // Only a client that has waited for some lock serves parked attempts.
        server.cli(&["SET", "other", RELEASED, "PXAT", &expiry()]);
        assert_eq!(attempt(&*backend, "other", 1).await, None);

        assert!(attempt(&*backend, "k", 1).await.is_some());
        let mut waiter = store_waiter(server);
        // The attempt asks for one token, and has the nonce 42.
        let parked = format!("?1:old.7 {} 600000 900000 1 42 {RELEASED}", expiry());
        server.cli(&["ZADD", QUEUE, "-1", &parked]);
        release(&*backend, "k", TODAY).await;

        let token = server.cli(&["GET", COUNTER]).text();
        assert_eq!(waiter.next_message(), "7 ping");
        assert_eq!(waiter.next_message(), format!("7 granted 42 {token}"));
        assert_held(&*backend, "k", token.parse().unwrap()).await;
    })
    .await;
}

#[tokio::test]
async fn a_stored_ticket_resumes_its_lock() {
    with_each_client(async |server, store| {
        store_exclusive_lock(server);
        let text = "fencelock-ticket-1 600000 0 43 0123456789abcdef0123456789abcdef:released-1 k";
        let ticket: Ticket = text.parse().unwrap();
        let guard = store.locks().resume(&ticket).await.unwrap();
        assert!(guard.fencing_token().unwrap().get() > TOKEN);

        let text = guard.into_ticket().await.unwrap().expose();
        let owner = server.cli(&["GET", "k"]).text();
        assert_ne!(owner, RELEASED);
        assert!(text.starts_with("fencelock-ticket-1 "), "{text}");
        let end = format!(" 0 {} {owner} k", owner.len());
        assert!(text.ends_with(&end), "{text}");
    })
    .await;
}

#[tokio::test]
async fn each_key_keeps_its_counter_and_its_channel() {
    with_each_client(async |server, store| {
        let rows = include_str!("keys.tsv").lines();
        for row in rows.filter(|row| !row.starts_with('#')) {
            let cells: Vec<_> = row.split('\t').collect();
            let [prefix, name, counter, channel, ..] = cells[..] else {
                panic!("invalid row: {row}")
            };
            server.cli(&["SET", counter, &TOKEN.to_string()]);
            let mut wakeups = Subscription::new(server, channel);
            let lock = store.locks().with_prefix(prefix).lock(name);
            let guard = lock.with_op_timeout(SOON).acquire().await.unwrap();
            assert_eq!(guard.fencing_token().unwrap().get(), TOKEN + 1, "{row}");
            let key = format!("{prefix}{name}");
            assert_eq!(server.cli(&["EXISTS", &key]).integer(), 1, "{row}");
            guard.release().await.unwrap();
            assert_eq!(wakeups.next_message(), "", "{row}");
        }
    })
    .await;
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_job_that_is_done_stays_done() {
    use super::jobs::{DONE_KEY, DONE_OWNER, assert_done};

    with_each_client(async |server, store| {
        server.cli(&["SET", DONE_KEY, DONE_OWNER, "EX", "600"]);
        assert_done(&store.locks()).await;
    })
    .await;
}
