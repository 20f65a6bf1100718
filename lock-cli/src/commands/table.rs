//! `fencelock list --table`: the locks that are held, with a row for each holder.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fencelock::backend::HolderDetails;
use fencelock::backend::kit::Quoted;
use fencelock::{BackendError, BackendErrorKind, ForceRelease, LockKey, Store};
use tokio::task::JoinSet;
use tokio::time::timeout;
use unicode_width::UnicodeWidthStr as _;

use crate::commands::report::{Report, name};
use crate::duration::for_people;
use crate::failure::Failure;
use crate::log::print_error;

/// How many locks are read concurrently, if each read is a request.
const AT_ONCE: usize = 64;

/// How many locks are read concurrently from a store that batches its reads.
const AT_ONCE_IN_BATCHES: usize = 512;

/// How long a server of a quorum may take to list its locks.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(30);

/// The text of an unknown value.
const UNKNOWN: &str = "?";

type Column = (&'static str, fn(&Report, &HolderDetails) -> String);

/// The heading of each column, and its text for one holder of a lock. A column without any text is
/// left out.
const COLUMNS: &[Column] = &[
    // Two columns, so that the user can copy them into --prefix and --key.
    ("PREFIX", |lock, _| match lock.key.prefix() {
        "" => String::new(),
        prefix => Quoted(prefix).to_string(),
    }),
    ("KEY", |lock, _| Quoted(lock.key.name()).to_string()),
    ("HOLDER", |_, one| name(&one.holder)),
    ("HELD FOR", |_, one| match one.age {
        Some(age) if age.is_exact => for_people(age.time),
        Some(age) => format!("at most {}", for_people(age.time)),
        None => UNKNOWN.to_owned(),
    }),
    ("EXPIRES IN", |_, one| {
        one.holder.remaining.map_or("never".to_owned(), for_people)
    }),
    ("WAITERS", |lock, _| {
        lock.waiter_count()
            .map_or(UNKNOWN.to_owned(), |it| it.to_string())
    }),
    ("TOKEN", |lock, one| match one.holder.fencing {
        Some(token) => token.to_string(),
        None if lock.has_tokens => UNKNOWN.to_owned(),
        None => "none".to_owned(),
    }),
];

/// The keys of the locks with `prefix`, sorted. Each server returns at most `at_most`.
pub(crate) async fn keys(
    store: &Store,
    prefix: &str,
    at_most: usize,
) -> Result<Vec<LockKey>, Failure> {
    let keys = keys_of_majority(store, |member| {
        let prefix = prefix.to_owned();
        async move {
            let locks = member.list(&prefix, at_most).await?;
            Ok(locks.into_iter().map(|(key, _)| key).collect())
        }
    });
    let mut keys = keys.await?;
    // Servers may guess different prefixes for one lock.
    keys.dedup();
    Ok(keys)
}

/// The keys that `list` finds on the servers of `store`, sorted.
///
/// A held lock has an entry on at least one server of every majority, so a minority may fail.
pub(super) async fn keys_of_majority<F>(
    store: &Store,
    list: impl Fn(Arc<dyn ForceRelease>) -> F,
) -> Result<Vec<LockKey>, Failure>
where
    F: Future<Output = Result<Vec<LockKey>, BackendError>> + Send + 'static,
{
    let members = store.members();
    let (majority, mut may_fail) = (members.len().div_ceil(2), members.len() / 2);
    let limit = if majority > 1 {
        MEMBER_TIMEOUT
    } else {
        Duration::MAX
    };
    let mut lists = JoinSet::new();
    for member in members {
        let keys = list(member);
        lists.spawn(async move {
            let silent = |_| BackendError::transient("a server timed out while listing its locks");
            timeout(limit, keys).await.map_err(silent)?
        });
    }
    let (mut keys, mut answers) = (BTreeMap::new(), 0_usize);
    while answers < majority
        && let Some(list) = lists.join_next().await
    {
        match list.unwrap_or_else(|error| Err(BackendError::transient(error.to_string()))) {
            Ok(found) => {
                let order = |key: &LockKey| (key.as_str().to_owned(), key.prefix().len());
                keys.extend(found.into_iter().map(|key| (order(&key), key)));
                answers = answers.saturating_add(1);
            }
            Err(error) if may_fail == 0 => return Err(error.into()),
            Err(error) => {
                print_error(&Failure::from(error));
                may_fail = may_fail.saturating_sub(1);
            }
        }
    }
    Ok(keys.into_values().collect())
}

/// How many locks or jobs to read concurrently. `unbatched` applies if each read is a request.
pub(super) fn round_size(store: &Store, unbatched: usize, batched: usize) -> usize {
    if store.backend().capabilities().batched_reads {
        batched
    } else {
        unbatched
    }
}

/// The table of those `keys` that are still held.
pub(crate) async fn table(store: &Store, keys: &[LockKey]) -> Result<String, Failure> {
    let (mut locks, is_quorum) = (Vec::new(), store.members().len() > 1);
    for keys in keys.chunks(round_size(store, AT_ONCE, AT_ONCE_IN_BATCHES)) {
        let read = |key: &LockKey| {
            let (store, key) = (store.clone(), key.clone());
            async move { (Report::read(&store, key.clone()).await, key) }
        };
        let reports: JoinSet<_> = keys.iter().map(read).collect();
        for (report, key) in reports.join_all().await {
            match report {
                // The key was overwritten with application data after it was listed.
                Err(error) if error.kind() == BackendErrorKind::Conflict => {}
                // Whether this lock is held depends on servers that are down.
                Err(error) if is_quorum => {
                    print_error(&format_args!(
                        "the table leaves out {key}, whose state cannot be read: {error}"
                    ));
                }
                report => locks.push(report?),
            }
        }
    }
    locks.retain(Report::is_held);
    if locks.is_empty() {
        return Ok("no held lock was found\n".to_owned());
    }
    locks.sort_by(|one, other| one.key.as_str().cmp(other.key.as_str()));
    let mut rows = vec![
        COLUMNS
            .iter()
            .map(|(heading, _)| (*heading).to_owned())
            .collect(),
    ];
    for lock in &locks {
        let row = |one| COLUMNS.iter().map(|(_, text)| text(lock, one)).collect();
        rows.extend(lock.details.holders.iter().map(row));
        if let more @ 1.. = lock.details.more_holders {
            print_error(&format_args!("lock {} has {more} more holders", lock.key));
        }
    }
    Ok(aligned(&rows))
}

/// The rows as lines, with each cell padded to the width of its column in a terminal.
pub(super) fn aligned(rows: &[Vec<String>]) -> String {
    let mut widths = vec![0; rows.first().map_or(0, Vec::len)];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.width().max(*width);
        }
    }
    let has_text = |column: &usize| {
        let mut cells = rows.iter().skip(1).filter_map(|row| row.get(*column));
        cells.any(|cell| !cell.is_empty())
    };
    let shown: Vec<_> = (0..widths.len()).filter(has_text).collect();
    let line = |row: &Vec<String>| {
        let pad = |(cell, width): (&String, usize)| {
            format!("{cell}{}", " ".repeat(width.saturating_sub(cell.width())))
        };
        let cells = shown
            .iter()
            .filter_map(|at| row.get(*at).zip(widths.get(*at).copied()));
        let cells: Vec<_> = cells.map(pad).collect();
        format!("{}\n", cells.join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sum of the widths of its characters would be 4.
    #[test]
    fn an_emoji_with_a_skin_tone_takes_two_columns() {
        let rows = [["KEY", "A"], ["\u{1f44d}\u{1f3fd}", "b"]];
        let rows = rows.map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(aligned(&rows), "KEY  A\n\u{1f44d}\u{1f3fd}   b\n");
    }

    #[test]
    fn wide_and_combining_characters_keep_the_columns() {
        let rows = [["KEY", "A"], ["注文", "b"], ["e\u{301}", "c"]];
        let rows = rows.map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(aligned(&rows), "KEY   A\n注文  b\ne\u{301}     c\n");
    }
}
