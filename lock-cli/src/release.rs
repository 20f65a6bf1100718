//! `fencelock release --force`: takes a lock from its holder, on one server or on a quorum.

use std::sync::Arc;

use fencelock::{BackendError, BackendErrorKind, ForceRelease, Forced, Holder, LockKey};
use tokio::task::JoinSet;

use crate::args::Release;
use crate::exit;
use crate::failure::Failure;
use crate::inspect::{describe, print_line};
use crate::print_error;
use crate::store::members;

type Server = Arc<dyn ForceRelease>;

/// Takes the lock from its holder.
pub(crate) async fn release(release: &Release) -> Result<u8, Failure> {
    let args = &release.lock.store;
    let key = LockKey::with_prefix(&args.prefix, &release.lock.key)?;
    let [server] = match members(args).await?.try_into() {
        Ok(one) => one,
        Err(several) => return release_at_quorum(several, &key, release.delete_data).await,
    };
    let forced = force(Arc::clone(&server), key.clone(), release.delete_data).await;
    let forced = forced.map_err(|error| failure(&key, error))?;
    // The lock is released, so a failure of this request must not hide that.
    let holder = server.inspect(&key).await.ok().flatten();
    let blocked = holder.as_ref().and_then(Holder::blocker);
    if forced.is_some() || blocked.is_none() {
        print_result(forced.as_ref())?;
    }
    let Some(blocker) = blocked else {
        return Ok(0);
    };
    if !release.end_transaction {
        let message = format!("the lock is blocked by {blocker}: add --end-transaction to end it");
        return Err(Failure::new(exit::BUSY, message));
    }
    server.end_blocker(&key).await?;
    print_line(&format!("ended {blocker}")).map(|()| 0)
}

/// A holder sets a missing entry again while a majority confirms its lock. So the entries are
/// deleted at the same time, and only if a majority can be reached.
async fn release_at_quorum(
    servers: Vec<Server>,
    key: &LockKey,
    deletes_data: bool,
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
    let force = |server| force(server, key.clone(), deletes_data);
    let answers = ask_all(reached, force, &mut errors).await;

    let conflict = errors.iter().find(|error| is_conflict(error));
    let conflict = conflict.map(|error| failure(key, error.clone()));
    errors.retain(|error| !is_conflict(error));
    for error in errors {
        print_error(&Failure::from(error));
    }
    if answers.len() < majority {
        let message = format!("the lock may still be held: too few of {count} servers answered");
        return Err(conflict.unwrap_or_else(|| Failure::new(exit::UNAVAILABLE, message)));
    }
    let all = || answers.iter().flatten();
    let entries = |one: &&Forced| all().filter(|it| it.holder.id == one.holder.id).count();
    // The servers' tokens have nothing to do with each other.
    let forced = all().max_by_key(entries);
    let forced = forced.map(|forced| Forced::new(forced.holder.clone(), None));
    if forced.is_some() || conflict.is_none() {
        print_result(forced.as_ref())?;
    }
    conflict.map_or(Ok(0), Err)
}

/// Asks all servers at the same time. Returns their answers, and adds the failures to `errors`.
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
    deletes_data: bool,
) -> Result<Option<Forced>, BackendError> {
    if deletes_data {
        server.force_release(&key).await
    } else {
        server.force_release_unless_data(&key).await
    }
}

fn is_conflict(error: &BackendError) -> bool {
    error.kind() == BackendErrorKind::Conflict
}

/// The message of a conflict only names the value, so it becomes a sentence.
fn failure(key: &LockKey, error: BackendError) -> Failure {
    if !is_conflict(&error) {
        return error.into();
    }
    let found = error.to_string();
    let insisting = if found.starts_with("a string") {
        ". If it is a lock all the same, add --delete-data"
    } else {
        ""
    };
    Failure::usage(format!(
        "the key {key} holds {found}, which was taken for data and not deleted: \
         check --key and --prefix{insisting}"
    ))
}

fn print_result(forced: Option<&Forced>) -> Result<u8, Failure> {
    let Some(Forced {
        holder, fencing, ..
    }) = forced
    else {
        return print_line("it was free").map(|()| 0);
    };
    let fenced = match fencing {
        Some(token) => format!("fencing tokens below {token} are stale"),
        None => "the store has no fencing tokens".into(),
    };
    let holder = describe(Some(holder));
    print_line(&format!("released; it was {holder}; {fenced}")).map(|()| 0)
}
