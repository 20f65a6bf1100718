//! One request: lock the file, apply a step, write the file, unlock it, and wake the waiters.
//!
//! These calls take microseconds in the page cache, less than a switch to another thread. So they
//! run on the caller's thread. Only calls that wait for the disk run on a thread of the library.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{BackendError, LockKey, Moment, Place, SharedRuntime};
use lock_record::rules::Step;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::clock::{self, Reading};
use crate::directory::Directory;
use crate::error::{conflict, stays_locked};
use crate::file::{self, LockedFile};
use crate::format::Content;
#[cfg(unix)]
use crate::{pipes, sweep};

/// How long a request waits for the file lock.
const PATIENCE: Duration = Duration::from_secs(1);

/// The initial and the maximum backoff while another process has the file lock.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(8));

/// An entry that lasts longer than this is synced to disk before the call returns. A power failure
/// kills all holders, so only locks that are kept for a period need to survive it.
const DURABLE_FROM: Duration = Duration::from_mins(10);

/// The state that the clones of a backend share.
pub(crate) struct Client {
    pub(crate) directory: Directory,
    #[cfg(unix)]
    pub(crate) inbox: pipes::Inbox,
    #[cfg(unix)]
    sweeps: sweep::Schedule,
}

/// What a request does if its lock has no file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfMissing {
    Create,
    /// The step gets an empty content, and must not change it.
    Leave,
    /// Like `Leave`, for a step that never changes the content. An existing file is opened
    /// read-only.
    OnlyRead,
}

/// A step that was applied and written.
struct Applied<T> {
    step: Step<T>,
    /// The subscribers without a place, if they must be woken.
    #[cfg_attr(not(unix), allow(dead_code, reason = "wake-ups need pipes"))]
    watchers: Vec<Place>,
    must_be_durable: bool,
}

impl Client {
    pub(crate) fn new(directory: Directory) -> Result<Self, BackendError> {
        clock::find_boot()?;
        Ok(Self {
            directory,
            #[cfg(unix)]
            inbox: pipes::Inbox::new()?,
            #[cfg(unix)]
            sweeps: sweep::Schedule::default(),
        })
    }

    /// Applies `step` to the file of `key`, as one atomic change.
    pub(crate) async fn change<T>(
        self: &Arc<Self>,
        key: &LockKey,
        if_missing: IfMissing,
        step: impl Fn(&mut Content, &Reading) -> Result<Step<T>, BackendError>,
    ) -> Result<T, BackendError> {
        // A task that takes locks in a loop would otherwise never yield.
        tokio::task::coop::consume_budget().await;
        let path = self.directory.file_of(key);
        let (mut start, mut pause) = (None, PAUSES.0);
        let applied = loop {
            if let Some(applied) = self.apply(key, &path, if_missing, &step)? {
                break applied;
            }
            if start.get_or_insert_with(Moment::now).elapsed() > PATIENCE {
                return Err(stays_locked(&path));
            }
            sleep(pause).await;
            pause = pause.saturating_mul(2).min(PAUSES.1);
        };
        #[cfg(unix)]
        self.wake(key, applied.step.wake, applied.watchers);
        if applied.must_be_durable {
            let sync = self.in_background(move |client| client.directory.sync(&path));
            let unknown = || {
                BackendError::unknown("cannot fsync the lock file: the background task did not run")
            };
            sync.ok_or_else(unknown)?.await.map_err(|_| unknown())??;
        }
        Ok(applied.step.answer)
    }

    /// Returns `None`, without a change, if another process uses the file now.
    fn apply<T>(
        self: &Arc<Self>,
        key: &LockKey,
        path: &Path,
        if_missing: IfMissing,
        step: impl Fn(&mut Content, &Reading) -> Result<Step<T>, BackendError>,
    ) -> Result<Option<Applied<T>>, BackendError> {
        if if_missing == IfMissing::Create || !self.directory.warn_if_missing() {
            self.directory.prepare_once()?;
        }
        let file = match if_missing {
            IfMissing::OnlyRead => file::open_to_read(path)?,
            _ => file::open(path)?,
        };
        let file = match (file, if_missing) {
            (Some(file), _) => Some(file),
            (None, IfMissing::Create) => {
                // Only new files make the directory grow.
                #[cfg(unix)]
                drop(self.sweep_if_due());
                self.directory.create(path)?
            }
            (None, IfMissing::Leave | IfMissing::OnlyRead) => {
                let mut empty = Content::default();
                let step = step(&mut empty, &Reading::now())?;
                return Ok(Some(Applied::new(step, empty)));
            }
        };
        let locked = file.map(|file| LockedFile::lock(file, path)).transpose()?;
        let Some(mut file) = locked.flatten() else {
            return Ok(None);
        };
        let (bytes, now) = (file.read()?, Reading::now());
        let mut content = Content::parse(&bytes, &now).map_err(|what| conflict(what, path))?;
        if content.key.as_ref().is_some_and(|it| it != key.as_str()) {
            return Err(conflict("the file of another lock", path));
        }
        let step = step(&mut content, &now)?;
        // After a reboot, an attempt moves the entries to the new clock. Otherwise a wall clock
        // that is behind would keep them from expiring.
        if step.is_changed || content.is_from_other_clock && if_missing == IfMissing::Create {
            file.write(content.to_text(key.as_str(), &now))?;
        }
        Ok(Some(Applied::new(step, content)))
    }

