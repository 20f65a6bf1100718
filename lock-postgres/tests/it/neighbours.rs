//! Other applications, their settings, and changes by hand.

use lock_core::{ForceRelease as _, LockBackend as _, Ownership};
use lock_testkit::server::PostgresServer;
use tokio::task::JoinSet;

use crate::support::*;

#[tokio::test]
async fn releases_get_through_beside_sessions_that_notify() {
    let server =
        PostgresServer::start_with(&["fsync=on", "commit_delay=10000", "commit_siblings=0"]);
    let (backend, mut sessions) = (client_of(&server.url()).await, JoinSet::new());
    server.sql("CREATE TABLE events ()");
    for _ in 0..8 {
        let session = connect(&server.url()).await;
        sessions.spawn(async move {
            while session
                .batch_execute("INSERT INTO events DEFAULT VALUES; NOTIFY other")
                .await
                .is_ok()
            {}
        });
    }
    for _ in 0..100 {
        let (key, me) = (key("k"), owner());
        take(&backend, &key, &me).await;
        assert_eq!(backend.release(&key, &me).await.unwrap(), Ownership::Held);
    }
    assert!(sessions.try_join_next().is_none());
}

#[tokio::test]
async fn a_backend_without_wakeups_sends_no_message() {
    let (server, _) = server_and_client().await;
    server.sql(
        "CREATE SEQUENCE sent; CREATE FUNCTION public.pg_notify(text, text) RETURNS void \
         AS $$ SELECT nextval('sent') $$ LANGUAGE sql; \
         ALTER DATABASE postgres SET search_path = public, pg_catalog",
    );
    let backend = client_of(&server.url()).await;
    for (backend, has_sent) in [(backend.clone().without_wakeups(), "f"), (backend, "t")] {
        round_trip(&backend).await;
        take(&backend, &key("k"), &owner()).await;
        backend.force_release(&key("k")).await.unwrap();
        assert_eq!(server.sql("SELECT is_called FROM sent"), has_sent);
    }
}

#[tokio::test]
async fn a_row_without_an_end_is_listed_and_released() {
    let ((server, backend), key) = (server_and_client().await, key("k"));
    take(&backend, &key, &owner()).await;
    server.sql("UPDATE fencelock SET ends = 'infinity'");
    assert_eq!(backend.list("", 9).await.unwrap().len(), 1);
    assert_eq!(backend.details(&key).await.unwrap().holders.len(), 1);
    assert!(backend.force_release(&key).await.unwrap().is_some());
}
