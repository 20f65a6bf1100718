//! The counter is right under the lock of each store.

use lock_testkit::server::{PostgresServer, RedisServer};

use crate::output::{Output, command};

fn count(urls: &[String]) -> Output {
    let arguments = "--processes 3 --increments 20";
    let output = Output::of(command(env!("CARGO_BIN_EXE_counter"), arguments, urls));
    output.assert(0, "final count: 60 of 60: right");
    output
}

#[test]
fn the_count_is_right_on_redis_and_no_key_stays() {
    let server = RedisServer::start();
    for library in ["", "fred+"] {
        count(&[format!("{library}{}", server.url())]).assert(0, "highest fencing token");
        assert_eq!(server.cli(&["DBSIZE"]).integer(), 0);
    }
}

#[test]
fn the_count_is_right_on_postgresql_and_on_a_quorum_of_different_stores() {
    let (postgres, redis) = (
        PostgresServer::start(),
        [0, 1].map(|_| RedisServer::start()),
    );
    count(&[postgres.url()]).assert(0, "highest fencing token");
    let quorum = count(&[redis[0].url(), postgres.url(), redis[1].url()]);
    assert!(!quorum.text.contains("fencing token"), "{quorum}");
}
