//! MySQL format 1: a table with one row of record format 1 for each lock.
//!
//! The stand-in is version 0.1.2. Its waiters poll the row. `mysql_queue` has the named locks
//! that version 0.1.3 added.

use std::time::Duration;

use fencelock::{Locks, MysqlBackend, RetryPolicy};
use lock_testkit::server::MysqlServer;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::record::{assert_fields, assert_written, held};
use super::{RELEASED, TODAY, TOKEN, assert_held, attempt, release};
use crate::{SOON, TTL};

pub(super) const TABLE: &str = include_str!("mysql.sql");

/// The clock of the columns `written` and `ends`.
const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";

/// A stand-in for a process of the released version, which sends the statements of that version.
pub(super) struct OldProcess(pub(super) MysqlServer);

#[derive(Debug)]
pub(super) struct Row {
    pub(super) record: Value,
    version: u64,
    /// The time since `written`.
    age: Duration,
    /// The time from `written` to `ends`.
    lasts: Duration,
}

fn hex(text: &str) -> String {
    let digits = text.bytes().map(|byte| format!("{byte:02x}"));
    format!("x'{}'", digits.collect::<Vec<_>>().concat())
}

impl OldProcess {
    /// Starts a server without a table. Its time zone must not show in the rows.
    pub(super) async fn start() -> (Self, MysqlBackend) {
        let old = Self(MysqlServer::start_with(&["--default-time-zone=+05:00"]));
        let backend = MysqlBackend::connect(old.url()).await.unwrap();
        (old, backend)
    }

    fn url(&self) -> String {
        format!("{}?ssl-mode=disabled", self.0.url())
    }

    pub(super) fn sql(&self, text: &str) -> String {
        self.0.sql(&format!("USE shop; {text}"))
    }

    fn changes_a_row(&self, statement: &str) -> bool {
        self.sql(&format!("{statement}; SELECT ROW_COUNT()")) == "1"
    }

    pub(super) fn read(&self, key: &str) -> Row {
        let row = self.sql(&format!(
            "SELECT record, version, {NOW} - written, ends - written FROM `fencelock` \
             FORCE INDEX (PRIMARY) WHERE name IN ({})",
            hex(key)
        ));
        let columns: Vec<_> = row.split('\t').collect();
        let number = |index: usize| columns[index].parse().expect(&row);
        Row {
            record: columns[0].parse().expect(key),
            version: number(1),
            age: Duration::from_micros(number(2)),
            lasts: Duration::from_micros(number(3)),
        }
    }

    /// Creates the row of a held lock, unless the lock has one.
    pub(super) fn insert(&self, key: &str, owner: &str) -> bool {
        let (name, record) = (hex(key), hex(&held(key, owner).to_string()));
        self.changes_a_row(&format!(
            "INSERT IGNORE INTO `fencelock` (name, version, written, ends, record) \
             VALUES ({name}, 18446744073709551615, {NOW}, {NOW} + 600000000, {record})"
        ))
    }

    /// Writes a record without holders, if the row still has the version of `row`.
    pub(super) fn release(&self, key: &str, row: &Row) -> bool {
        let mut record = row.record.clone();
        record["holders"] = json!([]);
        let row = format!("name = {} AND version = {}", hex(key), row.version);
        self.changes_a_row(&format!(
            "UPDATE `fencelock` FORCE INDEX (PRIMARY) SET record = CASE WHEN {row} THEN {} END, \
             written = {NOW}, ends = {NOW} + CASE WHEN {row} THEN 0 END, version = 7 WHERE {row}",
            hex(&record.to_string())
        ))
    }

    /// Asserts that [`TODAY`] has just taken the lock. The released version lists and deletes rows
    /// by `ends`.
    fn assert_taken(&self, key: &str, token: u64) {
        let row = self.read(key);
        assert_written(&row.record, key, token, 1);
        assert!(row.age < TTL / 4, "{row:?}");
        assert!(row.lasts.abs_diff(TTL) < TTL / 4, "{row:?}");
    }

