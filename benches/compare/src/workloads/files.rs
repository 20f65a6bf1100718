//! Locks on files: the library beside a local Redis and a bare file lock, and the command beside
//! flock(1).

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{self, Command};
use std::sync::Arc;
use std::{env, io};

use fencelock::{FileBackend, LockGuard, Locks};

use crate::client::{Client, Target};
use crate::measure::Stopwatch;
use crate::rotation::{Environment, Run, Sample};

/// The wall time of a command.
pub(crate) const COMMAND_TIME: &str = "command, ms";

/// A new directory among the temporary files. Dropping it deletes it.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Self {
        let name = format!("fencelock-compare-{}-{}", process::id(), fastrand::u64(..));
        let path = env::temp_dir().join(name);
        fs::create_dir(&path).expect("a directory");
        Self(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// fencelock with `files`.
#[derive(Clone)]
pub(crate) struct OnFiles {
    locks: Locks,
    _folder: Arc<Folder>,
}

impl Client for OnFiles {
    type Held = LockGuard;

    fn name() -> String {
        "fencelock (files)".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        let folder = Arc::new(Folder::new());
        let backend = FileBackend::open(&folder.0).await.expect("a directory");
        Self {
            locks: Locks::new(backend).with_ttl(target.ttl),
            _folder: folder,
        }
    }

    async fn take(&self, key: &str) -> LockGuard {
        self.locks.lock(key).acquire().await.expect("granted")
    }

    async fn give_back(&self, guard: LockGuard) {
        guard.release().await.expect("released");
    }
}

/// The lock of the operating system alone: no ttl, token, holder or order.
#[derive(Clone)]
pub(crate) struct FileLock(Arc<Folder>);

impl Client for FileLock {
    type Held = File;

    fn name() -> String {
        "File::lock".to_owned()
    }

    async fn connect(_: &Target) -> Self {
        Self(Arc::new(Folder::new()))
    }

    async fn take(&self, key: &str) -> File {
        let mut options = File::options();
        let file = options.create(true).append(true).open(self.0.0.join(key));
        let file = file.expect("a file");
        file.lock().expect("granted");
        file
    }

    async fn give_back(&self, file: File) {
        file.unlock().expect("released");
    }
}

/// Each repetition runs `true` under a lock, `count` times. A program that is missing is left out.
pub(crate) fn commands(environment: &Environment, count: usize) -> Vec<Run<'static>> {
    let folder = Folder::new();
    let mut flock = Command::new("flock");
    flock.arg(folder.0.join("x")).arg("true");
    let mut ours = Command::new(env::var_os("FENCELOCK").unwrap_or_else(|| "fencelock".into()));
    ours.args(["run", "--local", "--key", "x", "--", "true"]);
    let (folder, mut runs) = (Arc::new(folder), Vec::new());
    for (name, mut command) in [
        ("flock FILE true", flock),
        ("fencelock run --local --key x -- true", ours),
    ] {
        if !environment.admits(name) {
            continue;
        }
        if (command.status()).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            eprintln!("left out, because its program is missing: {name}");
            continue;
        }
        let folder = Arc::clone(&folder);
        runs.push(Run::new(name.to_owned(), move || {
            // The directory stays as long as this closure lives.
            let _folder = &folder;
            let stopwatch = Stopwatch::start();
            for _ in 0..count {
                assert!(command.status().expect("it starts").success(), "{name}");
            }
            let mut sample = Sample::new();
            let seconds = stopwatch.stop().wall.as_secs_f64();
            sample.set(COMMAND_TIME, seconds * 1e3 / count as f64);
            sample
        }));
    }
    runs
}
