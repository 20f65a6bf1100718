//! Parked attempts on Redis, which `parked.lua` in lock-redis-core describes.

use lock_testkit::eventually_blocking;
use lock_testkit::server::{RedisServer, Reply};

use super::programs::BOTH_ORDERS;

const QUEUE: &str = "{k}:fencelock:queue";

/// The owner of the parked attempt, which is the last of its seven words.
fn parked_owner(server: &RedisServer) -> Option<String> {
    let slots = server.cli(&["ZRANGEBYSCORE", QUEUE, "-1", "-1"]);
    let slot = slots.array().first().map(Reply::text)?;
    slot.split(' ').nth(6).map(str::to_owned)
}

#[test]
fn a_release_grants_the_lock_to_a_parked_attempt_of_the_other_version() {
    for (one, other) in BOTH_ORDERS {
        let server = RedisServer::start();
        let url = server.url();
        let holder = one.hold(&url, "--key k");
        holder.token();
        // Only a process that has waited calls a waiter or grants it the lock.
        let [caller, granter, parked] =
            [one, one, other].map(|version| version.wait(&url, "exclusive"));
        // Now and then a release leaves the lock to the waiters outside the queue, and grants
        // nothing. This postpones the next such release until after the test.
        server.cli(&["ZADD", QUEUE, "9000000000000", "window"]);
        holder.finish();
        caller.token();
        caller.finish();
        let token = granter.token();
        eventually_blocking("the last waiter parks its attempt", || {
            parked_owner(&server).is_some()
        });
        let owner = parked_owner(&server).unwrap();

        // A stopped waiter sends no attempt, so only the release can give it the lock.
        parked.signal("STOP");
        granter.finish();
        assert_eq!(server.cli(&["GET", "k"]).text(), owner, "{other:?}");
        parked.signal("CONT");
        assert!(parked.token() > token);
        parked.finish();
    }
}
