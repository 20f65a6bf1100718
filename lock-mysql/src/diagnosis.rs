//! Checks the connection, the table, the permissions and the server's settings, for operators.

use lock_core::backend::force::{Finding, Verdict};
use lock_core::{BackendError, LockKey};

use crate::table::Table;
use crate::url::Mode;

const LAYOUT: &str =
    "InnoDB ends:bigint,name:varbinary(512),record:mediumblob,version:bigint,written:bigint";

pub(crate) async fn diagnose(table: &Table, key: &LockKey) -> Vec<Finding> {
    if let Err(error) = table.0.get().await {
        return vec![Finding::not_connected(&error)];
    }
    let url = table.url();
    let mut findings = vec![
        Finding::passed("connection", format!("{url} answers, and accepts writes")),
        Finding::tls(
            url.tls.mode >= Mode::Required,
            url.is_local(),
            "add ssl-mode=required",
        ),
    ];
    let finding = |topic, verdict, error: BackendError| {
        Finding::new(
            topic,
            verdict,
            error.summary(),
            error.advice().unwrap_or("check again"),
        )
    };
    if let Err(error) = check_layout(table, key).await {
        findings.push(finding("table", Verdict::Failed, error));
        return findings;
    }
    findings.push(Finding::passed(
        "table",
        format!("the table {table} exists"),
    ));
    // The trial lock tries the other permissions.
    if let Err(failure) = table
        .query(format!("DELETE FROM {table} WHERE FALSE LIMIT 1"))
        .await
    {
        let error = BackendError::from(failure).with_prefix("the rows of old locks stay");
        findings.push(finding("rights", Verdict::Warning, error));
    }
    let settings = table
        .query("SHOW GLOBAL VARIABLES".into())
        .await
        .unwrap_or_default();
    findings.extend(
        settings
            .rows
            .iter()
            .filter_map(|row| warning(&row.join("="))),
    );
    findings
}

async fn check_layout(table: &Table, key: &LockKey) -> Result<(), BackendError> {
    table.read(key).await?;
    let is_ours = format!(
        "table_schema = DATABASE() AND table_name = '{}'",
        table.url().table
    );
    let text = format!(
        "SELECT (SELECT engine FROM information_schema.tables WHERE {is_ours}), \
         GROUP_CONCAT(column_name, ':', IF(column_key = 'PRI', column_type, data_type) \
         ORDER BY column_name) FROM information_schema.columns WHERE {is_ours}"
    );
    let layout = table.query(text).await?.rows.concat().join(" ");
    if layout == LAYOUT {
        return Ok(());
    }
    let error = BackendError::permanent(format!("the table has {layout}, and needs {LAYOUT}"));
    Err(error.with_advice("create it as in `MysqlBackend::TABLE`"))
}

fn warning(setting: &str) -> Option<Finding> {
    let (topic, cause, advice) = match setting {
        "innodb_flush_log_at_trx_commit=0" | "innodb_flush_log_at_trx_commit=2" => {
            ("durability", "a crash", "set it to 1")
        }
        "wsrep_on=ON" | "group_replication_single_primary_mode=OFF" => (
            "hosts",
            "another primary",
            "let all clients use the same node",
        ),
        _ => return None,
    };
    let text = format!("with {setting}, {cause} can give a lock a second holder");
    Some(Finding::new(topic, Verdict::Warning, text, advice))
}
