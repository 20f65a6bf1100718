//! Pipes, dead waiters, and clients without wake-ups.

use std::fs;

use lock_core::{AcquireRequest, Attempt, LockBackend as _, Locks, Place, Wakeup};
use lock_files::FileBackend;
use nix::sys::stat::Mode;
use tokio::time::timeout;

use crate::common::*;

/// An attempt of a waiter that the store keeps for an hour. Returns its place if the lock is busy.
async fn wait(client: &FileBackend, place: Option<&Place>) -> Option<Place> {
    let (key, owner) = (key("k"), owner());
    let mut request = AcquireRequest::new(&key, &owner, MINUTE).with_place(place);
    request.max_silence = HOUR;
    match client.try_acquire(request).await.unwrap() {
        Attempt::Busy(busy) => Some(busy.place.unwrap()),
        Attempt::Granted(_) => None,
    }
}

async fn enqueue(client: &FileBackend) -> (Place, Box<dyn Wakeup>) {
    let (place, wakeups) = (wait(client, None).await, client.wakeups().unwrap());
    let wakeup = wakeups.subscribe(&key("k"), place.as_ref()).await;
    (wait(client, place.as_ref()).await.unwrap(), wakeup.unwrap())
}

#[tokio::test]
async fn a_release_passes_over_waiters_that_were_killed() {
    let folder = Folder::new();
    let client = folder.client().await;
    let (holder, _) = take(&client, "k", 5 * MINUTE).await;
    // A process that was killed leaves a pipe without a reader.
    nix::unistd::mkfifo(&folder.path.join("0123456789abcdef.wake"), Mode::S_IRWXU).unwrap();
    for number in 0..3 {
        let dead = Place::new(format!("0.0123456789abcdef.{number}"));
        wait(&client, Some(&dead)).await.unwrap();
    }
    let (place, mut wakeup) = enqueue(&client).await;
    client.release(&key("k"), &holder).await.unwrap();
    timeout(MINUTE, wakeup.notified()).await.unwrap();
    assert_eq!(wait(&client, Some(&place)).await, None);
}

#[tokio::test]
async fn a_single_attempt_passes_over_a_waiter_that_was_killed() {
    let folder = Folder::new();
    let client = folder.client().await;
    take(&client, "k", SECOND).await;
    nix::unistd::mkfifo(&folder.path.join("0123456789abcdef.wake"), Mode::S_IRWXU).unwrap();
    wait(&client, Some(&Place::new("0.0123456789abcdef.0"))).await;
    tokio::time::sleep(SECOND).await;
    // A machine that has stalled may have granted the lock to that waiter.
    if client.inspect(&key("k")).await.unwrap().is_none() {
        let _guard = Locks::new(client).lock("k").try_acquire().await.unwrap();
    }
}

#[tokio::test]
async fn a_pipe_that_was_deleted_returns_with_the_next_waiter() {
    let folder = Folder::new();
    let client = folder.client().await;
    let (holder, _) = take(&client, "k", 5 * MINUTE).await;
    let (_, mut first) = enqueue(&client).await;
    fs::remove_file(folder.path.join(&folder.names(".wake")[0])).unwrap();
    let _second = enqueue(&client).await;
    client.release(&key("k"), &holder).await.unwrap();
    timeout(MINUTE, first.notified()).await.unwrap();
}

#[tokio::test]
async fn a_client_leaves_no_pipe_and_no_watcher_behind() {
    let folder = Folder::new();
    let wakeups = folder.client().await.wakeups().unwrap();
    let watcher = wakeups.subscribe(&key("k"), None).await.unwrap();
    let is_watched = || {
        fs::read_to_string(folder.file("k"))
            .unwrap()
            .contains("watcher")
    };
    drop(wakeups);
    assert!(is_watched() && folder.names(".wake").len() == 1);
    drop(watcher);
    assert!(!is_watched());
    eventually("the pipe is gone", async || {
        folder.names(".wake").is_empty()
    })
    .await;
}

#[tokio::test]
async fn a_waiter_without_wakeups_is_served_and_has_no_pipe() {
    let folder = Folder::new();
    let client = folder.client().await.without_wakeups();
    assert!(!client.capabilities().order && client.wakeups().is_none());
    take(&client, "k", SECOND / 5).await;
    let _guard = Locks::new(client).lock("k").acquire().await.unwrap();
    assert_eq!(folder.names(".wake"), [""; 0]);
}
