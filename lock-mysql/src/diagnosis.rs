//! Checks the connection, the table, the permissions and the server's settings, for operators.

use std::sync::Arc;

use lock_core::backend::force::{Finding, Verdict};
use lock_core::backend::{BackendError, BackendErrorKind};

use crate::error::DUMP_ADVICE;
use crate::login::SEVERAL_PRIMARIES;
use crate::recovery::Recovery;
use crate::table::Table;
use crate::url::Mode;

pub(crate) async fn diagnose(table: &Table, recovery: &Arc<Recovery>) -> Vec<Finding> {
    if let Err(error) = table.server.get().await {
        let mut finding = Finding::not_connected(&error);
        finding.advice = error.advice().map(Into::into).or(finding.advice);
        return vec![finding];
    }
    let url = table.url();
    let mut findings = vec![
        Finding::passed("connection", format!("{url} responds, and accepts writes")),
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
    if let Err(error) = table.check_layout().await {
        findings.push(finding("table", Verdict::Failed, error));
        return findings;
    }
    findings.push(Finding::passed(
        "table",
        format!("the table {table} exists"),
    ));
    // The trial lock tests the other permissions.
    let deletion = table.query(format!("DELETE FROM {table} WHERE FALSE"));
    if let Err(error) = deletion.await.map_err(BackendError::from)
        && error.kind() == BackendErrorKind::Permanent
    {
        let error = error.with_prefix("the rows of old locks are not deleted");
        findings.push(finding("rights", Verdict::Warning, error));
    }
    findings.push(recovery.diagnose().await);
    findings.extend(diagnose_backups(table).await);
    let settings = table
        .query("SHOW GLOBAL VARIABLES".into())
        .await
        .unwrap_or_default();
    let settings = Vec::from_iter(settings.rows.iter().map(|row| row.join("=")));
    let has_log = settings.iter().any(|setting| setting == "log_bin=ON");
    findings.extend(
        settings
            .iter()
            .filter_map(|setting| warning(setting, has_log)),
    );
    findings
}

/// Warns if the database has other tables, because somebody is then likely to dump it.
async fn diagnose_backups(table: &Table) -> Option<Finding> {
    let query = format!(
        "SELECT 1 FROM information_schema.tables \
         WHERE table_schema = DATABASE() AND table_name <> '{}' LIMIT 1",
        table.url().table
    );
    table.query(query).await.ok()?.rows.first()?;
    let text = "the database has other tables, and by default a dump of it also locks the table of \
                the locks, so held locks can expire during a backup";
    Some(Finding::new("backups", Verdict::Warning, text, DUMP_ADVICE))
}

fn warning(setting: &str, has_binary_log: bool) -> Option<Finding> {
    let make_durable =
        "set it to 1; to protect only a leader, use `with_takeover_delay` or --takeover-delay";
    let (topic, cause, advice) = match setting {
        "innodb_flush_log_at_trx_commit=0" | "innodb_flush_log_at_trx_commit=2" => {
            ("durability", "a crash", make_durable)
        }
        // Recovery rolls back the commits that the binary log lacks.
        "sync_binlog=0" if has_binary_log => ("durability", "a crash", make_durable),
        _ if SEVERAL_PRIMARIES.contains(&setting) => (
            "hosts",
            "connecting clients to different primaries",
            "connect all clients to the same node of the cluster",
        ),
        _ => return None,
    };
    let text = format!("with {setting}, {cause} can let two clients hold the same lock");
    Some(Finding::new(topic, Verdict::Warning, text, advice))
}
