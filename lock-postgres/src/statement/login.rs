//! Restores the settings of the login in a session that a pooler shares between its clients.
//!
//! In transaction mode, another client's `SET` stays in the session. `pg_dump`, for example, leaves
//! an empty `search_path` behind. So each transaction restores the settings that a lock depends on.
//! It does so only until its commit, which leaves the session as the other client expects it.

use super::table_name::string_literal;

/// The settings that decide which table a statement finds, and whether it may use the table.
const SETTINGS: [&str; 4] = ["role", "search_path", "row_security", "statement_timeout"];

/// Restores the setting that decides whether a commit is replicated, unless the session waits for
/// standbys already. The application may have asked for that with `SET`.
const RESTORE_REPLICATION: &str = "CASE \
    WHEN current_setting('synchronous_commit') IN ('off', 'local') \
    THEN set_config('synchronous_commit', NULL, true) END";

/// The first statement of a transaction, because both modes are fixed after its first query. It
/// fails on a standby.
const SET_MODES: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE";

/// A server rejects writes if both queries return `on`. The first one is enough for most logins,
/// but another client of a pooler may have made only its session read-only.
pub(crate) const READ_ONLY_CHECKS: [&str; 2] = [
    "SHOW transaction_read_only",
    "SELECT CASE WHEN pg_is_in_recovery() THEN 'on' \
     ELSE set_config('default_transaction_read_only', NULL, true) END",
];

/// The settings of a login. In SQL, `set_config` with null restores one of them.
#[derive(Clone)]
pub(crate) struct Login {
    /// The calls of `set_config` that restore them, separated by commas.
    calls: String,
}

impl Login {
    /// `options` is the parameter of that name. A pooler drops it or applies it with `SET`, so the
    /// server does not count its settings as those of the login.
    pub(crate) fn new(options: Option<&str>) -> Self {
        let options = options.unwrap_or_default();
        let set = |name: &str, value: Option<String>| {
            let value = value.map_or("NULL".to_owned(), |value| string_literal(&value));
            format!("set_config('{name}', {value}, true)")
        };
        let mut calls = Vec::from(SETTINGS.map(|name| set(name, value_in(options, name))));
        calls.push(match value_in(options, "synchronous_commit") {
            None => RESTORE_REPLICATION.to_owned(),
            value => set("synchronous_commit", value),
        });
        if let Some(path) = value_in(options, "search_path") {
            // See `sql/parts/has_chosen_schema.sql`.
            calls.push(set("fencelock.pooled_path", Some(path)));
        }
        let calls = calls.join(", ");
        Self { calls }
    }

    /// The statements that begin a transaction with the settings of the login.
    ///
    /// The transaction becomes read-only again if that is the server's default, because operators
    /// demote a primary in this way. `transaction_timeout` exists from PostgreSQL 17 on.
    pub(crate) fn begin(&self) -> [String; 2] {
        let restore = format!(
            "SELECT {}, set_config('lock_timeout', NULL, true), \
             set_config('transaction_read_only', \
             set_config('default_transaction_read_only', NULL, true), true), \
             CASE WHEN current_setting('transaction_timeout', true) <> '0' \
             THEN set_config('transaction_timeout', NULL, true) END",
            self.calls
        );
        [SET_MODES.to_owned(), restore]
    }

    /// A condition that restores the settings in the middle of a statement. By then, the server has
    /// resolved the statement's names and checked its permissions.
    pub(super) fn condition(&self) -> String {
        format!("concat({}) IS NOT NULL", self.calls)
    }
}

/// The last value of the setting `name` in options such as `-c role=app --search-path=a,\ b`.
fn value_in(options: &str, name: &str) -> Option<String> {
    words(options).iter().rev().find_map(|word| {
        let setting = word.strip_prefix("--").or(word.strip_prefix("-c"));
        let (found, value) = setting.unwrap_or(word).split_once('=')?;
        let is_wanted = found.replace('-', "_").eq_ignore_ascii_case(name);
        is_wanted.then(|| value.to_owned())
    })
}

/// Splits `options` at spaces, as the server does. A backslash escapes the next character.
fn words(options: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut characters = options.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => word.extend(characters.next()),
            _ if character.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
    }
    words.push(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_as_the_server_reads_them() {
        for (options, expected) in [
            ("-csearch_path=a", Some("a")),
            (r"-c  search_path=a,\ b\\ -c role=app", Some(r"a, b\")),
            ("-c search_path=a --Search-Path=b", Some("b")),
            (r"-c app.search_path=a -c app.note=x\ search_path=b", None),
        ] {
            let found = value_in(options, "search_path");
            assert_eq!(found.as_deref(), expected, "{options}");
        }
    }
}
