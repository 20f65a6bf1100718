//! A client of the application's, on which the application has begun a transaction.

use std::sync::Arc;

use lock_core::{AcquireRequest, BackendErrorKind, ForceRelease as _, LockBackend as _};
use lock_postgres::PostgresBackend;

use crate::support::*;

#[tokio::test]
async fn requests_change_nothing_in_a_transaction_of_the_application() {
    let (server, own) = server_and_client().await;
    let ([held, free], me) = ([key("held"), key("free")], owner());
    take(&own, &held, &me).await;
    let client = Arc::new(connect(&server.url()).await);
    let backend = PostgresBackend::from_client(Arc::clone(&client));
    // At the first use, and later.
    for _ in 0..2 {
        client.batch_execute("BEGIN").await.unwrap();
        let reader = AcquireRequest::new(&free, &me, TTL).with_at_most(2);
        for error in [
            attempt(&backend, &free, &me).await.err(),
            backend.try_acquire(reader).await.err(),
            renew(&backend, &[&held], &me).await.remove(0).err(),
            backend.release(&held, &me).await.err(),
            backend.force_release(&held).await.err(),
            backend.inspect(&held).await.err(),
        ] {
            let error = error.unwrap();
            assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
            assert_says(&error, "transaction of the application");
        }
        let state = "SELECT concat_ws(' ', txid_current_if_assigned(), \
                     current_setting('synchronous_commit'), current_setting('lock_timeout'))";
        let state: String = client.query_one(state, &[]).await.unwrap().get(0);
        assert_eq!(state, "on 0", "the transaction has written nothing");
        client.batch_execute("COMMIT").await.unwrap();
        round_trip(&backend).await;
    }
}

#[tokio::test]
async fn a_migration_stays_out_of_a_transaction_that_the_application_begins_meanwhile() {
    let server = unmigrated_server();
    let client = Arc::new(connect(&server.url()).await);
    let backend = PostgresBackend::from_client(Arc::clone(&client));
    let backend = backend.with_schema("public").unwrap();
    let state = "SELECT concat_ws(' ', txid_current_if_assigned(), \
                 current_setting('search_path'), current_setting('lock_timeout'))";
    let state = async || {
        client
            .query_one(state, &[])
            .await
            .unwrap()
            .get::<_, String>(0)
    };
    let before = state().await;
    // `BEGIN` arrives after the table was examined, and before it is changed.
    let (migrated, begun) = tokio::join!(biased; backend.migrate(), client.batch_execute("BEGIN"));
    begun.unwrap();
    assert_eq!(state().await, before);
    assert_says(&migrated.unwrap_err(), "transaction of the application");

    client.batch_execute("COMMIT").await.unwrap();
    backend.migrate().await.unwrap();
    round_trip(&backend).await;
    assert_eq!(state().await, before);
    assert_eq!(server.sql("SELECT count(waiters) FROM fencelock"), "0");
}
