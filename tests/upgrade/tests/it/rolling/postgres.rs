//! The migration, and parked attempts, which `parking.rs` in lock-postgres describes.

use lock_testkit::eventually_blocking;
use lock_testkit::server::PostgresServer;

use super::programs::{BOTH_ORDERS, Version};

/// With these functions, a parked attempt waits for the holder's advisory lock without a time
/// limit, and a holder keeps that lock until it exits. So the test does not have to be quick.
const REMOVE_TIME_LIMITS: &str = "
    CREATE FUNCTION pg_advisory_xact_lock_shared(int8) RETURNS void SET lock_timeout = 0
      LANGUAGE sql AS 'SELECT pg_catalog.pg_advisory_xact_lock_shared($1)';
    CREATE FUNCTION pg_advisory_unlock_all() RETURNS void LANGUAGE sql AS '';
    ALTER ROLE postgres SET search_path = public, pg_catalog";

const PARKED_ATTEMPTS: &str =
    "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";

/// A server with the table that the last release creates.
pub(super) fn start() -> PostgresServer {
    let server = PostgresServer::start();
    Version::Release.output(&server.url(), "init");
    server
}

#[test]
fn a_holder_of_the_release_keeps_its_lock_while_today_migrates_the_table() {
    let server = PostgresServer::start();
    let url = server.url();
    server.sql(include_str!("../stored/postgres/table.sql"));
    let holder = Version::Release.hold(&url, "--key k");
    let token = holder.token();
    Version::Today.assert_busy(&url, "--key k");

    Version::Today.output(&url, "init");
    let waiter = Version::Today.wait(&url, "semaphore");
    holder.finish();
    assert!(waiter.token() > token);
    Version::Release.assert_busy(&url, "--key k");
    waiter.finish();
}

#[test]
fn an_attempt_parks_behind_a_holder_of_the_other_version() {
    for (one, other) in BOTH_ORDERS {
        let server = start();
        let url = server.url();
        server.sql(REMOVE_TIME_LIMITS);
        // A holder calls the next waiter only after a short turn, which it measures in tokens.
        // Tokens that are ahead of the clock grow by one, so each turn counts as short.
        server.sql("INSERT INTO fencelock VALUES ('k', NULL, now(), 9e15)");
        let holder = one.hold(&url, "--key k");
        holder.token();
        let [caller, parked, last] =
            [one, other, one].map(|version| version.wait(&url, "exclusive"));
        holder.finish();
        let token = caller.token();
        eventually_blocking("the next waiter parks its attempt", || {
            server.sql(PARKED_ATTEMPTS) == "1"
        });

        caller.finish();
        assert_eq!(parked.token(), token + 1, "{other:?}");
        parked.finish();
        assert_eq!(last.token(), token + 2, "{one:?}");
        last.finish();
    }
}
