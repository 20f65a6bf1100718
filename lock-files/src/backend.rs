//! The traits of lock-core.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::Holder;
use lock_core::backend::force::{
    Finding, ForceCondition, ForceOutcome, ForceRelease, Forced, LockDetails, Verdict,
};
use lock_core::backend::kit::{JobKeys, warn};
use lock_core::backend::{
    AcquireRequest, Attempt, BackendError, Capabilities, LockBackend, LockKey, Owner, Ownership,
    Place, RenewRequest, Wakeups,
};
use lock_record::renew_each;
use lock_record::rules::{Now, Step};

use crate::client::{Client, IfMissing};
use crate::clock::Reading;
use crate::error::{conflict, stays_locked};
use crate::file::{self, LockedFile};
use crate::format::Content;

/// How many times a listing tries a file that another process has locked, and the delay between
/// tries.
const LIST_TRIES: (u32, Duration) = (100, Duration::from_millis(1));

/// A lock backend that stores locks as files in one directory, for the processes of one machine.
/// Clones share the named pipe on which they receive wake-ups.
///
/// ```
/// # use {lock_core::Locks, lock_files::FileBackend};
///
/// # #[fixtures::example(files)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = Locks::new(FileBackend::open("/var/lib/shop/locks").await?);
/// locks.run("invoice:7", async |_guard| println!("working")).await?;
/// # Ok(()) }
/// ```
///
/// The [guide](crate::guide) says how to choose the directory.
///
/// A request locks one file with `flock` for some microseconds, on the caller's thread. If a
/// process is suspended while it holds that `flock`, the calls of other processes for the same lock
/// fail with a transient error. On Unix, a release wakes the waiters through named pipes.
///
/// # Clocks and reboots
///
/// Expiry is measured with the boot clock (the time since the machine booted). That clock cannot be
/// set, and keeps running while the machine is suspended.
///
/// | Situation | Result |
/// |---|---|
/// | a container has another time namespace | entries expire on time, because the store subtracts the offset of that namespace |
/// | a reboot | the wall clock tells how much time has passed since the file's last write |
/// | a reboot, and the wall clock is behind | an entry lasts at most for the time that it had left, from the next attempt on |
/// | a reboot, and the wall clock was set forward since the last write | an entry, such as that of `keep_for`, expires early by that time |
/// | a power failure | entries that last more than 10 minutes survive it, because they are synced to disk before the call returns. Shorter ones may be lost |
/// | no `/proc`, a sandbox with a boot id of its own, or Windows | the wall clock decides, as after a reboot. Without `/proc`, a warning says so |
///
/// A new fencing token is greater than the last token that is stored in the lock's file. If that
/// file was deleted, the next token is derived from the wall clock. The age of a holder in
/// `fencelock status --all` also comes from the wall clock.
///
/// # Damaged and missing files
///
/// | At the lock's name | Result |
/// |---|---|
/// | a file that is truncated or damaged after its first line | busy, until the longest of its entries would have expired. Its holders lose the lock |
/// | a file with a damaged first line, of another program, or of a format other than 1 | calls fail with `LockError::Conflict`, which names the file. The file is not changed |
/// | a symbolic link, a blank file with hard links, a pipe or a directory | calls fail with `LockError::Conflict` |
/// | an empty file, or none | lost data: the lock is free, and its holder learns that at its next renewal |
/// | a full disk | a transient error if a lock's file needs a new disk block. Other locks work, unless the file system copies on write |
/// | missing permissions | an error that names the file |
///
/// `fencelock list` leaves out a file that it cannot read, or that is too damaged to tell which
/// lock it belongs to. It warns about each such file.
///
/// # Other systems
///
/// On macOS, the first client runs `/usr/sbin/sysctl` to get the boot ID. On Windows, waiters poll
/// and are served in no particular order, permissions and hard links are not checked, and the files
/// of old locks are never deleted.
#[derive(Clone)]
pub struct FileBackend {
    pub(crate) client: Arc<Client>,
    has_wakeups: bool,
}

