//! The errors of a call after the ordinary mistakes and outages.

use std::assert_matches;

use lock_core::backend::BackendErrorCause;
use lock_core::{LockError, Locks};
use lock_mysql::MysqlBackend;
use lock_testkit::server::{MysqlServer, Port};

use crate::support::*;

async fn assert_call_fails(url: String, cause: &str, is_retryable: bool) -> LockError {
    let backend = MysqlBackend::builder(url).connect_lazy().unwrap();
    let lock = Locks::new(backend).lock("k").with_ttl(300 * SECOND);
    let lock = lock.with_op_timeout(30 * SECOND);
    let error = lock.try_acquire().await.unwrap_err();
    assert!(error.to_string().contains(cause), "{cause}: {error}");
    assert_eq!(error.is_retryable(), is_retryable, "{error}");
    assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    error
}

#[tokio::test]
async fn each_error_names_its_cause_and_is_retryable_only_if_a_retry_can_help() {
    let (server, closed) = (MysqlServer::start_with(&[]), Port::free());
    let right = url(server.port());
    assert_call_fails(url(closed.number()), "refused", true).await;
    assert_call_fails(right.replace("secret", "secret2"), "password", false).await;
    let wrong_database = right.replace("/shop", "/other");
    assert_call_fails(wrong_database, "the database is missing", false).await;
    let error = assert_call_fails(right.clone(), "table of the locks does not exist", false).await;
    // Jobs and candidates wait for a migration only if they know this cause.
    assert_matches!(error, LockError::Backend { source, .. }
        if source.known_cause() == Some(BackendErrorCause::MissingTable));

    server.sql(&format!("USE shop; {}", MysqlBackend::TABLE));
    // InnoDB returns this code if its disk is full.
    let full = "CREATE TRIGGER no_space BEFORE INSERT ON fencelock FOR EACH ROW \
                SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1114";
    for (change, cause, is_retryable) in [
        (full, "disk or the table is full", true),
        ("REVOKE INSERT ON shop.* FROM app", "a permission", false),
        ("SET GLOBAL read_only = 1", "the server is read-only", true),
    ] {
        server.sql(&format!("USE shop; {change}"));
        assert_call_fails(right.clone(), cause, is_retryable).await;
    }
}
