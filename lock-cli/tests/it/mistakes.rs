//! Each kind of caller learns the cause of the ordinary mistakes and outages.

use std::time::Duration;

use fencelock::{BackendErrorKind, Connector, Store};
use lock_testkit::server::Port;

use crate::operator::Operator;

const PASSWORD: &str = "hunter2";

/// The text of an error, and whether it is retryable.
type Report = (String, bool);

async fn attempt(store: &Store) -> Report {
    let lock = store.locks().lock("k").with_ttl(Duration::from_secs(300));
    let lock = lock.with_op_timeout(Duration::from_secs(30));
    let error = lock.try_acquire().await.unwrap_err();
    assert!(!format!("{error:?}").contains(PASSWORD), "{error:?}");
    (error.to_string(), error.is_retryable())
}

/// The first error after `connect`, and the one after `connect_lazy`.
#[tokio::main(flavor = "current_thread")]
async fn direct_calls(url: &str) -> [Report; 2] {
    let connected = match Connector::new(url).connect().await {
        Ok(store) => attempt(&store).await,
        Err(error) => (
            error.to_string(),
            error.kind() == BackendErrorKind::Transient,
        ),
    };
    let lazy = Connector::new(url).connect_lazy().unwrap();
    [connected, attempt(&lazy).await]
}

/// `check` must print `advice` as the thing to do.
#[track_caller]
fn assert_all_name(operator: &Operator, cause: &str, advice: &str, is_retryable: bool) {
    for (text, retryable) in direct_calls(&operator.url) {
        assert!(text.contains(cause) && !text.contains(PASSWORD), "{text}");
        assert_eq!(retryable, is_retryable, "{text}");
    }
    let run = operator.sees(
        "run --key k --try --op-timeout 20s --ttl 5m -- true",
        69,
        &[cause],
    );
    assert!(!run.contains(PASSWORD), "{run}");
    let check = operator.sees("check", 69, &[cause]);
    let mut advices = check.lines().filter(|line| line.contains("to do:"));
    assert!(advices.any(|line| line.contains(advice)), "{check}");
    assert!(!check.contains(PASSWORD), "{check}");
}

#[test]
fn direct_calls_and_the_command_name_each_cause_on_postgres() {
    let (mut operator, closed) = (Operator::on_postgres(), Port::free());
    let server = operator.postgres.as_ref().unwrap();
    server.set_password("app", PASSWORD);
    let url =
        |password, port, database| format!("postgres://app:{password}@127.0.0.1:{port}/{database}");
    let port = server.port();
    let right = url(PASSWORD, port, "postgres");
    for (url, cause, advice, is_retryable) in [
        (
            right.clone(),
            "relation \"fencelock\" does not exist",
            "`fencelock init`",
            false,
        ),
        (
            url("hunter22", port, "postgres"),
            "password authentication failed",
            "the password",
            false,
        ),
        (
            url(PASSWORD, port, "other"),
            "database \"other\" does not exist",
            "correct the URL",
            false,
        ),
        (
            url(PASSWORD, closed.number(), "postgres"),
            "refused",
            "check that the server runs",
            true,
        ),
        // A failover can make the server writable.
        (
            format!("{right}?options=-cdefault_transaction_read_only%3Don"),
            "database does not allow writes",
            "standby",
            true,
        ),
    ] {
        operator.url = url;
        assert_all_name(&operator, cause, advice, is_retryable);
    }

    operator.url = right;
    operator.sql(fencelock::PostgresBackend::TABLE);
    operator.sql("ALTER ROLE app NOSUPERUSER; GRANT SELECT, UPDATE, DELETE ON fencelock TO app");
    assert_all_name(&operator, "INSERT", "GRANT INSERT", false);
}
