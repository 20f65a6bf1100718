//! Old files are deleted, and no others.

use std::fs;
use std::path::Path;
use std::time::UNIX_EPOCH;

use lock_core::LockBackend as _;
use lock_files::FileBackend;
use nix::sys::stat::{Mode, utimes};
use nix::sys::time::TimeVal;

use crate::common::*;

const FREE: &str = include_str!("../../vectors/free.lock");

fn make_old(path: &Path) {
    let time = UNIX_EPOCH.elapsed().unwrap() - 16 * MINUTE;
    let time = TimeVal::new(time.as_secs().try_into().unwrap(), 0);
    utimes(path, &time, &time).unwrap();
}

fn make_all_old(folder: &Folder) {
    for name in folder.names("") {
        make_old(&folder.path.join(name));
    }
}

#[tokio::test]
async fn a_sweep_deletes_only_old_free_locks_and_dead_pipes() {
    let folder = Folder::new();
    let client = folder.client().await;
    take(&client, "held", 9 * MINUTE).await;
    change_header(&folder.file("held"), |numbers| numbers[LAST_TOKEN] = 1);
    let (owner, _) = take(&client, "new token", MINUTE).await;
    client.release(&key("new token"), &owner).await.unwrap();
    let wakeups = client.wakeups().unwrap();
    let _watcher = wakeups.subscribe(&key("watched"), None).await.unwrap();
    // Its entries have ended, and its line of a later version has not.
    fs::write(
        folder.file("later"),
        include_str!("../../vectors/shared.lock"),
    )
    .unwrap();
    let a_day_ago = UNIX_EPOCH.elapsed().unwrap() - 24 * HOUR;
    change_header(&folder.file("later"), |numbers| {
        numbers[WALL] = a_day_ago.as_nanos().try_into().unwrap();
    });
    fs::write(folder.file("foreign"), "data").unwrap();
    for name in ["Cargo.lock", "0000000000000000.wake"] {
        fs::write(folder.path.join(name), "").unwrap();
    }
    let mut expected = folder.names("");

    fs::write(folder.file("nightly"), FREE).unwrap();
    fs::write(folder.file("empty"), "").unwrap();
    let dead_pipe = folder.path.join("0123456789abcdef.wake");
    nix::unistd::mkfifo(&dead_pipe, Mode::S_IRWXU).unwrap();
    make_all_old(&folder);
    fs::write(folder.file("recent"), "").unwrap();
    expected.extend(
        folder
            .file("recent")
            .file_name()
            .map(|it| it.display().to_string()),
    );

    folder.client().await;
    let mut found = folder.names("");
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn a_directory_is_not_swept_again_at_once() {
    let folder = Folder::new();
    folder.client().await;
    make_all_old(&folder);
    folder.client().await;
    fs::write(folder.file("nightly"), FREE).unwrap();
    make_old(&folder.file("nightly"));
    folder.client().await;
    assert!(folder.file("nightly").exists());
}

#[tokio::test]
async fn a_client_that_creates_a_file_sweeps_in_the_background() {
    let folder = Folder::new();
    folder.client().await;
    fs::write(folder.file("nightly"), FREE).unwrap();
    make_all_old(&folder);
    let url = format!("file://{}", folder.path.display());
    let client = FileBackend::builder(url).connect_lazy().unwrap();
    take(&client, "k", MINUTE).await;
    eventually("the file is deleted", async || {
        !folder.file("nightly").exists()
    })
    .await;
}
