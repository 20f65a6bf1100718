//! `fencelock release --force`: takes a lock from its holder, on one server or on a quorum.

use std::sync::Arc;
use std::time::Duration;

use fencelock::backend::{BackendErrorCause, ForceCondition, ForceOutcome, ForcedHolders};
use fencelock::{BackendError, BackendErrorKind, FencingToken, ForceRelease, Holder, LockKey};
use tokio::task::JoinSet;

use crate::commands::inspect::{describe, print_line};
use crate::commands::prefix;
use crate::exit;
use crate::failure::Failure;
use crate::log::print_error;
use crate::options::args::Release;
use crate::store::members;

type Server = Arc<dyn ForceRelease>;

/// Takes the lock from its holder.
pub(crate) async fn release(release: &Release) -> Result<u8, Failure> {
    let args = &release.lock.store;
    let key = LockKey::with_prefix(&args.prefix, &release.lock.key)?;
    let mut condition = ForceCondition::new();
    condition.label.clone_from(&release.label);
    condition.token = release.if_token.map(FencingToken::new);
    condition.deletes_data = release.delete_data;
    let servers = members(args).await?;
    let has_tokens = matches!(&servers[..], [server] if server.capabilities().fencing);
    if condition.token.is_some() && !has_tokens {
        return Err(Failure::usage(
            "--if-token needs fencing tokens, which this store does not have: use --label",
        ));
    }
    let [server] = match servers.try_into() {
        Ok(one) => one,
        Err(several) => return release_at_quorum(several, &key, &condition).await,
    };
    // The lock of another library has no counter of its own.
    if has_tokens && !release.delete_data {
        prefix::expect_own(&*server, &key).await?;
    }
    let outcome = force(Arc::clone(&server), key.clone(), condition.clone()).await;
    let outcome = outcome.map_err(|error| failure(&key, error))?;
    // The lock is released, so a failure of this request must not hide that.
    let holder = server.inspect(&key).await.ok().flatten();
    let blocked = holder.as_ref().and_then(Holder::blocker);
    let was_free = outcome == ForceOutcome::Free;
    if !was_free || blocked.is_none() {
        print_result(&key, &outcome)?;
    }
    let Some(blocker) = blocked else {
        return Ok(0);
    };
    if was_free && is_selective(&condition) {
        let message = format!(
            "the lock is blocked by {blocker}, which has no label or fencing token to match: use \
             --end-transaction without --label and --if-token"
        );
        return Err(Failure::new(exit::BUSY, message));
    }
    if !release.end_transaction {
        let message = format!("the lock is blocked by {blocker}: add --end-transaction to end it");
        return Err(Failure::new(exit::BUSY, message));
    }
    server.end_blocker(&key).await?;
    print_line(&format!("ended {blocker}")).map(|()| 0)
}

/// Releases the lock on a quorum. The holder restores a missing entry as long as a majority
/// confirms its lock. So the entries are deleted concurrently, and only if a majority is reachable.
async fn release_at_quorum(
    servers: Vec<Server>,
    key: &LockKey,
    condition: &ForceCondition,
) -> Result<u8, Failure> {
    let (count, majority) = (servers.len(), servers.len().div_ceil(2));
    let mut errors = Vec::new();
    let connect = |server: Server| {
        let key = key.clone();
        async move { server.inspect(&key).await.map(|_| server) }
    };
    let mut reached = ask_all(servers, connect, &mut errors).await;
    if reached.len() < majority {
        reached.clear();
    }
    let force = |server| force(server, key.clone(), condition.clone());
    let answers = ask_all(reached, force, &mut errors).await;

    let conflict = errors.iter().find(|error| is_conflict(error));
    let conflict = conflict.map(|error| failure(key, error.clone()));
    errors.retain(|error| !is_conflict(error));
    for error in errors {
        print_error(&Failure::from(error));
    }
    if answers.len() < majority {
        let message = format!("the lock may still be held: too few of {count} servers responded");
        return Err(conflict.unwrap_or_else(|| Failure::new(exit::UNAVAILABLE, message)));
    }
    let outcome = outcome_at_quorum(&answers, majority);
    if outcome != ForceOutcome::Free || conflict.is_none() {
        print_result(key, &outcome)?;
    }
    conflict.map_or(Ok(0), Err)
}

/// Combines the servers' outcomes. Reports the holder with the most deleted entries as released,
/// unless a majority of the servers kept their entries. The remaining time is that of the holder's
/// longest entry.
fn outcome_at_quorum(answers: &[ForceOutcome], majority: usize) -> ForceOutcome {
    let (mut ended, mut kept) = (Vec::new(), Vec::new());
    for answer in answers {
        match answer {
            ForceOutcome::Free => {}
            ForceOutcome::NoMatch(holder) => kept.push(holder),
            ForceOutcome::Released(forced) => ended.extend(&forced.holders),
        }
    }
    let most_frequent = |all: &[&Holder]| {
        let rank = |one: &&&Holder| {
            let entries = all.iter().filter(|it| it.id == one.id).count();
            (entries, one.remaining.unwrap_or(Duration::MAX))
        };
        all.iter().max_by_key(rank).map(|it| Holder::clone(it))
    };
    // Report no fencing token, because each server has an independent counter.
    match most_frequent(&ended).filter(|_| kept.len() < majority) {
        Some(holder) => ForceOutcome::Released(ForcedHolders::new(vec![holder], 0, None)),
        None => most_frequent(&kept).map_or(ForceOutcome::Free, |holder| {
            ForceOutcome::NoMatch(holder.with_fencing(None))
        }),
    }
}

