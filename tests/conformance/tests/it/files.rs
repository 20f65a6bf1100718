//! A directory of its own for each case.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;

use fixtures::files::{CLOCK_ID, Folder, change_header, file_of};
use lock_core::{ForceRelease, LockKey};
use lock_files::FileBackend;
use lock_testkit::{Ability, Fixture, Gap};

struct Files {
    directory: PathBuf,
    /// `None` in a child process, which must not remove the directory.
    _folder: Option<Folder>,
}

impl Fixture for Files {
    type Backend = FileBackend;
    const ALSO: &[Ability] = Ability::ALL;
    // There is no server, and no connection.
    const GAPS: &[Gap] = &[Gap::Stop, Gap::Stall, Gap::CutConnections];

    async fn start() -> Self {
        let folder = Folder::new();
        // The hooks need the directory.
        folder.client().await;
        Self {
            directory: folder.path.clone(),
            _folder: Some(folder),
        }
    }

    async fn client(&self) -> FileBackend {
        FileBackend::open(&self.directory).await.unwrap()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        let _ = fs::remove_file(file_of(&self.directory, key.as_str()));
        true
    }

    /// The file is now from a boot of long ago.
    async fn expire(&self, key: &LockKey) -> bool {
        let path = file_of(&self.directory, key.as_str());
        change_header(&path, |numbers| numbers[..3].fill(1));
        true
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        let path = file_of(&self.directory, key.as_str());
        let file = File::options().create(true).append(true).open(&path);
        let file = file.unwrap();
        file.lock().unwrap();
        fs::write(path, "no lock").unwrap();
        file.unlock().unwrap();
        true
    }

    /// The files are now from the boot before this one.
    async fn restart(&self) -> bool {
        for entry in fs::read_dir(&self.directory).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|ending| ending == "lock") {
                change_header(&path, |numbers| numbers[CLOCK_ID] ^= 1);
            }
        }
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.client().await))
    }

    fn address(&self) -> Option<String> {
        self.directory.to_str().map(str::to_owned)
    }

    async fn join(directory: String) -> Option<Self> {
        Some(Self {
            directory: directory.into(),
            _folder: None,
        })
    }
}

lock_testkit::backend_tests!(fixture = Files);