    /// Runs `work` on a thread of the library, which no runtime of the application waits for.
    /// Returns `None` if the thread cannot be spawned.
    pub(crate) fn in_background<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<JoinHandle<T>> {
        let (runtime, client) = (SharedRuntime::get()?, Arc::clone(self));
        let handle = runtime.handle().clone();
        Some(handle.spawn_blocking(move || {
            let _runtime = runtime;
            work(&client)
        }))
    }
}

#[cfg(unix)]
impl Client {
    pub(crate) fn sweep_if_due(self: &Arc<Self>) -> Option<JoinHandle<()>> {
        let is_due = self.sweeps.is_due(&self.directory);
        is_due.then(|| self.in_background(|client| sweep::sweep(&client.directory)))?
    }

    /// Wakes `waiters` and `watchers`. Removes those that have died, and wakes the next waiters.
    fn wake(self: &Arc<Self>, key: &LockKey, mut waiters: Vec<Place>, mut watchers: Vec<Place>) {
        use pipes::Receiver::{Alive, Dead};
        watchers.retain(|place| pipes::wake(&self.directory, place) != Alive);
        loop {
            // A waiter without a pipe polls, so it stays.
            waiters.retain(|place| pipes::wake(&self.directory, place) == Dead);
            waiters.append(&mut watchers);
            if waiters.is_empty() {
                return;
            }
            waiters = self.try_remove(key, &waiters);
        }
    }

    /// Removes the waiters and watchers at `places`, unless another process uses the file now.
    /// Returns the waiters to wake.
    pub(crate) fn try_remove(self: &Arc<Self>, key: &LockKey, places: &[Place]) -> Vec<Place> {
        let step = |content: &mut Content, _: &Reading| {
            let (mut step, before) = (content.state.leave(places), content.watchers.len());
            content.watchers.retain(|place| !places.contains(place));
            step.is_changed |= content.watchers.len() < before;
            Ok(step)
        };
        let path = self.directory.file_of(key);
        let applied = self.apply(key, &path, IfMissing::Leave, step);
        (applied.ok().flatten()).map_or_else(Vec::new, |applied| applied.step.wake)
    }
}

impl<T> Applied<T> {
    fn new(step: Step<T>, mut content: Content) -> Self {
        if !step.is_release {
            content.watchers.clear();
        }
        let mut entries = content.state.entries.iter();
        Self {
            step,
            watchers: content.watchers,
            must_be_durable: entries.any(|it| it.is_set && it.remaining.most > DURABLE_FROM),
        }
    }
}

#[cfg(test)]
mod tests {
    use lock_core::backend::{AcquireRequest, Owner};
    use lock_record::rules::Now;

    use super::*;

    #[test]
    fn only_the_request_that_sets_a_long_entry_waits_for_the_disk() {
        let (key, owner) = (LockKey::new("k").unwrap(), Owner::fresh(None).unwrap());
        for (ttl, is_long) in [(DURABLE_FROM, false), (2 * DURABLE_FROM, true)] {
            let (mut content, now) = (Content::default(), Reading::now());
            let request = AcquireRequest::new(&key, &owner, ttl);
            let step = content
                .state
                .attempt(&request, Now::at(now.wall()), || None);
            let read = Content::parse(content.to_text("k", &now).as_bytes(), &now).unwrap();
            assert_eq!(
                Applied::new(step.unwrap(), content).must_be_durable,
                is_long
            );
            assert!(!Applied::new(Step::changed(()), read).must_be_durable);
        }
    }
}
