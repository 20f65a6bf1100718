//! Fencing tokens grow after the store has come back with older data.

use lock_core::{FencingToken, LockKey};
use tokio::time::sleep;

use super::Servers;
use super::steps::*;
use crate::cases::steps::{eventually_within, hold};
use crate::runner::erased::Client;

/// The store restarts with a backup, in which three locks are free and have old tokens. A new, a
/// lazy and a long-lived client each take one of them, and get a greater token than all earlier
/// ones.
///
/// Without [`TOKENS_OUTLAST_A_RESTORE`](super::Deployment::TOKENS_OUTLAST_A_RESTORE), they only
/// have to get their locks.
pub async fn tokens_grow_after_a_restart_with_older_data(servers: Servers) {
    let (long_lived, writer) = (servers.direct().await, servers.direct().await);
    let keys = [new_key(), new_key(), new_key()];
    for key in &keys {
        token_of(&long_lived, key).await;
    }
    servers.0.back_up().await;
    let mut newest = Vec::new();
    for key in &keys {
        token_of(&writer, key).await;
        newest.push(token_of(&writer, key).await);
    }

    servers.0.restore().await;
    // Tokens follow the store's clock, which may count whole seconds.
    sleep(ROUNDING).await;
    let lazy = servers.0.lazy_client(&servers.0.ports());
    let clients = [
        ("new", servers.direct().await),
        ("lazy", Client(lazy.expect("a lazy client"))),
        ("long-lived", long_lived),
    ];
    for (((name, client), key), before) in clients.iter().zip(&keys).zip(newest) {
        let after = token_of(client, key).await;
        assert!(
            after > before || !servers.0.tokens_outlast_a_restore(),
            "the token of a {name} client goes back: {before:?}, then {after:?}"
        );
    }
}

/// Takes the lock, and returns its token when it is free again.
async fn token_of(client: &Client, key: &LockKey) -> Option<FencingToken> {
    let lock = locks(client).lock(key.name());
    let guard = hold(&lock).await;
    let token = guard.fencing_token();
    // A failed release is retried in the background.
    let _ = guard.release().await;
    let is_free = async || remaining(client, key).await.is_none();
    eventually_within(RECOVERY, "the lock is released", is_free).await;
    token
}
