//! Tests whether calls by name work on a connection.
//!
//! Some poolers reject or rewrite a part of such a request. Others act only on its first statement,
//! and respond to that themselves. So the probe begins as real requests do, and counts only if the
//! rows of its calls return.

use super::backlog::{SEPARATOR, begin_call, prepare_if_missing};
use crate::row::Row;
use crate::statement::Login;

const NAME: &str = "fencelock_probe";

/// The arguments of the two calls, which return them.
const ARGUMENTS: [&str; 2] = ["first call", "second call"];

/// A request with a renewal that prepares its statement, and another call.
pub(super) fn request(login: Option<&Login>) -> String {
    let [first, second] = ARGUMENTS.map(|argument| format!("EXECUTE {NAME}('{argument}')"));
    let prepare = prepare_if_missing(NAME, &format!("PREPARE {NAME}(text) AS SELECT $1"));
    let mut statements = begin_call(login, true);
    statements.extend([prepare, first]);
    statements.extend(SEPARATOR.map(str::to_owned));
    statements.extend(begin_call(login, false));
    statements.extend([second, format!("DEALLOCATE {NAME}")]);
    statements.join("; ")
}

/// Whether the `rows` of all statements show that both calls have run.
pub(super) fn has_passed(rows: &[Row]) -> bool {
    let has_run = |argument| rows.iter().any(|row| row.text(0) == Some(argument));
    ARGUMENTS.into_iter().all(has_run)
}
