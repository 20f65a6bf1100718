//! The SQL statements. Each is autocommitted, and contains user-supplied text only as hex.

use std::collections::HashMap;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::backend::kit::Reconnecting;
use lock_core::backend::{BackendError, LockKey};
use lock_record::{BatchOutcome, Stamp, Stored, WriteOutcome, random_version};

use crate::error::Failure;
use crate::pool::{Server, query};
use crate::url::Url;
use crate::wire::Reply;

/// The statement's start time, in microseconds since 1970. Unlike `UNIX_TIMESTAMP`, it does not
/// depend on the time zone.
pub(crate) const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";

/// Zero, or an overflow error if the server is read-only. Every write adds it to its version,
/// because `read_only` does not stop an administrator, who would grant locks on a former primary.
///
/// The server evaluates it within the write, so no switchover can come between. A replica that
/// replays the statement is read-only too, but has another server ID than the session's login. The
/// variable may be `NULL` there, because MySQL logs it only if the primary has read it.
const UNLESS_DEMOTED: &str = "(~0 + (CONCAT(@@read_only) NOT IN ('0', 'OFF') \
                              AND @@global.server_id <=> @fencelock_server) - ~0)";

/// How long a row is kept after it expires, in microseconds.
const DAY: u64 = 86_400_000_000;

/// A lock that has been free for this long ignores its turn, in microseconds. Otherwise many frozen
/// waiters, or a session that a proxy keeps open, could block it.
const MAX_RESERVED: u64 = 10_000_000;

pub(crate) const DEFINITION: &str = include_str!("table.sql");

const LAYOUT: &str = "InnoDB, PRIMARY KEY (name), ends:bigint,name:varbinary(512),\
                      record:mediumblob,version:bigint unsigned,written:bigint";

/// The lock table. `Display` prints its quoted name.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(crate) server: Reconnecting<Server>,
    is_checked: Arc<AtomicBool>,
    asks_for_turns: Arc<AtomicBool>,
}

#[derive(Clone)]
pub(crate) struct Write {
    pub(crate) key: LockKey,
    pub(crate) record: String,
    pub(crate) lasts: Duration,
    /// The version to replace. `None` creates the row.
    pub(crate) expected: Option<u64>,
}

/// The version of a row, and what the server has said about its queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Version {
    pub(crate) number: u64,
    /// Whether a waiter has the turn, or may have it.
    pub(crate) is_reserved: bool,
}

type RowsByName = HashMap<String, Stored<Version>>;

impl Table {
    pub(crate) fn new(server: Reconnecting<Server>) -> Self {
        Self {
            server,
            is_checked: Arc::default(),
            asks_for_turns: Arc::default(),
        }
    }

    pub(crate) fn url(&self) -> &Url {
        &self.server.connector().0.url
    }

    pub(crate) async fn query(&self, text: String) -> Result<Reply, Failure> {
        query(&self.server, text).await
    }

    pub(crate) async fn create(&self) -> Result<(), BackendError> {
        // `IF NOT EXISTS` needs the `CREATE` permission even if the table exists.
        if self.select("WHERE FALSE".into()).await.is_err() {
            self.query(DEFINITION.replace("fencelock", &self.to_string()))
                .await?;
        }
        self.check_layout().await
    }

    pub(crate) async fn check_layout(&self) -> Result<(), BackendError> {
        self.select("WHERE FALSE".into()).await?;
        self.compare_layout().await
    }

    async fn compare_layout(&self) -> Result<(), BackendError> {
        let name = &self.url().table;
        let is_ours = format!("table_schema = DATABASE() AND table_name = '{name}'");
        let text = format!(
            "SELECT (SELECT engine FROM information_schema.tables WHERE {is_ours}), \
             (SELECT IFNULL(GROUP_CONCAT(index_name, ' KEY (', \
             IFNULL(LOWER(column_name), 'an expression'), \
             IFNULL(CONCAT('(', sub_part, ')'), ''), ')'), 'no primary key') \
             FROM information_schema.statistics WHERE {is_ours} AND non_unique = 0), \
             GROUP_CONCAT(LOWER(column_name), ':', \
             IF(column_name = 'name', column_type, data_type), \
             IF(column_type LIKE '%unsigned', ' unsigned', '') ORDER BY column_name) \
             FROM information_schema.columns WHERE {is_ours}"
        );
        let layout = self.query(text).await?.rows.concat().join(", ");
        if layout == LAYOUT {
            self.is_checked.store(true, Ordering::Relaxed);
            return Ok(());
        }
        let error = BackendError::permanent(format!(
            "the table has the layout `{layout}`, but locks need `{LAYOUT}`"
        ));
        Err(error.with_advice("recreate the table with the statement in `MysqlBackend::TABLE`"))
    }

