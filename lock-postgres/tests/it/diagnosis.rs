//! The warnings of `diagnose` about the server and the table.

use lock_core::ForceRelease as _;
use lock_core::backend::force::{Finding, Verdict};
use lock_postgres::PostgresBackend;
use lock_testkit::eventually;

use crate::support::*;

/// The finding of a new client about `topic`, which must be a warning.
async fn warning(url: &str, topic: &str) -> Option<Finding> {
    let backend = PostgresBackend::connect(url).await.unwrap();
    let findings = backend.diagnose(&key("k")).await;
    assert!(!findings.iter().any(Finding::is_failure), "{findings:?}");
    let finding = findings.into_iter().find(|found| found.topic == topic)?;
    assert_eq!(finding.verdict, Verdict::Warning);
    Some(finding)
}

/// The server hides the state of its standbys from an ordinary user such as `app`.
#[tokio::test]
async fn a_missing_synchronous_standby_gets_a_warning() {
    let server = unmigrated_server();
    server.sql("CREATE USER app; GRANT ALL ON fencelock TO app");
    let standby = server.start_standby();
    let streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
    until(&server, streaming, "1").await;
    let urls = [server.url(), server.url_for("app", "postgres")];
    let has_warning = async |url: &str| warning(url, "standby").await.is_some();
    for (names, is_missing) in [
        ("", false),
        ("other", true),
        ("other, WalReceiver", false),
        ("ANY 2 (walreceiver, other)", true),
        ("FIRST 1 (other, \"walreceiver\")", false),
        ("2 (*)", true),
        ("*", false),
    ] {
        server.sql(&format!(
            "ALTER SYSTEM SET synchronous_standby_names = '{names}'"
        ));
        server.sql("SELECT pg_reload_conf()");
        until(&server, "SHOW synchronous_standby_names", names).await;
        for url in &urls {
            // The standby's session reads the new setting by itself.
            eventually(names, async || has_warning(url).await == is_missing).await;
        }
    }

    drop(standby);
    until(&server, "SELECT count(*) FROM pg_stat_replication", "0").await;
    for url in &urls {
        let finding = warning(url, "standby").await.unwrap();
        assert_says(&finding.text, "synchronous standby");
        assert!(!has_warning(&format!("{url}?options=-csynchronous_commit%3Dlocal")).await);
    }
}

#[tokio::test]
async fn a_table_that_strangers_can_write_gets_a_warning() {
    let (server, _) = server_and_client().await;
    for (change, expected) in [
        ("GRANT SELECT ON fencelock TO PUBLIC", None),
        ("GRANT UPDATE (ends) ON fencelock TO PUBLIC", Some("PUBLIC")),
        ("REVOKE ALL ON fencelock FROM PUBLIC", None),
        ("CREATE ROLE anon; CREATE ROLE authenticated", None),
        ("GRANT DELETE ON fencelock TO anon", Some("anon")),
        // Supabase grants this by default.
        (
            "GRANT ALL ON fencelock TO anon, authenticated",
            Some("anon, authenticated"),
        ),
        ("ALTER TABLE fencelock ENABLE ROW LEVEL SECURITY", None),
        (
            "CREATE POLICY open ON fencelock TO anon USING (true)",
            Some("anon"),
        ),
        ("REVOKE ALL ON SCHEMA public FROM PUBLIC", None),
    ] {
        server.sql(change);
        let finding = warning(&server.url(), "access").await;
        assert_eq!(finding.is_some(), expected.is_some(), "{change}");
        if let Some((finding, roles)) = finding.zip(expected) {
            let revoke = format!("`REVOKE ALL ON fencelock FROM {roles}`");
            assert_says(&finding.advice.unwrap(), &revoke);
        }
    }
}
