//! A lock over several servers.

use std::assert_matches;
use std::sync::Arc;

use fencelock::{Connector, FredBackend, PostgresBackend, Quorum, locked};
use lock_testkit::server::PostgresServer;

use crate::support::*;

mod faults;
mod late_copies;
mod replicas;

/// Makes a client for a URL.
type Client = fn(&str) -> Arc<dyn LockBackend>;

/// redis-rs and fred, with time limits that are long enough for a busy machine.
const CLIENTS: [Client; 2] = [
    |url| Arc::new(lazy(url)),
    |url| {
        let builder = FredBackend::builder(url).with_connect_timeout(20 * SECOND);
        Arc::new(
            builder
                .with_response_timeout(20 * SECOND)
                .connect_lazy()
                .unwrap(),
        )
    },
];

fn quorum(urls: impl IntoIterator<Item = String>) -> Quorum {
    let urls = urls.into_iter();
    let members = urls.map(|url| Arc::new(lazy(&url)) as Arc<dyn LockBackend>);
    Quorum::new(members).unwrap()
}

#[locked("report", wait = "0s", every = "1h", on_busy = "skip", locks = locks)]
async fn report(locks: &Locks) -> Result<Option<()>, LockError> {
    Ok(Some(()))
}

/// The macro takes locks on such a quorum too.
#[tokio::test]
async fn a_quorum_can_have_stores_of_different_kinds() {
    let (one, other) = (RedisServer::start(), RedisServer::start());
    let postgres = PostgresServer::start();
    postgres.sql(PostgresBackend::TABLE);
    // Two processes.
    let [first, second] = [0, 1].map(|_| {
        let urls = [one.url(), format!("fred+{}", other.url()), postgres.url()];
        let store = Connector::from_urls(urls).connect_lazy().unwrap();
        // Long enough for a busy machine.
        store.locks().with_op_timeout(20 * SECOND)
    });
    let guard = first.lock("k").acquire().await.unwrap();
    let lock = second.lock("k");
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    let (next, released) = tokio::join!(lock.acquire(), guard.release());
    released.unwrap();
    assert!(next.unwrap().is_held());

    assert_eq!(report(&first).await.unwrap(), Some(()));
    assert_eq!(report(&second).await.unwrap(), None);
}

/// Nothing connects here.
#[tokio::test]
async fn two_databases_of_one_server_are_refused() {
    let urls = ["redis://one", "redis://other", "redis://one:6379/3"];
    let members = urls.map(|url| Arc::new(lazy(url)) as Arc<dyn LockBackend>);
    let error = Quorum::new(members).unwrap_err();
    assert!(error.to_string().contains("is listed twice"), "{error}");
}

/// A script with a fencing counter would cost each server several times as much.
#[tokio::test]
async fn a_free_lock_takes_one_plain_command_at_each_server() {
    let servers = [0, 1, 2].map(|_| RedisServer::start());
    let (quorum, owner) = (quorum(servers.each_ref().map(RedisServer::url)), owner());
    let scripts = || {
        servers
            .iter()
            .map(|server| calls(server, "evalsha"))
            .sum::<u64>()
    };
    // The first attempts send scripts, which check the user's permissions.
    for name in ["a", "b", "c"] {
        let (key, before) = (key(name), scripts());
        let answer = attempt(&quorum, &key, &owner).await;
        assert_matches!(answer, Ok(Attempt::Granted(_)));
        assert!(name != "c" || scripts() == before);
        still_held(quorum.release(&key, &owner).await);
    }
}