    /// Moves the last write of the row into the past, so that its entry has expired.
    fn expire(&self, key: &str) {
        assert!(self.changes_a_row(&format!(
            "UPDATE fencelock SET written = written - 900000000, ends = ends - 900000000 \
             WHERE name = {}",
            hex(key)
        )));
    }
}

#[tokio::test]
async fn both_versions_exclude_each_other_in_the_released_table() {
    let (old, backend) = OldProcess::start().await;
    old.sql(TABLE);

    let name = "/Orders:α/7 ";
    assert!(old.insert(name, RELEASED));
    assert_held(&backend, name, TOKEN).await;
    let stale = old.read(name);
    old.expire(name);
    assert_eq!(attempt(&backend, name, 1).await, Some(TOKEN + 1));
    old.assert_taken(name, TOKEN + 1);
    assert!(!old.release(name, &stale), "the version has not changed");
    release(&backend, name, TODAY).await;
    let free = json!({"fencelock": 1, "holders": [], "tokens": [TOKEN + 1, TOKEN + 1]});
    assert_fields(&old.read(name).record, &free);

    let token = attempt(&backend, "new", 1).await.unwrap();
    old.assert_taken("new", token);
    assert!(!old.insert("new", RELEASED));
}

#[tokio::test]
async fn todays_waiter_gets_the_lock_of_a_released_process_in_todays_table() {
    let (old, backend) = OldProcess::start().await;
    backend.create_table().await.unwrap();
    // The released version refuses a table with another layout, also one with a further column.
    let is_ours = "table_schema = DATABASE() AND table_name = 'fencelock'";
    let layout = old.sql(&format!(
        "SELECT (SELECT engine FROM information_schema.tables WHERE {is_ours}), \
         (SELECT IFNULL(GROUP_CONCAT(index_name, ' KEY (', \
         IFNULL(LOWER(column_name), 'an expression'), \
         IFNULL(CONCAT('(', sub_part, ')'), ''), ')'), 'no primary key') \
         FROM information_schema.statistics WHERE {is_ours} AND non_unique = 0), \
         GROUP_CONCAT(LOWER(column_name), ':', \
         IF(column_name = 'name', column_type, data_type), \
         IF(column_type LIKE '%unsigned', ' unsigned', '') ORDER BY column_name) \
         FROM information_schema.columns WHERE {is_ours}"
    ));
    assert_eq!(
        layout,
        "InnoDB\tPRIMARY KEY (name)\tends:bigint,name:varbinary(512),record:mediumblob,\
         version:bigint unsigned,written:bigint"
    );

    assert!(old.insert("k", RELEASED));
    let poll = Duration::from_millis(50);
    let lock = Locks::new(backend).lock("k").with_wait(TTL);
    let lock = lock.with_retry(RetryPolicy::every(poll));
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    let release = async {
        sleep(4 * poll).await;
        assert!(old.release("k", &old.read("k")));
    };
    let both = timeout(SOON, async { tokio::join!(lock.acquire(), release) });
    let _guard = both.await.unwrap().0.unwrap();
    assert_eq!(old.read("k").record["tokens"][0], TOKEN + 1);
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_job_that_is_done_stays_done() {
    use super::jobs::{DONE_KEY, DONE_OWNER, assert_done};

    let (old, _) = OldProcess::start().await;
    old.sql(TABLE);
    assert!(old.insert(DONE_KEY, DONE_OWNER));
    let schemes = "mysql mariadb mysql2 trilogy jdbc:mysql jdbc:mariadb mariadb+pymysql \
                   mysql+pymysql mysql+mysqldb mysql+mysqlconnector mysql+aiomysql mysql+asyncmy";
    for scheme in schemes.split(' ') {
        let url = old.url().replacen("mysql", scheme, 1);
        assert_done(&fencelock::connect(url).await.unwrap()).await;
    }
}
