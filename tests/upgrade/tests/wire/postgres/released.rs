//! A process of the second release: its statements, over a plain connection.

use fencelock::tokio_postgres::types::{ToSql, Type};
use fencelock::tokio_postgres::{self, AsyncMessage, Client, NoTls, Row};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::TTL;

pub(crate) const TABLE: &str = include_str!("format1/table.sql");

/// The payload of the wake-ups for the key `k`: its FNV-1a hash.
pub(crate) const PAYLOAD: &str = "af63e64c8601fd8a";

pub(crate) const KEY: &[u8] = b"k";

pub(crate) const OWNER: &str = "0123456789abcdef0123456789abcdef:released-1";

/// It uses the lock `k`.
pub(crate) struct Released {
    client: Client,
    payloads: mpsc::UnboundedReceiver<String>,
}

impl Released {
    pub(crate) async fn connect(url: &str) -> Self {
        let (client, mut connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
        let (sender, payloads) = mpsc::unbounded_channel();
        Handle::current().spawn(async move {
            while let Some(Ok(message)) =
                std::future::poll_fn(|it| connection.poll_message(it)).await
            {
                if let AsyncMessage::Notification(message) = message {
                    let _ = sender.send(message.payload().to_owned());
                }
            }
        });
        Self { client, payloads }
    }

    pub(crate) async fn run(
        &self,
        text: &str,
        arguments: &[(&(dyn ToSql + Sync), Type)],
    ) -> Option<Row> {
        loop {
            match self.client.query_typed(text, arguments).await {
                // Another transaction keeps the row locked. A released process waits for it too.
                Err(error) if error.code().is_some_and(|code| code.code() == "55P03") => {}
                rows => return rows.unwrap().pop(),
            }
        }
    }

    /// The fencing token, if the lock is granted.
    pub(crate) async fn acquire(&self) -> Option<u64> {
        let (owner, ttl) = (OWNER.as_bytes(), ttl());
        let arguments = [
            (&KEY as _, Type::BYTEA),
            (&owner as _, Type::BYTEA),
            (&ttl as _, Type::INT8),
        ];
        let row = self.run(include_str!("format1/acquire.sql"), &arguments);
        row.await.as_ref().map(token)
    }

    /// The fencing token, if `from` had the lock.
    pub(crate) async fn take_over(&self, from: &[u8]) -> Option<u64> {
        let (owner, ttl) = (OWNER.as_bytes(), ttl());
        let arguments = [
            (&KEY as _, Type::BYTEA),
            (&owner as _, Type::BYTEA),
            (&ttl as _, Type::INT8),
            (&from as _, Type::BYTEA),
        ];
        let row = self.run(include_str!("format1/hand_over.sql"), &arguments);
        let is_grant = |row: &Row| row.get::<_, Option<&[u8]>>(1).is_none();
        row.await.filter(is_grant).as_ref().map(token)
    }

    /// `held`, `absent` or `taken`.
    pub(crate) async fn renew(&self) -> String {
        let text = concat!(
            include_str!("format1/renew_lock.sql"),
            include_str!("format1/renew.sql")
        );
        let (keys, owners, ttls, exactly) =
            (vec![KEY], vec![OWNER.as_bytes()], vec![ttl()], vec![false]);
        let arguments = [
            (&keys as _, Type::BYTEA_ARRAY),
            (&owners as _, Type::BYTEA_ARRAY),
            (&ttls as _, Type::INT8_ARRAY),
            (&exactly as _, Type::BOOL_ARRAY),
        ];
        self.run(text, &arguments).await.unwrap().get(0)
    }

    /// Whether this process had the lock.
    pub(crate) async fn release(&self) -> bool {
        let owner = OWNER.as_bytes();
        let arguments = [
            (&KEY as _, Type::BYTEA),
            (&owner as _, Type::BYTEA),
            (&PAYLOAD as _, Type::TEXT),
        ];
        let row = self.run(include_str!("format1/release.sql"), &arguments);
        row.await.is_some()
    }

    /// The holder's fencing token and owner.
    pub(crate) async fn inspect(&self) -> Option<(u64, Vec<u8>)> {
        let arguments = [(&KEY as _, Type::BYTEA)];
        let row = self.run(include_str!("format1/inspect.sql"), &arguments);
        row.await.map(|row| (token(&row), row.get(1)))
    }

    /// The reserved fencing token, if the lock had a holder.
    pub(crate) async fn force(&self) -> Option<u64> {
        let arguments = [(&KEY as _, Type::BYTEA), (&PAYLOAD as _, Type::TEXT)];
        let row = self.run(include_str!("format1/force.sql"), &arguments);
        row.await.as_ref().map(token)
    }

    /// Whether the check of a transaction accepts `token`. Applications have copied its text.
    pub(crate) async fn check(&self, token: u64) -> bool {
        let token = i64::try_from(token).unwrap();
        let arguments = [(&KEY as _, Type::BYTEA), (&token as _, Type::INT8)];
        let text = include_str!("format1/check.sql");
        self.client.query_typed(text, &arguments).await.is_ok()
    }

    pub(crate) async fn listen(&self) {
        self.client.batch_execute("LISTEN fencelock").await.unwrap();
    }

    pub(crate) async fn next_payload(&mut self) -> String {
        self.payloads.recv().await.unwrap()
    }

    /// Waits for a wake-up of its lock.
    pub(crate) async fn woken(&mut self) {
        while self.next_payload().await != PAYLOAD {}
    }
}

pub(crate) fn ttl() -> i64 {
    TTL.as_micros().try_into().unwrap()
}

fn token(row: &Row) -> u64 {
    row.get::<_, i64>(0).try_into().unwrap()
}
