//! Simple queries over a connection of tokio-postgres that may lead to a pooler.

use std::mem;
use std::pin::pin;

use futures_util::StreamExt as _;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::answers::failure;
use super::connection::ClientConnection;
use crate::error::Failure;
use crate::request::foreign_reply;
use crate::row::Row;
use crate::serial::{Reply, Wire};

impl Wire for ClientConnection {
    async fn send(&mut self, text: &str) -> Reply {
        let reply = self.replicated(simple_query(&self.client, text)).await;
        reply.unwrap_or_else(|failure| Reply {
            results: Vec::new(),
            failure: Some(failure),
        })
    }

    async fn closed(&mut self) {
        Self::closed(self).await;
    }
}

/// Reads the reply up to its `ReadyForQuery`, which after an error follows the rollback.
async fn simple_query(client: &Client, text: &str) -> Result<Reply, Failure> {
    let mut messages = pin!(client.simple_query_raw(text).await.map_err(failure)?);
    let mut reply = Reply::default();
    let mut rows = Vec::new();
    while let Some(message) = messages.next().await {
        match message {
            Err(error) if error.as_db_error().is_none() => {
                // The server's own error says more than the closed connection that follows it.
                reply.failure.get_or_insert_with(|| failure(error));
                break;
            }
            // A fatal error can follow that of a statement.
            Err(error) => reply.failure = Some(failure(error)),
            Ok(_) if reply.failure.is_some() => return Err(foreign_reply()),
            Ok(SimpleQueryMessage::Row(row)) => {
                let values = (0..row.len()).map(|index| row.try_get(index).ok().flatten().into());
                rows.push(Row(values.collect()));
            }
            Ok(SimpleQueryMessage::CommandComplete(_)) => reply.results.push(mem::take(&mut rows)),
            Ok(_) => {}
        }
    }
    Ok(reply)
}
