//! A replica with `replica-read-only no`.

use crate::support::*;

#[tokio::test]
async fn a_writable_replica_grants_no_lock_until_the_address_leads_to_a_primary() {
    let primary = closed_port().to_string();
    let args = [
        "--replica-read-only",
        "no",
        "--replicaof",
        "127.0.0.1",
        &primary,
    ];
    let replica = RedisOptions::new().with_args(args).start();
    let backend = connected(format!("{}?allow_eviction=true", replica.url())).await;
    let (key, mine) = (key("k"), owner());
    for key in [&key, &key.__helper("done1").unwrap()] {
        let error = attempt(&backend, key, &mine).await.unwrap_err();
        assert_error(&error, BackendErrorKind::Transient, "READONLY");
    }
    assert_eq!(entries(&replica), Vec::<String>::new());
    replica.cli(&["REPLICAOF", "NO", "ONE"]);
    round_trip(&backend).await;
}

#[tokio::test]
async fn a_demotion_that_keeps_the_connection_is_noticed_within_a_minute() {
    let (server, backend) = server_and_client().await;
    let (held, mine) = (key("held"), owner());
    take(&backend, &held, &mine).await;
    server.cli(&["CONFIG", "SET", "replica-read-only", "no"]);
    server.cli(&["REPLICAOF", "127.0.0.1", &closed_port().to_string()]);
    jump_ahead(61 * SECOND).await;
    let error = attempt(&backend, &key("k"), &mine).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "READONLY");
    still_held(backend.release(&held, &mine).await);
}
