//! Checks after a login that the server accepts writes.
//!
//! The check of tokio-postgres (`target_session_attrs`) would reject a pooler in whose session
//! another client has set `default_transaction_read_only`.

use std::future::pending;

use futures_util::TryStreamExt as _;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use super::connection::Messages;
use crate::statement::READ_ONLY_CHECKS;

pub(super) async fn is_writable(client: &Client, messages: &mut Messages) -> Result<bool, Error> {
    let ask = async {
        for check in READ_ONLY_CHECKS {
            if !client.simple_query(check).await?.iter().any(is_on) {
                return Ok(true);
            }
        }
        Ok(false)
    };
    let read = async {
        while messages.try_next().await?.is_some() {}
        pending().await
    };
    tokio::select! {
        // An error of the server says more than the closed connection that follows it.
        biased;
        failed = read => failed,
        answer = ask => answer,
    }
}

fn is_on(message: &SimpleQueryMessage) -> bool {
    matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("on"))))
}
