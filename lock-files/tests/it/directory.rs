//! The directory, its permissions, and the names in it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use lock_core::{BackendErrorKind, ForceRelease as _, LockBackend as _};
use lock_files::FileBackend;

use crate::common::*;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o777
}

fn create(folder: &Folder, mode: u32) {
    fs::create_dir_all(&folder.path).unwrap();
    fs::set_permissions(&folder.path, Permissions::from_mode(mode)).unwrap();
}

#[tokio::test]
async fn no_key_chooses_a_path() {
    let folder = Folder::new();
    let client = folder.client().await;
    let outside = folder.parent.join("outside").display().to_string();
    let mut names = vec!["../up", "..", "a/b", "a\\b", "\0", "CON", "Job", "job"];
    names.push(&outside);
    for name in &names {
        take(&client, name, MINUTE).await;
        assert!(folder.file(name).is_file(), "{name}");
    }
    assert_eq!(folder.names(".lock").len(), names.len());
    assert_eq!(fs::read_dir(&folder.parent).unwrap().count(), 1);
    // The SHA-1 of "job", which is a part of the format.
    assert!(
        folder
            .file("job")
            .ends_with("2eda8ad1632af052b0c74d6fcab6058b3a79cf25.lock")
    );

    let listed = async |prefix, at_most| {
        let locks = client.list(prefix, at_most).await.unwrap().into_iter();
        Vec::from_iter(locks.map(|(key, _)| key.as_str().to_owned()))
    };
    names.sort_unstable();
    assert_eq!(listed("", 99).await, names);
    assert_eq!(listed("a", 99).await, ["a/b", "a\\b"]);
    assert_eq!(listed("", 2).await.len(), 2);
}

#[tokio::test]
async fn only_an_attempt_creates_a_file_and_a_lazy_client_creates_nothing() {
    let folder = Folder::new();
    let url = format!("file://{}", folder.path.display());
    let client = FileBackend::builder(&url).connect_lazy().unwrap();
    assert!(!folder.path.exists());
    assert_eq!(client.inspect(&key("k")).await.unwrap(), None);
    client.release(&key("k"), &owner()).await.unwrap();
    assert!(!folder.path.exists());
    let client = FileBackend::builder(url).connect().await.unwrap();
    client.release(&key("k"), &owner()).await.unwrap();
    assert_eq!(folder.names(".lock"), [""; 0]);
    take(&client, "k", MINUTE).await;
    assert_eq!(
        [mode(&folder.path), mode(&folder.file("k"))],
        [0o700, 0o600]
    );
}

#[tokio::test]
async fn only_a_group_that_can_write_to_the_directory_can_read_its_files() {
    for (of_directory, of_files) in [(0o2770, 0o660), (0o775, 0o660), (0o755, 0o600)] {
        let folder = Folder::new();
        create(&folder, of_directory);
        let wakeups = folder.client().await.wakeups().unwrap();
        let _subscription = wakeups.subscribe(&key("k"), None).await.unwrap();
        let names = folder.names("");
        assert_eq!(names.len(), 3, "a lock, a pipe and the marker: {names:?}");
        for name in names {
            assert_eq!(mode(&folder.path.join(&name)), of_files, "{name}");
        }
    }
}

#[tokio::test]
async fn a_directory_that_all_can_write_to_and_a_file_are_refused() {
    let folder = Folder::new();
    create(&folder, 0o1777);
    let file = folder.parent.join("file");
    fs::write(&file, "").unwrap();
    for (path, why) in [(&folder.path, "all users"), (&file, "cannot create")] {
        let lazy = FileBackend::builder(format!("file://{}", path.display())).connect_lazy();
        for error in [
            FileBackend::open(path).await.unwrap_err(),
            lazy.unwrap().inspect(&key("k")).await.unwrap_err(),
        ] {
            assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
            assert!(error.to_string().contains(why), "{error}");
        }
    }
    let empty = FileBackend::open("").await.unwrap_err();
    assert_eq!(empty.kind(), BackendErrorKind::Invalid);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn missing_rights_are_a_permanent_error_that_names_the_file() {
    let folder = Folder::new();
    let client = folder.client().await;
    take(&client, "held", MINUTE).await;
    fs::set_permissions(folder.file("held"), Permissions::from_mode(0o400)).unwrap();
    create(&folder, 0o555);
    // Root has all permissions. This call takes them from one thread, and does nothing for other
    // users.
    let user = nix::unistd::setfsuid(65534.into());
    let answers = [
        attempt(&client, "held").await,
        attempt(&client, "new").await,
    ];
    nix::unistd::setfsuid(user);
    create(&folder, 0o700);
    for error in answers.map(Result::unwrap_err) {
        assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
        assert!(error.to_string().contains(".lock: Permission denied"));
    }
}

#[tokio::test]
async fn root_leaves_only_files_of_the_owner_of_the_directory() {
    if !nix::unistd::geteuid().is_root() {
        return lock_testkit::skip("only root can use the directory of another user");
    }
    let folder = Folder::new();
    create(&folder, 0o700);
    std::os::unix::fs::chown(&folder.path, Some(4321), Some(4322)).unwrap();
    take(&folder.client().await, "k", MINUTE).await;
    for file in [folder.file("k"), folder.path.join("fencelock.swept")] {
        let owners = || fs::metadata(&file).ok().map(|it| (it.uid(), it.gid()));
        eventually("the file is the user's", async || {
            owners() == Some((4321, 4322))
        })
        .await;
    }
}

#[tokio::test]
async fn a_url_in_place_of_a_directory_is_refused_and_not_repeated() {
    let url = Folder::new().path.join("redis://:hunter2@localhost");
    let error = FileBackend::open(url).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Invalid);
    assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
}