    pub(crate) async fn now(&self) -> Result<Stamp, BackendError> {
        stamp(
            &self
                .query(format!("SELECT {NOW}"))
                .await?
                .rows
                .concat()
                .concat(),
        )
    }

    /// The first read checks the layout: with another primary key, two clients could insert a lock.
    pub(crate) async fn read(&self, keys: &[LockKey]) -> Result<RowsByName, BackendError> {
        let rows = self.select(with_names(keys)).await?;
        if !self.is_checked.load(Ordering::Relaxed) {
            self.compare_layout().await?;
        }
        Ok(rows)
    }

    /// The versions of the rows that exist, by name.
    pub(crate) async fn versions(
        &self,
        keys: &[LockKey],
    ) -> Result<HashMap<String, u64>, BackendError> {
        let text = format!("SELECT name, version FROM {self} {}", with_names(keys));
        let version = |row: Vec<String>| {
            let [name, version] = row.try_into().unwrap_or_default();
            Ok((name, number(&version)?))
        };
        let rows = self.query(text).await?.rows;
        rows.into_iter().map(version).collect()
    }

    /// From now on, reads and releases report whether a waiter has the turn. A backend without
    /// wake-ups never asks, so it works behind a proxy that rejects named locks.
    pub(crate) fn ask_for_turns(&self) {
        self.asks_for_turns.store(true, Ordering::Relaxed);
    }

    /// Whether a waiter may have the turn of a row, as an SQL expression.
    fn is_turn_used(&self) -> String {
        if !self.asks_for_turns.load(Ordering::Relaxed) {
            return "TRUE".to_owned();
        }
        format!("IS_USED_LOCK({}) IS NOT NULL", self.turn("name"))
    }

    /// The named lock that the first waiter for the row `name` has. Both are SQL expressions. All
    /// databases of a server share their named locks. A name has at most 64 characters.
    pub(crate) fn turn(&self, name: impl Display) -> String {
        let scope = format!("{}/{}/", self.url().database, self.url().table);
        format!(
            "CONCAT('fence:t:', SHA2(CONCAT({}, {name}), 224))",
            Hex(&scope)
        )
    }

    pub(crate) async fn list(&self, prefix: &str) -> Result<RowsByName, BackendError> {
        let (length, prefix) = (prefix.len(), Hex(prefix));
        self.select(format!(
            "WHERE ends > {NOW} AND LEFT(name, {length}) = {prefix}"
        ))
        .await
    }

    async fn select(&self, clauses: String) -> Result<RowsByName, BackendError> {
        let text = format!(
            "SELECT name, record, version, written, \
             {} AND ends > {NOW} - {MAX_RESERVED} FROM {self} {clauses}",
            self.is_turn_used()
        );
        let stored = |row: Vec<String>| {
            let [name, record, version, written, reserved] = row.try_into().unwrap_or_default();
            let version = Version {
                number: number(&version)?,
                is_reserved: reserved == "1",
            };
            let stored = Stored::new(Some(record), version, Some(stamp(&written)?));
            Ok((name, stored))
        };
        self.query(text)
            .await?
            .rows
            .into_iter()
            .map(stored)
            .collect()
    }

    /// Sends writes that all create a row, or all replace one. The statement is sent once, and the
    /// server only counts its rows. If it has applied some writes, lock-record finds out which.
    pub(crate) async fn write(
        &self,
        writes: &[Write],
    ) -> Result<BatchOutcome<Version>, BackendError> {
        // MySQL cannot return a version that it has chosen.
        let version = random_version()?;
        let text = if writes.iter().all(|write| write.expected.is_none()) {
            self.insert(writes, version)
        } else {
            self.update(writes, version)
        };
        let reply = match self.query(text).await {
            Err(failure) if failure.is_lost_race() => return Ok(WriteOutcome::Rejected.into()),
            reply => reply?,
        };
        let version = Version {
            number: version,
            is_reserved: reply.insert_id != 0,
        };
        let applied = usize::try_from(reply.changed).unwrap_or(usize::MAX);
        let sent = writes
            .iter()
            .map(|write| (&write.key, write.record.as_str()));
        Ok(BatchOutcome::counted(applied, sent, version))
    }

