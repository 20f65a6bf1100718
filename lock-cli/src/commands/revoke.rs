//! `fencelock revoke`: takes a lock from its holder, and lets its entry expire.

use std::time::Duration;

use fencelock::backend::{ForceCondition, ForceOutcome};
use fencelock::{BackendErrorKind, FencingToken, ForceRelease, Holder, LockKey, MAX_TTL, Store};
use tokio::time::sleep;

use crate::commands::inspect::print_line;
use crate::commands::prefix;
use crate::commands::release::describe_holder;
use crate::duration::for_people;
use crate::exit;
use crate::failure::Failure;
use crate::options::args::Revoke;
use crate::store::{Connecting, open};

/// Revokes the lock, and waits until the revoked entries have expired.
pub(crate) async fn revoke(args: &Revoke) -> Result<u8, Failure> {
    let key = LockKey::with_prefix(&args.lock.store.prefix, &args.lock.key)?;
    let store = open(&args.lock.store, Connecting::ReadOnly).await?;
    let Ok([server]) = <[_; 1]>::try_from(store.members()) else {
        return Err(Failure::usage(
            "the lock of a quorum cannot be revoked: stop its holder, and use `release --force`",
        ));
    };
    prefix::expect_own(&*server, &key).await?;
    if is_only_kept(&store, &key, args.label.as_deref()).await? {
        return Err(Failure::usage(format!(
            "the lock {key} is only kept after its work, so it has no holder to stop: use \
             `release --force` to free it"
        )));
    }
    let mut condition = ForceCondition::new();
    condition.label.clone_from(&args.label);
    condition.token = args.if_token.map(FencingToken::new);
    let outcome = server.revoke(&key, &condition).await;
    let outcome = outcome.map_err(|error| match error.kind() {
        BackendErrorKind::Conflict => Failure::usage(format!(
            "the key {key} holds {}, which cannot be revoked: check --key and --prefix",
            error.summary()
        )),
        _ => error.into(),
    })?;
    let holders = match outcome {
        ForceOutcome::Free => {
            ensure_unblocked(&*server, &key).await?;
            prefix::name_key(&key, false);
            return print_line(&format!("{key} was free")).map(|()| 0);
        }
        ForceOutcome::NoMatch(holder) => return Err(no_match(&key, &holder)),
        ForceOutcome::Released(revoked) => revoked.holders,
    };
    for holder in &holders {
        print_line(&format!(
            "revoked {key}; it was {}",
            describe_holder(holder)
        ))?;
    }
    let left = for_people(longest(&holders).unwrap_or_default());
    print_line(&format!("no other client takes its place for {left}"))?;
    if !args.no_wait {
        wait_for_expiry(&*server, &key).await?;
        print_line("the revoked entries have expired")?;
        ensure_unblocked(&*server, &key).await?;
    }
    Ok(0)
}

/// A lock that the library has kept leaves no note. But no holder's entry lasts much longer than
/// the longest ttl.
async fn is_only_kept(store: &Store, key: &LockKey, label: Option<&str>) -> Result<bool, Failure> {
    let lock = store.locks().with_prefix(key.prefix()).lock(key.name());
    let is_too_long = |holder: &Holder| holder.remaining > Some(MAX_TTL.mul_f64(1.01));
    let mut is_kept = lock.status().await?.as_ref().is_some_and(is_too_long);
    if is_kept {
        // A semaphore can have a live holder too.
        let holders = store.details(key).await?.holders.into_iter();
        let mut holders = holders.map(|entry| entry.holder);
        let is_meant = |holder: &Holder| label.is_none() || holder.label.as_deref() == label;
        is_kept = !holders.any(|holder| is_meant(&holder) && !is_too_long(&holder));
    }
    // The user may lack the permission to read the note.
    let has_note = fencelock::__cli::is_only_kept(&lock).await;
    Ok(has_note.unwrap_or(false) || is_kept)
}

fn no_match(key: &LockKey, holder: &Holder) -> Failure {
    let message = format!(
        "{key} was not revoked, because no holder matches --label or --if-token: the lock is {}. \
         `fencelock status --all` shows each holder",
        describe_holder(holder)
    );
    Failure::new(exit::BUSY, message)
}

/// Reads the lock again after each wait, because some stores report only whole seconds, and a new
/// leader of etcd extends each entry.
async fn wait_for_expiry(server: &dyn ForceRelease, key: &LockKey) -> Result<(), Failure> {
    loop {
        let entries = server.details(key).await?.holders.into_iter();
        let revoked = entries.map(|entry| entry.holder).filter(Holder::is_revoked);
        match longest(&Vec::from_iter(revoked)) {
            Some(left) => sleep(left).await,
            None => return Ok(()),
        }
    }
}

/// Fails if the lock stays busy without an entry, as it does for a transaction that has checked it.
async fn ensure_unblocked(server: &dyn ForceRelease, key: &LockKey) -> Result<(), Failure> {
    let holder = server.inspect(key).await?;
    let Some(blocker) = holder.as_ref().and_then(Holder::blocker) else {
        return Ok(());
    };
    let message =
        format!("{key} is blocked by {blocker}: use `release --force --end-transaction` to end it");
    Err(Failure::new(exit::BUSY, message))
}

fn longest(holders: &[Holder]) -> Option<Duration> {
    holders.iter().filter_map(|holder| holder.remaining).max()
}
