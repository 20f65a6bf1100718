//! Deletes the files of locks that were free for a while, and the pipes of clients that died.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use lock_core::backend::Moment;
use lock_core::backend::kit::lock;

use crate::clock::Reading;
use crate::directory::Directory;
use crate::file::{self, LockedFile};
use crate::format::Content;
use crate::pipes::{self, Receiver};

/// How long a file stays after its last write. The file has the last fencing token, so tokens also
/// grow if the wall clock is set back by less than this.
const KEPT_FOR: Duration = Duration::from_mins(15);

/// The time between two sweeps of a directory, by any of its clients.
const INTERVAL: Duration = Duration::from_mins(5);

/// How often one client checks the marker.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);

/// The file whose modification time is the start of the last sweep.
const MARKER: &str = "fencelock.swept";

/// When a client last checked whether a sweep is due.
#[derive(Default)]
pub(crate) struct Schedule(Mutex<Option<Moment>>);

impl Schedule {
    /// Whether the caller should [`sweep`] now.
    pub(crate) fn is_due(&self, directory: &Directory) -> bool {
        let mut last_look = lock(&self.0);
        if last_look.is_some_and(|look| look.elapsed() < LOOK_INTERVAL) {
            return false;
        }
        *last_look = Some(Moment::now());
        age(&directory.path.join(MARKER)).is_none_or(|age| age >= INTERVAL)
    }
}

/// Sweeps the directory, unless another client does. Errors leave a file to the next sweep.
pub(crate) fn sweep(directory: &Directory) {
    let path = directory.path.join(MARKER);
    let _ = directory.create(&path);
    let Some(mut marker) = lock_if_possible(&path) else {
        return;
    };
    // Ignore a failure: on a full disk, the sweep must still run to free space.
    let _ = marker.write("fencelock deletes old files here\n".to_owned());
    let is_old = |path: &PathBuf| age(path).is_some_and(|age| age >= KEPT_FOR);
    for path in directory.lock_files().into_iter().flatten().filter(is_old) {
        delete_if_unused(directory, &path);
    }
    let pipes = directory.files(pipes::CLIENT_DIGITS, pipes::ENDING);
    for path in pipes.into_iter().flatten().filter(is_old) {
        if pipes::connect(&path).err() == Some(Receiver::Dead) {
            let _ = fs::remove_file(path);
        }
    }
}

/// Deletes a file under its file lock. A process that has opened it already notices that.
fn delete_if_unused(directory: &Directory, path: &Path) -> Option<()> {
    let mut file = lock_if_possible(path)?;
    let now = Reading::now();
    let content = Content::parse(&file.read().ok()?, &now).ok()?;
    let last_token = content.state.tokens.map_or(0, |tokens| tokens.last().get());
    let watchers = content.watchers.iter();
    let mut pipes = watchers.filter_map(|place| pipes::pipe_of(directory, place));
    let is_used = !content.state.entries.is_empty()
        || !content.state.waiters.is_empty()
        || !content.other_lines.is_empty()
        || Duration::from_micros(last_token) > now.wall().saturating_sub(KEPT_FOR)
        || pipes.any(|pipe| matches!(pipes::connect(&pipe), Ok(_) | Err(Receiver::Alive)));
    (!is_used).then(|| fs::remove_file(path).ok())?
}

/// Skips a file with several hard links: a process that has it open would not notice its deletion.
fn lock_if_possible(path: &Path) -> Option<LockedFile<'_>> {
    LockedFile::lock(file::open(path).ok()??, path)
        .ok()?
        .filter(|file| !file.is_linked)
}

/// The time since the last write of a file. After the wall clock was set back, the time until it.
fn age(path: &Path) -> Option<Duration> {
    let written = fs::symlink_metadata(path).ok()?.modified().ok()?;
    Some(written.elapsed().unwrap_or_else(|early| early.duration()))
}
