//! One server, and a backend that several runtimes use.

use crate::support::runtimes::*;
use crate::support::*;

fn server() -> (RedisServer, impl AsyncFnOnce() -> Backend) {
    let server = RedisServer::start();
    let url = server.url();
    (server, async move || connected(url).await)
}

#[test]
fn a_server_can_be_used_by_one_runtime_after_the_other() {
    let (server, connect) = server();
    works_on_one_runtime_after_the_other(&[&server], connect);
}

#[test]
fn a_server_can_be_used_by_many_runtimes_at_once() {
    let (_server, connect) = server();
    works_on_many_runtimes_at_once(connect);
}

#[test]
fn a_server_works_beside_a_runtime_that_is_not_polled() {
    let (_server, connect) = server();
    works_beside_a_runtime_that_is_not_polled(connect);
}

#[test]
fn a_waiter_is_woken_after_its_runtime_has_ended() {
    let (_server, connect) = server();
    wakes_a_waiter_after_its_runtime_has_ended(connect);
}
