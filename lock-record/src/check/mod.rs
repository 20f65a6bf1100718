//! Checks that a store meets the contract of `RecordStore`.

mod error;
pub(crate) mod over_time;

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::Holder;
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, MAX_KEY_BYTES, Moment};
use tokio::time::sleep;

use crate::drift::at_fastest;
use crate::format::Record;
use crate::random_id;
use crate::store::{Draft, RecordStore, Stamp, Stored};
pub use error::CheckError;

const RACES: usize = 4;
const WRITERS: usize = 8;

/// Without a `margin`, timestamps are not used to expire entries, and are not checked.
pub(crate) async fn run(
    store: &impl RecordStore,
    prefix: &str,
    margin: Option<Duration>,
) -> Result<(), CheckError> {
    let (probe, missing) = (Probe::new(store, prefix)?, Probe::new(store, prefix)?);
    let first = probe.create().await?;
    let again = probe.put(None).await?;
    ensure(again.is_none(), CheckError::CreatesTwice)?;
    let mut current = probe.replace(&first).await?;
    let outdated = probe.put(Some(&first.version)).await?;
    ensure(outdated.is_none(), CheckError::IgnoresVersion)?;
    for _ in 0..RACES {
        current = probe.race(Some(&current.version)).await?;
    }
    if let Some(margin) = margin {
        probe.check_stamp(&current, margin).await?;
    }
    let created = missing.put(Some(&current.version)).await?;
    ensure(created.is_none(), CheckError::SwapsMissing)
}

/// The checks that take longer, or leave more records.
pub(crate) async fn run_extended(
    store: &impl RecordStore,
    prefix: &str,
    margin: Option<Duration>,
) -> Result<(), CheckError> {
    if let Some(margin) = margin {
        check_resolution(store, margin).await?;
    }
    for _ in 0..RACES {
        Probe::new(store, prefix)?.race(None).await?;
    }
    let base = Probe::new(store, prefix)?.key;
    let long = "x".repeat(
        MAX_KEY_BYTES
            .saturating_sub(base.as_str().len())
            .saturating_sub(1),
    );
    for (one, other, difference) in [
        ("a", "A", "case"),
        ("b", "b ", "a trailing space"),
        ("o", "ö", "an accent"),
        ("🔒", "🔑", "a 4-byte UTF-8 character"),
        (
            &format!("{long}1"),
            &format!("{long}2"),
            "the last of 512 bytes",
        ),
    ] {
        let probe = |end| Probe::named(store, prefix, format!("{}{end}", base.name()));
        probe(one)?.write(None).await?;
        let found = store.read(&probe(other)?.key).await?;
        let is_found = store.read(&probe(one)?.key).await?.is_some();
        ensure(
            is_found && found.is_none(),
            CheckError::MixesKeys(difference),
        )?;
    }
    let probe = Probe {
        padding: 16_000,
        ..Probe::new(store, prefix)?
    };
    let (text, _) = probe.write(None).await?;
    let found = store.read(&probe.key).await?.and_then(|it| it.text);
    ensure(found == Some(text), CheckError::CutsRecords)
}

/// Samples the clock for more than a second, so that a clock of whole seconds must jump.
async fn check_resolution(store: &impl RecordStore, margin: Duration) -> Result<(), CheckError> {
    let mut last: Option<(Moment, Stamp)> = None;
    for _ in 0..12 {
        let asked = Moment::now();
        let Some(now) = store.now().await? else {
            break;
        };
        if let Some((asked, before)) = last.replace((asked, now)) {
            ensure_in_step(asked, before, now, margin)?;
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Checks that the store's clock has not advanced by more than the time since `asked`, when `first`
/// was requested.
fn ensure_in_step(
    asked: Moment,
    first: Stamp,
    second: Stamp,
    margin: Duration,
) -> Result<(), CheckError> {
    let latest = first.rounded_up().saturating_add(margin);
    let counted = second.since_epoch.saturating_sub(latest);
    ensure(
        counted <= at_fastest(asked.elapsed()),
        CheckError::FastClock,
    )
}

fn ensure(holds: bool, error: CheckError) -> Result<(), CheckError> {
    if holds { Ok(()) } else { Err(error) }
}

/// The record of a lock that only the check uses.
struct Probe<'a, S> {
    store: &'a S,
    key: LockKey,
    padding: usize,
    holder: Option<Holder>,
}

impl<'a, S: RecordStore> Probe<'a, S> {
    fn new(store: &'a S, prefix: &str) -> Result<Self, BackendError> {
        Self::named(store, prefix, format!("fencelock-check-{}", random_id()?))
    }

    fn named(store: &'a S, prefix: &str, name: String) -> Result<Self, BackendError> {
        let key = LockKey::with_prefix(prefix, name);
        let key =
            key.map_err(|why| BackendError::new(BackendErrorKind::Invalid, why.to_string()))?;
        Ok(Self {
            store,
            key,
            padding: 0,
            holder: None,
        })
    }

    /// Another record with the same holder.
    fn sibling(&self, prefix: &str) -> Result<Self, BackendError> {
        Ok(Self {
            holder: self.holder.clone(),
            ..Self::new(self.store, prefix)?
        })
    }

    /// A text that no other write has.
    fn new_text(&self) -> Result<String, BackendError> {
        let record = Record {
            key: self.key.as_str().to_owned(),
            writes: vec![random_id()? + &"0".repeat(self.padding)],
            ..Record::default()
        };
        Ok(record.to_text())
    }

    /// Writes a new text. Returns it, and whether the store has accepted it.
    async fn write(&self, expected: Option<&S::Version>) -> Result<(String, bool), BackendError> {
        let text = self.new_text()?;
        let draft = Draft::new(&text, self.holder.as_ref());
        let outcome = self.store.write(&self.key, expected, draft).await?;
        let version = outcome.into_version();
        Ok((text, version.is_some()))
    }

    /// Writes, and returns the new version if the write was applied. The read decides that, because
    /// a store may reject the second copy of a write.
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

    async fn create(&self) -> Result<Stored<S::Version>, CheckError> {
        self.put(None).await?.ok_or(CheckError::LosesWrite)
    }

    async fn replace(&self, old: &Stored<S::Version>) -> Result<Stored<S::Version>, CheckError> {
        let new = self.put(Some(&old.version)).await?;
        new.ok_or(CheckError::LosesWrite)
    }

    /// Lets several writers replace `old` at the same time, and returns the version after that.
    async fn race(&self, old: Option<&S::Version>) -> Result<Stored<S::Version>, CheckError> {
        let writes = join_all((0..WRITERS).map(|_| self.write(old))).await;
        let writes = writes.into_iter().collect::<Result<Vec<_>, _>>()?;
        let new = self.store.read(&self.key).await?;
        let new = new.ok_or(CheckError::LosesWrite)?;
        let has_won =
            |(text, is_accepted): &&(String, bool)| *is_accepted || new.text.as_ref() == Some(text);
        let winners = writes.iter().filter(has_won).count();
        ensure(
            winners <= 1,
            old.map_or(CheckError::CreatesNotAtomically, |_| CheckError::NotAtomic),
        )?;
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
        // After this delay, the timestamp of an earlier write cannot be mistaken for that of the
        // next.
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
        ensure_in_step(start, first, after, margin)
    }
}
