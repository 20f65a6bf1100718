//! A directory for one test, and changes to its files that no client makes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use lock_core::{AcquireRequest, Attempt, BackendError, Grant, LockBackend as _, LockKey, Owner};
use lock_files::FileBackend;
pub(crate) use lock_testkit::eventually;
use tempfile::TempDir;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// A directory that does not exist yet, in one that is removed with this value.
pub(crate) struct Folder {
    pub(crate) parent: PathBuf,
    pub(crate) path: PathBuf,
    _temporary: TempDir,
}

impl Folder {
    pub(crate) fn new() -> Self {
        // In memory, if the servers of other stores are. A busy disk stalls a writer for seconds.
        let folder = std::env::var_os("FENCELOCK_SERVER_DATA")
            .map_or_else(std::env::temp_dir, PathBuf::from);
        let temporary = TempDir::with_prefix_in("fencelock-files-", folder).unwrap();
        let parent = temporary.path().to_owned();
        let path = parent.join("locks");
        Self {
            parent,
            path,
            _temporary: temporary,
        }
    }

    pub(crate) async fn client(&self) -> FileBackend {
        FileBackend::open(&self.path).await.unwrap()
    }

    pub(crate) fn file(&self, key: &str) -> PathBuf {
        file_of(&self.path, key)
    }

    /// The names in the directory that end like this.
    pub(crate) fn names(&self, ending: &str) -> Vec<String> {
        let entries = fs::read_dir(&self.path).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.ends_with(ending)).collect()
    }
}

pub(crate) fn file_of(directory: &Path, key: &str) -> PathBuf {
    directory.join(format!("{}.lock", sha1_smol::Sha1::from(key).digest()))
}

pub(crate) fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

pub(crate) fn owner() -> Owner {
    Owner::fresh(None).unwrap()
}

/// One attempt of a new owner, for five minutes.
pub(crate) async fn attempt(client: &FileBackend, name: &str) -> Result<Attempt, BackendError> {
    let (key, owner) = (key(name), owner());
    let request = AcquireRequest::new(&key, &owner, 5 * MINUTE);
    client.try_acquire(request.without_waiting()).await
}

pub(crate) async fn take(client: &FileBackend, name: &str, ttl: Duration) -> (Owner, Grant) {
    let (key, owner) = (key(name), owner());
    let request = AcquireRequest::new(&key, &owner, ttl);
    match client.try_acquire(request).await.unwrap() {
        Attempt::Granted(grant) => (owner, grant),
        Attempt::Busy(busy) => panic!("{busy:?}"),
    }
}

/// The places of some numbers in the first line.
pub(crate) const CLOCK_ID: usize = 0;
pub(crate) const WALL: usize = 2;
pub(crate) const LAST_TOKEN: usize = 4;

/// Changes the numbers in the first line of a file, as `src/format` describes them.
pub(crate) fn change_header(path: &Path, change: impl FnOnce(&mut [u64])) {
    let file = File::open(path).unwrap();
    file.lock().unwrap();
    let text = fs::read_to_string(path).unwrap();
    let (line, body) = text.split_once('\n').unwrap();
    let numbers = line.split(' ').skip(2).take(7);
    let numbers = numbers.map(|number| u64::from_str_radix(number, 16).unwrap());
    let mut numbers: Vec<_> = numbers.collect();
    change(&mut numbers);
    let numbers: String = numbers.iter().map(|it| format!("{it:016x} ")).collect();
    let line = format!("fencelock 1 {numbers}");
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let checksum = line.bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    fs::write(path, format!("{line}{checksum:016x}\n{body}")).unwrap();
    file.unlock().unwrap();
}
