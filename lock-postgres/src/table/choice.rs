//! Decides whether the table that a client finds is safe to use.
//!
//! Locks in two tables do not exclude each other, and the default `search_path` differs from user
//! to user. So if a database has several lock tables, a client must name its schema.

use lock_core::backend::BackendError;

use crate::error::missing_table;
use crate::row::Row;
use crate::statement::{Layout, TableName};

/// The advice on how to select a schema.
const NAMING: &str = "`?schema=` in the URL, or with `with_schema` if sqlx reads the URL";

/// The table that the statements use.
pub(super) struct Choice {
    pub(super) table: TableName,
    pub(super) layout: Layout,
    /// The error for attempts, if other clients may find another table. Held locks can still be
    /// inspected, renewed and released.
    pub(super) ambiguity: Option<BackendError>,
    /// Whether the database has another lock table.
    pub(super) has_several: bool,
}

/// A row of `sql/tables.sql`.
struct Found<'a> {
    schema: &'a str,
    is_ours: bool,
    is_migrated: bool,
    is_hidden: bool,
    /// Whether the client itself has set a `search_path` of one schema.
    has_chosen_schema: bool,
    /// Whether the `search_path` has one schema, which may be a setting of the role or the
    /// database. That selects a table, but is too easy to overlook to justify creating a second.
    has_one_schema: bool,
    is_view: bool,
}

impl<'a> Found<'a> {
    fn read(row: &'a Row) -> Self {
        Self {
            schema: row.text(0).unwrap_or_default(),
            is_ours: row.is_true(1),
            is_migrated: row.is_true(2),
            is_hidden: row.is_true(3),
            has_chosen_schema: row.is_true(4),
            has_one_schema: row.is_true(5),
            is_view: row.is_true(6),
        }
    }
}

/// Judges the rows of `sql/tables.sql`, for a client that has named `schema`. The client keeps the
/// table in the schema `in_use` while that table exists, because its held locks are there.
pub(super) fn choose(
    rows: &[Row],
    schema: Option<&str>,
    in_use: Option<&str>,
) -> Result<Choice, BackendError> {
    let tables: Vec<_> = rows.iter().map(Found::read).collect();
    let kept = tables.iter().find(|table| Some(table.schema) == in_use);
    let ours = kept.or(tables.iter().find(|table| table.is_ours));
    let others = tables.iter().map(|table| table.schema);
    let others = others.filter(|other| ours.is_none_or(|ours| ours.schema != *other));
    let others: Vec<_> = others.map(|other| format!("{other:?}")).collect();
    let others = others.join(" and ");
    let Some(ours) = ours else {
        return Err(match schema {
            Some(schema) => missing_table(format!("the schema {schema:?} has no table fencelock")),
            None if tables.iter().any(|table| !table.has_chosen_schema) => out_of_reach(&others),
            None => missing_table("relation \"fencelock\" does not exist"),
        });
    };
    if ours.is_hidden {
        let text = "row-level security hides the rows of the table fencelock from this user";
        let advice = "add a policy, or run `ALTER TABLE fencelock DISABLE ROW LEVEL SECURITY`";
        return Err(BackendError::permanent(text).with_advice(advice));
    }
    let is_named = schema.is_some() || ours.has_one_schema;
    let has_several = tables.iter().filter(|table| !table.is_view).count() > 1;
    Ok(Choice {
        table: TableName::in_schema(ours.schema)?,
        layout: if ours.is_migrated {
            Layout::Migrated
        } else {
            Layout::Unmigrated
        },
        ambiguity: (has_several && !is_named).then(|| ambiguous(ours.schema, &others)),
        has_several,
    })
}

fn out_of_reach(schemas: &str) -> BackendError {
    BackendError::permanent(format!(
        "the table fencelock is in the schema {schemas}, where the search_path of this user does \
         not find it"
    ))
    .with_advice(format!(
        "grant USAGE on that schema, and name it with {NAMING}. Do not create a second table, \
         because each table could grant the same lock"
    ))
}

fn ambiguous(ours: &str, others: &str) -> BackendError {
    BackendError::permanent(format!(
        "the search_path of this user finds the table fencelock in the schema {ours:?}, but a \
         client that uses the one in {others} could hold the same lock at the same time"
    ))
    .with_advice(format!(
        "to keep the locks where they are, name the schema {ours:?} with {NAMING}. If the clients \
         must exclude each other, stop those of the other tables, and drop these tables"
    ))
}
