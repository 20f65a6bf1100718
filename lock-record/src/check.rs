//! The check that a store keeps the contract of `RecordStore`.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::{BackendError, BackendErrorKind, LockKey, Moment};
use tokio::time::sleep;

use crate::adapter::at_fastest;
use crate::format::Record;
use crate::random_id;
use crate::store::{Draft, RecordStore, Stamp, Stored};

const RACES: usize = 4;
const WRITERS: usize = 8;

/// The rule that a store breaks. Returned by [`RecordBackend::check`](crate::RecordBackend::check).
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    /// A request failed, so the check could not end.
    #[error(transparent)]
    Store(#[from] BackendError),
    /// A write with the right version is refused, or a read does not return it.
    #[error("the store does not keep a write with the right version")]
    LosesWrite,
    /// A write without a version replaces a record.
    #[error("the store creates a record that exists already")]
    CreatesTwice,
    /// A write with an old version replaces a record.
    #[error("the store accepts a write with an old version")]
    IgnoresVersion,
    /// A write with a version creates a record. A renewal could then undo a deletion.
    #[error("the store accepts a write with a version for a record that does not exist")]
    SwapsMissing,
    /// Several simultaneous writes with the same version are accepted.
    #[error("the store accepts several simultaneous writes with the same version")]
    NotAtomic,
    /// The store has a clock, and a write has no stamp or one from another time.
    #[error("the stamp of a write is not the store's time during that write")]
    WrongStamp,
    /// The store's clock runs faster than that of this machine, or is coarser than it says.
    #[error("the store's clock runs too fast, or its resolution is coarser than declared")]
    FastClock,
}

/// Without a `margin`, stamps decide nothing and are not checked.
pub(crate) async fn run(
    store: &impl RecordStore,
    prefix: &str,
    margin: Option<Duration>,
) -> Result<(), CheckError> {
    let (probe, missing) = (Probe::new(store, prefix)?, Probe::new(store, prefix)?);
    let first = probe.put(None).await?.ok_or(CheckError::LosesWrite)?;
    let again = probe.put(None).await?;
    ensure(again.is_none(), CheckError::CreatesTwice)?;
    let mut current = probe.replace(&first).await?;
    let outdated = probe.put(Some(&first.version)).await?;
    ensure(outdated.is_none(), CheckError::IgnoresVersion)?;
    for _ in 0..RACES {
        current = probe.race(&current).await?;
    }
    if let Some(margin) = margin {
        probe.check_stamp(&current, margin).await?;
    }
    let created = missing.put(Some(&current.version)).await?;
    ensure(created.is_none(), CheckError::SwapsMissing)
}

fn ensure(holds: bool, error: CheckError) -> Result<(), CheckError> {
    if holds { Ok(()) } else { Err(error) }
}

/// The record of a lock that only the check uses.
struct Probe<'a, S> {
    store: &'a S,
    key: LockKey,
}

impl<'a, S: RecordStore> Probe<'a, S> {
    fn new(store: &'a S, prefix: &str) -> Result<Self, BackendError> {
        let key = LockKey::with_prefix(prefix, format!("fencelock-check-{}", random_id()?));
        let key =
            key.map_err(|why| BackendError::new(BackendErrorKind::Invalid, why.to_string()))?;
        Ok(Self { store, key })
    }

    /// Writes a new text. Returns it, and whether the store has accepted it.
    async fn write(&self, expected: Option<&S::Version>) -> Result<(String, bool), BackendError> {
        let record = Record {
            key: self.key.as_str().to_owned(),
            writes: vec![random_id()?],
            ..Record::default()
        };
        let text = record.to_text();
        let draft = Draft::new(&text, None);
        let version = self.store.write(&self.key, expected, draft).await?;
        Ok((text, version.is_some()))
    }

    /// Writes, and returns the new version if the write was applied. The read decides that, because
    /// a store may refuse the second copy of a write.
    async fn put(
        &self,
        expected: Option<&S::Version>,
    ) -> Result<Option<Stored<S::Version>>, CheckError> {
        let (text, is_accepted) = self.write(expected).await?;
        let stored = self.store.read(&self.key).await?;
        let stored = stored.filter(|stored| stored.text.as_ref() == Some(&text));
        ensure(stored.is_some() || !is_accepted, CheckError::LosesWrite)?;
        Ok(stored)
    }

    async fn replace(&self, old: &Stored<S::Version>) -> Result<Stored<S::Version>, CheckError> {
        let new = self.put(Some(&old.version)).await?;
        new.ok_or(CheckError::LosesWrite)
    }

    /// Lets several writers replace `old` at the same time, and returns the version after that.
    async fn race(&self, old: &Stored<S::Version>) -> Result<Stored<S::Version>, CheckError> {
        let writes = join_all((0..WRITERS).map(|_| self.write(Some(&old.version)))).await;
        let writes = writes.into_iter().collect::<Result<Vec<_>, _>>()?;
        let new = self.store.read(&self.key).await?;
        let new = new.ok_or(CheckError::LosesWrite)?;
        let has_won =
            |(text, is_accepted): &&(String, bool)| *is_accepted || new.text.as_ref() == Some(text);
        let winners = writes.iter().filter(has_won).count();
        ensure(winners <= 1, CheckError::NotAtomic)?;
        Ok(new)
    }

    async fn check_stamp(
        &self,
        old: &Stored<S::Version>,
        margin: Duration,
    ) -> Result<(), CheckError> {
        let start = Moment::now();
        let Some(first) = self.store.now().await? else {
            return Ok(());
        };
        // After this time, the stamp of an earlier write cannot pass for that of the next one.
        let tolerance = first.resolution.saturating_mul(2).saturating_add(margin);
        sleep(tolerance.saturating_add(Duration::from_millis(50))).await;
        let before = self.store.now().await?;
        let written = self.replace(old).await?.written;
        let after = self.store.now().await?;
        let (Some(before), Some(written), Some(after)) = (before, written, after) else {
            return Err(CheckError::WrongStamp);
        };
        let latest = |stamp: Stamp| stamp.rounded_up().saturating_add(margin);
        let is_between =
            before.since_epoch <= latest(written) && written.since_epoch <= latest(after);
        ensure(is_between, CheckError::WrongStamp)?;
        let counted = after.since_epoch.saturating_sub(latest(first));
        let is_in_step = counted <= at_fastest(start.elapsed());
        ensure(is_in_step, CheckError::FastClock)
    }
}