/// Sends a request to all servers concurrently. Returns the responses, and appends the failures to
/// `errors`.
async fn ask_all<T: Send + 'static, F>(
    servers: Vec<Server>,
    ask: impl Fn(Server) -> F,
    errors: &mut Vec<BackendError>,
) -> Vec<T>
where
    F: Future<Output = Result<T, BackendError>> + Send + 'static,
{
    let requests: JoinSet<_> = servers.into_iter().map(ask).collect();
    let results = requests.join_all().await.into_iter();
    let answers = results.filter_map(|result| result.map_err(|error| errors.push(error)).ok());
    answers.collect()
}

async fn force(
    server: Server,
    key: LockKey,
    condition: ForceCondition,
) -> Result<ForceOutcome, BackendError> {
    let outcome = force_lock(&server, &key, &condition).await?;
    // Also delete the `kept` note, so that the next job can write its own. Ignore errors: only
    // `status --all` reads the note, and the user may lack the permission to delete it.
    if let (ForceOutcome::Released(_), Some(note)) = (&outcome, fencelock::__cli::kept_key(&key)) {
        let _ = server.force_release(&note).await;
    }
    Ok(outcome)
}

async fn force_lock(
    server: &Server,
    key: &LockKey,
    condition: &ForceCondition,
) -> Result<ForceOutcome, BackendError> {
    if is_selective(condition) {
        return server.force_release_if(key, condition).await;
    }
    // Not every store has `force_release_if`, but each one that reports data does.
    let forced = match server.force_release(key).await {
        Err(error) if condition.deletes_data && is_data(&error) => {
            return server.force_release_if(key, condition).await;
        }
        forced => forced?,
    };
    Ok(forced.map_or(ForceOutcome::Free, |forced| {
        ForceOutcome::Released(ForcedHolders::new(vec![forced.holder], 0, forced.fencing))
    }))
}

/// Whether the release is restricted by a label or a token. Not every store supports that.
const fn is_selective(condition: &ForceCondition) -> bool {
    condition.label.is_some() || condition.token.is_some()
}

fn is_conflict(error: &BackendError) -> bool {
    error.kind() == BackendErrorKind::Conflict
}

/// Whether the key holds a value that only `--delete-data` deletes.
fn is_data(error: &BackendError) -> bool {
    error.known_cause() == Some(BackendErrorCause::Data)
}

/// Converts a store error. A conflict error only describes the stored value, so this adds the
/// context and advice.
fn failure(key: &LockKey, error: BackendError) -> Failure {
    if !is_conflict(&error) {
        return error.into();
    }
    let (value, insisting) = if is_data(&error) {
        // The store's own advice is for programs.
        let insisting = ". If it is another library's lock, add --delete-data to delete it";
        (error.summary().to_owned(), insisting)
    } else {
        (error.to_string(), "")
    };
    Failure::usage(format!(
        "the key {key} holds {value}, which may be application data and was not deleted: \
         check --key and --prefix{insisting}"
    ))
}

/// Describes a holder with the number that `--if-token` compares: the highest token of its grant.
/// The store does not report whether the grant has other tokens.
pub(super) fn describe_holder(holder: &Holder) -> String {
    let text = describe(Some(&holder.clone().with_fencing(None)));
    match holder.fencing {
        Some(token) => format!("{text}, highest fencing token {token}"),
        None => text,
    }
}

/// Prints the outcome, or returns an error if no holder matched.
fn print_result(key: &LockKey, outcome: &ForceOutcome) -> Result<(), Failure> {
    prefix::name_key(key, *outcome != ForceOutcome::Free);
    let forced = match outcome {
        ForceOutcome::Free => return print_line("it was free"),
        ForceOutcome::Released(forced) => forced,
        ForceOutcome::NoMatch(holder) => {
            let message = format!(
                "the lock was not released, because no holder matches --label or --if-token: the \
                 lock is {}. `fencelock status --all` shows each holder",
                describe_holder(holder)
            );
            return Err(Failure::new(exit::BUSY, message));
        }
    };
    let fenced = match (forced.fencing, forced.others) {
        (Some(token), _) => format!("fencing tokens below {token} are stale"),
        (None, 0) => "the store has no fencing tokens".into(),
        (None, 1) => "1 other holder remains, so the fencing token stays valid".into(),
        (None, count) => format!("{count} other holders remain, so the fencing token stays valid"),
    };
    let mut lines = forced.holders.iter().map(describe_holder);
    lines.try_for_each(|holder| print_line(&format!("released; it was {holder}; {fenced}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_has_missed_renewals_does_not_shorten_the_remaining_time() {
        let kept = |seconds| {
            let remaining = Some(Duration::from_secs(seconds));
            ForceOutcome::NoMatch(Holder::default().with_remaining(remaining))
        };
        for seconds in [[5, 30, 30], [30, 5, 30], [30, 30, 5]] {
            assert_eq!(outcome_at_quorum(&seconds.map(kept), 2), kept(30));
        }
    }
}
