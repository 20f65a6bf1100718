//! The example `bank` on a server, with its locks in the database and in memory.

use lock_testkit::server::PostgresServer;

#[allow(dead_code, reason = "its main function")]
#[path = "../../examples/bank.rs"]
mod example;

#[tokio::test]
async fn interest_is_added_with_either_store() {
    let server = PostgresServer::start();
    server.sql("CREATE TABLE account AS SELECT 7::bigint AS id, 10000::bigint AS balance");
    let pool = sqlx::PgPool::connect(&server.url()).await.unwrap();
    let store = fencelock::PostgresBackend::from_sqlx(&pool).unwrap();
    store.migrate().await.unwrap();
    for (locks, store, balance) in [
        (fencelock::Locks::new(store.clone()), Some(store), "10100"),
        (
            fencelock::Locks::new(fencelock::MemoryBackend::new()),
            None,
            "10201",
        ),
    ] {
        let (pool, locks) = (
            pool.clone(),
            locks.with_op_timeout(std::time::Duration::from_secs(10)),
        );
        let bank = example::Bank { pool, locks, store };
        example::add_interest(&bank, 7).await.unwrap();
        assert_eq!(server.sql("SELECT balance FROM account"), balance);
    }
}