impl FileBackend {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client: Arc::new(client),
            has_wakeups: cfg!(unix),
        }
    }

    /// Makes this client's waiters poll instead of being woken. Polling waiters do not join the
    /// store's queue, so other clients' waiters in that queue get the lock first.
    #[must_use]
    pub const fn without_wakeups(mut self) -> Self {
        self.has_wakeups = false;
        self
    }

    /// The directory of the locks.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.client.directory.path
    }

    #[cfg_attr(not(unix), allow(unused_variables, reason = "a queue needs pipes"))]
    fn new_place(&self, now: &Reading) -> Option<Place> {
        #[cfg(unix)]
        if self.has_wakeups {
            return Some(self.client.inbox.new_place(now));
        }
        None
    }
}

impl fmt::Debug for FileBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut backend = f.debug_tuple("FileBackend");
        backend.field(&self.directory()).finish()
    }
}

#[async_trait]
impl LockBackend for FileBackend {
    async fn try_acquire<'a>(&self, request: AcquireRequest<'a>) -> Result<Attempt, BackendError> {
        let if_missing = request.from.map_or(IfMissing::Create, |_| IfMissing::Leave);
        let step = |content: &mut Content, now: &Reading| {
            let new_place = || self.new_place(now);
            (content.state).attempt(&request, Now::at(now.wall()), new_place)
        };
        match self.client.change(request.key, if_missing, step).await? {
            // The lock is free, but reserved for a waiter. The wake-up has removed any dead
            // waiters, so retry once.
            Attempt::Busy(busy) if !request.waits && busy.holder == Holder::new() => {
                self.client.change(request.key, if_missing, step).await
            }
            answer => Ok(answer),
        }
    }

    async fn renew<'a>(
        &self,
        renewals: &'a [RenewRequest<'a>],
    ) -> Vec<Result<Ownership, BackendError>> {
        let renew = |request: &'a RenewRequest<'a>| {
            let step = move |content: &mut Content, _: &Reading| Ok(content.state.renew(request));
            self.client.change(request.key, IfMissing::Leave, step)
        };
        renew_each(renewals, renew).await
    }

    async fn release(&self, key: &LockKey, owner: &Owner) -> Result<Ownership, BackendError> {
        let step = |content: &mut Content, _: &Reading| Ok(content.state.release(owner));
        self.client.change(key, IfMissing::Leave, step).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Option<Holder>, BackendError> {
        let step = |content: &mut Content, _: &Reading| Ok(Step::unchanged(content.state.holder()));
        self.client.change(key, IfMissing::OnlyRead, step).await
    }

    async fn inspect_all(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        self.details(key).await
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
            .with_fencing(true)
            .with_wakeups(self.has_wakeups)
            .with_order(self.has_wakeups)
            .with_hand_over(true)
            .with_any_ttl(true)
            .with_survives_restart(true)
            .with_any_runtime(true)
            .with_shared(true)
            .with_counted(true)
            .with_one_machine(true)
    }

    fn wakeups(&self) -> Option<Arc<dyn Wakeups>> {
        #[cfg(unix)]
        if self.has_wakeups {
            let client = Arc::clone(&self.client);
            return Some(Arc::new(crate::wakeups::FileWakeups(client)));
        }
        None
    }

    fn address(&self) -> Option<String> {
        Some(self.directory().display().to_string())
    }
}