    fn insert(&self, writes: &[Write], version: u64) -> String {
        // Clients lock rows in one order, and do not deadlock.
        let mut writes = Vec::from_iter(writes);
        writes.sort_by_key(|write| write.key.as_str());
        let rows = writes.iter().map(|write| {
            let (name, record) = (Hex(write.key.as_str()), Hex(&write.record));
            let lasts = write.lasts.as_micros();
            format!("({name}, {version} + {UNLESS_DEMOTED}, {NOW}, {NOW} + {lasts}, {record})")
        });
        let rows = Vec::from_iter(rows).join(",");
        // A row that exists is skipped, and not counted. `ON DUPLICATE KEY` would count it behind a
        // proxy that sets `CLIENT_FOUND_ROWS`. The checked layout has room for each value.
        format!("INSERT IGNORE INTO {self} (name, version, written, ends, record) VALUES {rows}")
    }

    fn update(&self, writes: &[Write], version: u64) -> String {
        let row = |write: &Write| {
            let (name, expected) = (Hex(write.key.as_str()), write.expected?);
            Some(format!("name = {name} AND version = {expected}"))
        };
        // The expression for a column's new value. A single write avoids `CASE`, which would take a
        // sixth of the server's time for it.
        let by_row = |value: fn(&Write) -> String| {
            if let [write] = writes {
                return value(write);
            }
            let case = |write| Some(format!("WHEN {} THEN {} ", row(write)?, value(write)));
            format!(
                "CASE {}END",
                String::from_iter(writes.iter().filter_map(case))
            )
        };
        let record = by_row(|write| Hex(&write.record).to_string());
        let lasts = by_row(|write| write.lasts.as_micros().to_string());
        // A release reports whether a waiter has the turn, so that the next attempt needs no read.
        // The term is always zero, so a replica that replays the statement gets the same row.
        let mut report = String::new();
        if writes.iter().any(|write| write.lasts.is_zero()) {
            let is_used = self.is_turn_used();
            report = format!(" + IF({is_used}, LAST_INSERT_ID(LENGTH(name)) = 0, 0)");
        }
        // Later assignments see the new values, so the version comes last.
        let rows = Vec::from_iter(writes.iter().filter_map(row)).join(" OR ");
        format!(
            "UPDATE {self} FORCE INDEX (PRIMARY) SET record = {record}, written = {NOW}, \
             ends = written + {lasts}{report}, version = {version} + {UNLESS_DEMOTED} WHERE {rows}"
        )
    }

    /// Deletes old rows by name and version. A `DELETE` by expiry time would deadlock with
    /// attempts.
    pub(crate) async fn clean(&self) -> Result<(), BackendError> {
        let text = format!("SELECT name, version FROM {self} WHERE ends < {NOW} - {DAY} LIMIT 200");
        let mut rows = Vec::new();
        for row in self.query(text).await?.rows {
            let [name, version] = row.try_into().unwrap_or_default();
            rows.push(format!(
                "name = {} AND version = {}",
                Hex(&name),
                number(&version)?
            ));
        }
        if !rows.is_empty() {
            self.query(format!("DELETE FROM {self} WHERE {}", rows.join(" OR ")))
                .await?;
        }
        Ok(())
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.url().table)
    }
}

fn with_names(keys: &[LockKey]) -> String {
    let names = Vec::from_iter(keys.iter().map(|key| Hex(key.as_str()).to_string())).join(",");
    format!("FORCE INDEX (PRIMARY) WHERE name IN ({names})")
}

fn number(text: &str) -> Result<u64, BackendError> {
    text.parse()
        .map_err(|_| BackendError::permanent("the table has a value that is not a number"))
}

fn stamp(micros: &str) -> Result<Stamp, BackendError> {
    Ok(Stamp {
        since_epoch: Duration::from_micros(number(micros)?),
        resolution: Duration::from_micros(1),
    })
}

pub(crate) struct Hex<'a>(pub(crate) &'a str);

impl Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("x'")?;
        self.0
            .bytes()
            .try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str("'")
    }
}
