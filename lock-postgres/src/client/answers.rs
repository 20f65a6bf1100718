//! Converts the rows and errors of tokio-postgres to this crate's types.

use std::error::Error as _;
use std::io;

use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind};
use tokio_postgres::error::{DbError, Severity};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use crate::error::{Failure, ServerError};
use crate::row::{Row, Value};

/// Runs one statement. The client does not log its text.
pub(crate) async fn query(client: &Client, text: &str) -> Result<Vec<Row>, Failure> {
    let answer = client.query_typed(text, &[]).await;
    answer.and_then(|answer| rows(&answer)).map_err(failure)
}

pub(super) fn rows(rows: &[tokio_postgres::Row]) -> Result<Vec<Row>, Error> {
    let values = |row: &tokio_postgres::Row| {
        let values = (0..row.len()).map(|index| value(row, index));
        values.collect::<Result<_, _>>().map(Row)
    };
    rows.iter().map(values).collect()
}

fn value(row: &tokio_postgres::Row, index: usize) -> Result<Value, Error> {
    let value = match row.columns().get(index).map(|column| column.type_()) {
        Some(&Type::BOOL) => row.try_get::<_, Option<bool>>(index)?.map(Value::Flag),
        Some(&Type::INT4) => row
            .try_get::<_, Option<i32>>(index)?
            .map(i64::from)
            .map(Value::Number),
        Some(&Type::INT8) => row.try_get::<_, Option<i64>>(index)?.map(Value::Number),
        Some(&Type::TEXT) => row.try_get::<_, Option<String>>(index)?.map(Value::Text),
        Some(&Type::BYTEA) => row.try_get::<_, Option<Vec<u8>>>(index)?.map(Value::Bytes),
        _ => None,
    };
    Ok(value.unwrap_or(Value::Null))
}

fn server_error(answer: &DbError) -> ServerError {
    ServerError {
        code: answer.code().code().to_owned(),
        message: answer.message().to_owned(),
        is_fatal: matches!(
            answer.parsed_severity(),
            Some(Severity::Fatal | Severity::Panic)
        ),
    }
}

/// The failure of a request that was sent.
pub(crate) fn failure(error: Error) -> Failure {
    let kind = match error.as_db_error() {
        Some(answer) => return Failure::Refused(server_error(answer)),
        None if error.is_closed() => Failure::Other,
        None => Failure::OutOfStep,
    };
    let message = match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    };
    kind(
        BackendError::unknown(message)
            .with_source(error)
            .with_source_in_message(),
    )
}

/// A human-readable reason why a connection could not be opened.
pub(super) fn cause(error: &Error) -> String {
    let text = match (error.as_db_error(), error.source()) {
        (Some(answer), _) => return answer.message().to_owned(),
        (None, Some(cause)) => cause.to_string(),
        (None, None) => error.to_string(),
    };
    #[cfg(feature = "tls")]
    if let Some(advice) = super::tls::REMEDIES.advice(&text) {
        return format!("{text}: {advice}");
    }
    text
}

/// The error for a failed connection attempt. `servers` are hosts and ports. `has_new_credentials`
/// means that the next attempt asks the application for fresh credentials.
pub(super) fn connect_failed(
    servers: &str,
    cause: &str,
    error: Error,
    has_new_credentials: bool,
) -> BackendError {
    let kind = match (error.as_db_error(), error.source()) {
        (Some(answer), _) => server_error(answer).kind_at_login(has_new_credentials),
        // A network error may go away. A wrong setting, such as a missing password, does not.
        (None, Some(source))
            if !source.is::<io::Error>() || cause.starts_with("invalid peer certificate") =>
        {
            BackendErrorKind::Permanent
        }
        (None, _) => BackendErrorKind::Transient,
    };
    let known_cause = match (error.as_db_error(), error.source()) {
        (Some(answer), _) => server_error(answer).cause_at_login(),
        _ if is_about_tls(&error) => Some(BackendErrorCause::Tls),
        (_, Some(it)) if it.to_string() == "password missing" => {
            Some(BackendErrorCause::Credentials)
        }
        _ => None,
    };
    BackendError::new(kind, format!("cannot connect to {servers}: {cause}"))
        .with_cause(known_cause)
        .with_source(error)
        .with_source_in_message()
}

/// tokio-postgres exposes the kind of its error only as a fixed text.
pub(super) fn is_about_tls(error: &Error) -> bool {
    error.to_string().contains("TLS handshake")
}
