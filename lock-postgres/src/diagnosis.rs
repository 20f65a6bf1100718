//! Checking the connection, the table, the permissions and the server's settings, for operators.

use lock_core::backend::BackendError;
use lock_core::backend::force::{Finding, Verdict};

use crate::connections::Route;
use crate::database::Database;
use crate::error::{missing_key, unexpected_answer};
use crate::recovery::{Status, uncovered_advice};
use crate::statement::{self, Layout};

impl Database {
    pub(crate) async fn diagnose(&self) -> Vec<Finding> {
        if let Err(error) = self.connections.ready().await {
            return vec![not_connected(&error)];
        }
        let server = &self.connections.server;
        let mut findings = vec![Finding::passed("connection", format!("{server} responds"))];
        findings.extend(server.diagnose_hosts().await);
        findings.push(server.diagnose_tls());
        match self.usable_layout().await {
            Ok(layout) => findings.extend([
                self.diagnose_table().await,
                migration(layout),
                self.diagnose_rights().await.unwrap_or_else(|error| {
                    let advice =
                        "check that the user has SELECT, INSERT, UPDATE and DELETE on the table";
                    Finding::new("rights", Verdict::Unknown, error, advice)
                }),
                self.diagnose_recovery().await,
            ]),
            Err(error) => findings.push(unusable_table(&error)),
        }
        findings.extend(self.diagnose_access().await);
        findings.extend(self.diagnose_durability().await);
        findings.extend(self.diagnose_standbys().await);
        findings
    }

    /// Fails with the error that an attempt would get because of the table.
    async fn usable_layout(&self) -> Result<Layout, BackendError> {
        let layout = self.read_unambiguous_layout().await?;
        if self.defects().await?.lacks_key {
            return Err(missing_key());
        }
        Ok(layout)
    }

    async fn diagnose_table(&self) -> Finding {
        let mut sessions = self.connections.open_sessions();
        let may_be_pooled = sessions.any(|session| !session.connection.is_direct());
        drop(sessions);
        if !may_be_pooled || !self.is_selected_by_path().await {
            return Finding::passed("table", "the table fencelock exists");
        }
        let text = format!(
            "the database has several lock tables, and this client uses {}. Behind a pooler, a \
             client with the same URL may use another one, depending on its version and on the \
             pooler's settings",
            self.texts.table().identifier()
        );
        let advice = "name the schema that has your locks with `?schema=` in the URL";
        Finding::new("table", Verdict::Warning, text, advice)
    }

    async fn diagnose_recovery(&self) -> Finding {
        match self.inspect_server().await {
            Ok(Status::Off) => Finding::passed("recovery", "the recovery pause is turned off"),
            Ok(Status::Granting { .. }) => {
                let length = self.recovery.setting.length();
                let text = format!(
                    "new locks wait for up to {length:?} after a failover; there is no pause now"
                );
                Finding::passed("recovery", text)
            }
            Ok(Status::Paused(pause)) => {
                let error = pause.error(&self.connections.server);
                let advice = error.advice().unwrap_or_default();
                Finding::new("recovery", Verdict::Warning, error.summary(), advice)
            }
            Ok(Status::Uncovered(denial)) => {
                let text = self.recovery.uncovered(&denial);
                Finding::new(
                    "recovery",
                    Verdict::Unknown,
                    text,
                    uncovered_advice(&denial),
                )
            }
            Err(failure) => {
                let error = BackendError::from(failure);
                let advice = error.advice().unwrap_or("run the check again");
                Finding::new("recovery", Verdict::Unknown, error.summary(), advice)
            }
        }
    }

    async fn diagnose_access(&self) -> Option<Finding> {
        let rows = self.run(Route::Any, &statement::STRANGERS, Vec::new());
        let row = rows.await.ok()?.pop()?;
        let roles = row.text(0)?;
        let table = row.text(1)?;
        let text = format!(
            "{roles} can write to the table, so other users can release locks or block them"
        );
        let advice = format!(
            "grant the table's permissions to the database user that acquires the locks, and run \
             `REVOKE ALL ON {table} FROM {roles}` as the table's owner"
        );
        Some(Finding::new("access", Verdict::Warning, text, advice))
    }

    async fn diagnose_standbys(&self) -> Option<Finding> {
        let rows = self.run(Route::Any, &statement::STANDBYS, Vec::new());
        let row = rows.await.ok()?.pop()?;
        let connected = row.number(0)?;
        let needed = row.number(1)?;
        let text = format!(
            "a synchronous standby is missing ({connected} of {needed} connected), so each grant \
             waits for it and times out"
        );
        let advice = "start the standby, or correct synchronous_standby_names";
        Some(Finding::new("standby", Verdict::Warning, text, advice))
    }

    async fn diagnose_durability(&self) -> Option<Finding> {
        let rows = self.run(Route::Any, &statement::DURABILITY, Vec::new());
        let row = rows.await.ok()?.pop()?;
        let settings = row.text(0).filter(|it| !it.is_empty())?;
        let text =
            format!("{settings}, so a crash can lose a grant, and a lock can get a second holder");
        let advice = "turn fsync on, and keep the table logged. The recovery pause does not cover \
                      a crash; `with_takeover_delay` or --takeover-delay protects a leader";
        Some(Finding::new("durability", Verdict::Warning, text, advice))
    }

    async fn diagnose_rights(&self) -> Result<Finding, BackendError> {
        let rows = self.run(Route::Any, &statement::RIGHTS, Vec::new());
        let row = rows.await?.pop().ok_or_else(unexpected_answer)?;
        let rights = ["SELECT", "INSERT", "UPDATE", "DELETE"].into_iter();
        let missing = rights.enumerate().filter(|(at, _)| !row.is_true(*at));
        let missing: Vec<_> = missing.map(|(_, right)| right).collect();
        let [user, table] = [4, 5].map(|column| row.text(column).unwrap_or_default());
        let (verdict, effect) = match missing[..] {
            [] => {
                return Ok(Finding::passed(
                    "rights",
                    "the user may read and write the table",
                ));
            }
            ["DELETE"] => (Verdict::Warning, "the rows of old locks are not deleted"),
            _ => (Verdict::Failed, "it cannot take locks"),
        };
        let missing = missing.join(", ");
        let text = format!("the user lacks {missing}, so {effect}");
        let advice = format!("as the table's owner, run `GRANT {missing} ON {table} TO {user}`");
        Ok(Finding::new("rights", verdict, text, advice))
    }
}

/// Prefers the error's own advice to the generic advice, which is about the network.
fn not_connected(error: &BackendError) -> Finding {
    match (error.known_cause(), error.advice()) {
        (None, Some(advice)) => {
            Finding::new("connection", Verdict::Failed, error.summary(), advice)
        }
        _ => Finding::not_connected(error),
    }
}

fn migration(layout: Layout) -> Finding {
    match layout {
        Layout::Migrated => Finding::passed("migration", "the table has all columns"),
        Layout::Unmigrated => Finding::new(
            "migration",
            Verdict::Warning,
            "the table is not migrated, so waiters are not served in FIFO order, and locks cannot \
             be shared",
            "as the table's owner, run `fencelock init` or `PostgresBackend::MIGRATION`",
        ),
    }
}

fn unusable_table(error: &BackendError) -> Finding {
    let advice = error
        .advice()
        .unwrap_or("check the database and the schema in the URL, and GRANT USAGE on that schema");
    Finding::new("table", Verdict::Failed, error.summary(), advice)
}
