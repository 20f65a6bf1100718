//! lock-core merges all renewals that are due into one call, which has no size limit.

use lock_core::{LockBackend as _, Ownership};
use lock_postgres::PostgresBackend;
use lock_testkit::server::PostgresServer;

use crate::support::*;

const ENTRIES: usize = 30_000;

/// Every third key is free, so the order of the responses shows.
async fn renews_all_in_one_commit(server: &PostgresServer, backend: &PostgresBackend) {
    assert!(backend.capabilities().merged_renewals);
    let me = owner();
    take(backend, &key("model"), &me).await;
    server.sql(&format!(
        "INSERT INTO fencelock (key, owner, ends, token) \
         SELECT convert_to('k' || i, 'UTF8'), owner, ends, token \
         FROM fencelock, generate_series(0, {ENTRIES} - 1) AS i \
         WHERE key = 'model' AND i % 3 > 0"
    ));
    let keys = Vec::from_iter((0..ENTRIES).map(|index| key(&format!("k{index}"))));
    let answers = renew(backend, &Vec::from_iter(&keys), &me).await;
    assert_eq!(answers.len(), ENTRIES);
    let expected = [Ownership::Absent, Ownership::Held, Ownership::Held];
    for (answer, expected) in answers.into_iter().zip(expected.into_iter().cycle()) {
        assert_eq!(answer.unwrap(), expected);
    }
    let renewed = "SELECT count(*) || ' in ' || count(DISTINCT xmin::text) FROM fencelock \
                   WHERE owner IS NOT NULL \
                   AND ends > (SELECT ends FROM fencelock WHERE key = 'model')";
    assert_eq!(server.sql(renewed), format!("{} in 1", ENTRIES / 3 * 2));
}

#[tokio::test]
async fn one_call_renews_tens_of_thousands_of_entries() {
    let (server, backend) = server_and_client().await;
    renews_all_in_one_commit(&server, &backend).await;
}

/// The arguments are part of the statement's text there, as behind a pooler.
#[cfg(feature = "sqlx-0_9")]
#[tokio::test]
async fn one_call_renews_tens_of_thousands_of_entries_with_sqlx() {
    let (server, _) = server_and_client().await;
    let pool = ::sqlx_0_9::PgPool::connect_lazy(&server.url()).unwrap();
    renews_all_in_one_commit(&server, &PostgresBackend::from_sqlx(&pool).unwrap()).await;
}