#[async_trait]
impl ForceRelease for FileBackend {
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        let step = |content: &mut Content, now: &Reading| content.state.force(Now::at(now.wall()));
        self.client.change(key, IfMissing::Leave, step).await
    }

    async fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let step = |content: &mut Content, now: &Reading| {
            content.state.force_if(condition, Now::at(now.wall()))
        };
        self.client.change(key, IfMissing::Leave, step).await
    }

    async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let step = |content: &mut Content, _: &Reading| content.state.revoke(condition);
        self.client.change(key, IfMissing::Leave, step).await
    }

    async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let step = |content: &mut Content, now: &Reading| {
            Ok(Step::unchanged(content.state.details(now.wall())))
        };
        let mut details = self.client.change(key, IfMissing::OnlyRead, step).await?;
        // The queue needs pipes.
        details.waiters = details.waiters.filter(|_| cfg!(unix));
        Ok(details)
    }

    async fn diagnose(&self, key: &LockKey) -> Vec<Finding> {
        let directory = self.directory().display();
        let prepared = self.client.directory.prepare_once();
        vec![match prepared.and(self.inspect(key).await) {
            Ok(_) => Finding::passed("directory", format!("the locks are in {directory}")),
            Err(error) => {
                let advice = "use a directory on a local disk that this user may read and write";
                Finding::new("directory", Verdict::Failed, error, advice)
            }
        }]
    }

    async fn list(
        &self,
        prefix: &str,
        at_most: usize,
    ) -> Result<Vec<(LockKey, Holder)>, BackendError> {
        let prefix = prefix.to_owned();
        self.search(move |client| list(client, &prefix, at_most))
            .await
    }

    async fn list_jobs(&self, prefix: &str, at_most: usize) -> Result<Vec<LockKey>, BackendError> {
        let jobs = JobKeys::new(prefix, at_most);
        self.search(move |client| list_jobs(client, jobs)).await
    }
}

impl FileBackend {
    /// Reads the directory on another thread.
    async fn search<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Client) -> Result<T, BackendError> + Send + 'static,
    ) -> Result<T, BackendError> {
        let failed = || {
            BackendError::transient("cannot read the directory: the background task did not run")
        };
        let found = self.client.in_background(read).ok_or_else(failed)?;
        found.await.map_err(|_| failed())?
    }
}

fn list_jobs(client: &Client, mut jobs: JobKeys) -> Result<Vec<LockKey>, BackendError> {
    if client.directory.warn_if_missing() {
        return Ok(Vec::new());
    }
    client.directory.prepare_once()?;
    let key_in = |path: PathBuf| {
        Content::parse(&read(&path).ok()?, &Reading::now())
            .ok()?
            .key
    };
    jobs.extend(client.directory.lock_files()?.filter_map(key_in));
    Ok(jobs.finish())
}

fn list(
    client: &Client,
    prefix: &str,
    at_most: usize,
) -> Result<Vec<(LockKey, Holder)>, BackendError> {
    if client.directory.warn_if_missing() {
        return Ok(Vec::new());
    }
    client.directory.prepare_once()?;
    let mut held = Vec::new();
    for path in client.directory.lock_files()? {
        if held.len() == at_most {
            break;
        }
        let left_out = |why: &dyn fmt::Display| warn(&format!("the list leaves out {why}"));
        let parse = |bytes: Vec<u8>| {
            Content::parse(&bytes, &Reading::now()).map_err(|what| conflict(what, &path))
        };
        let content = match read(&path).and_then(parse) {
            Ok(content) => content,
            Err(error) => {
                left_out(&format_args!("a file: {error}"));
                continue;
            }
        };
        let Some(holder) = content.state.holder() else {
            continue;
        };
        match content.key.map(LockKey::new) {
            // The key is reserved for a helper.
            Some(Err(_)) => {}
            // A copy of a lock file under another name is not a lock.
            Some(Ok(key)) if client.directory.file_of(&key) != path => {}
            Some(Ok(key)) if key.as_str().starts_with(prefix) => held.push((key, holder)),
            Some(_) => {}
            None => left_out(&format_args!(
                "the damaged file {}: its lock is held, but the lock's name cannot be read",
                path.display()
            )),
        }
    }
    held.sort_by(|(one, _), (other, _)| one.as_str().cmp(other.as_str()));
    Ok(held)
}

/// The bytes of a file. They are empty if it is missing.
fn read(path: &Path) -> Result<Vec<u8>, BackendError> {
    for _ in 0..LIST_TRIES.0 {
        let Some(file) = file::open_to_read(path)? else {
            return Ok(Vec::new());
        };
        if let Some(mut file) = LockedFile::lock(file, path)? {
            return file.read();
        }
        thread::sleep(LIST_TRIES.1);
    }
    Err(stays_locked(path))
}
