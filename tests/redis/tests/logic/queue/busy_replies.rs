//! `acquire_busy.lua` replies to a waiter that asks for one token, and `acquire.lua` to a waiter
//! that asks for more. Both must agree.

use std::assert_matches;

use lock_core::backend::Busy;

use super::*;

const COUNTER: &str = "{k}:fencelock:fence";

/// The attempts of a client always reach `acquire.lua` until it has had a grant.
async fn start_with_checked_permissions() -> (RedisServer, Backend) {
    let (server, backend) = server_and_client().await;
    round_trip(&backend).await;
    (server, backend)
}

async fn agreed_reply(waiter: &Waiter) -> Busy {
    let reply = async |tokens| {
        let mine = owner();
        let mut request = AcquireRequest::new(&waiter.key, &mine, TTL)
            .with_place(Some(&waiter.place))
            .with_tokens(tokens);
        request.max_silence = LASTING;
        busy(waiter.backend.try_acquire(request).await)
    };
    let before = reply(2).await;
    let mut short = reply(1).await;
    let after = reply(2).await;
    assert!((after.holder.remaining..=before.holder.remaining).contains(&short.holder.remaining));
    short.holder.remaining = after.holder.remaining;
    assert_eq!(short, after);
    short
}

#[tokio::test]
async fn both_replies_agree_on_each_counter() {
    let (server, backend) = start_with_checked_permissions().await;
    let (key, _) = hold(&backend).await;
    let waiter = Waiter::enter(&backend, &key).await;
    for (command, value, is_token) in [
        ("SET", "7", true),
        ("SET", "9007199254740991", true),
        ("SET", "9007199254740992", false),
        ("SET", "00000000000000007", false),
        ("SET", "-7", false),
        ("SET", "1e3", false),
        ("SET", "text", false),
        ("SET", "", false),
        ("RPUSH", "7", false),
        ("DEL", COUNTER, false),
    ] {
        server.cli(&["DEL", COUNTER]);
        server.cli(&[command, COUNTER, value]);
        let token = agreed_reply(&waiter).await.holder.fencing;
        assert_eq!(token.is_some(), is_token, "{command} {value}");
    }
}

#[tokio::test]
async fn both_replies_agree_on_each_holder() {
    let (server, backend) = start_with_checked_permissions().await;
    let (key, _) = hold(&backend).await;
    let waiter = Waiter::enter(&backend, &key).await;
    let longest = Owner::fresh(Some(&"x".repeat(128))).unwrap();
    let too_long = format!("{}x", longest.expose());
    for value in ["", "another library", longest.expose(), &too_long] {
        server.cli(&["SET", "k", value]);
        agreed_reply(&waiter).await;
    }
}

#[tokio::test]
async fn both_replies_agree_behind_a_woken_waiter() {
    let (server, backend) = start_with_checked_permissions().await;
    let (key, mine) = hold(&backend).await;
    let _first = Waiter::enter(&backend, &key).await;
    let second = Waiter::enter(&backend, &key).await;
    still_held(backend.release(&key, &mine).await);
    agreed_reply(&second).await;

    // Only `acquire.lua` reads the value of a free lock.
    let before = calls(&server, "getrange");
    busy(second.attempt(&owner()).await);
    assert_eq!(calls(&server, "getrange"), before);
}

#[tokio::test]
async fn a_removed_waiter_stays_ahead_of_a_later_one_that_was_woken() {
    let (_server, backend) = start_with_checked_permissions().await;
    let (key, mine) = hold(&backend).await;
    let first = Waiter::enter(&backend, &key).await;
    let _second = Waiter::enter(&backend, &key).await;
    first.leave().await;
    still_held(backend.release(&key, &mine).await);
    let reply = first.attempt(&owner()).await;
    assert_matches!(reply, Ok(Attempt::Granted(_)));
}
