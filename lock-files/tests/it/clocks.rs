//! Reboots, and a wall clock that is set. A test moves the times in the file the other way.

use std::assert_matches;
use std::time::Duration;

use lock_core::{Attempt, LockBackend as _, Locks};
use lock_files::FileBackend;

use crate::common::*;

const HOUR_NANOS: u64 = 3_600_000_000_000;

async fn hours_left(client: &FileBackend) -> u64 {
    let holder = client.inspect(&key("k")).await.unwrap();
    let left = holder.map_or(Duration::ZERO, |holder| holder.remaining.unwrap());
    (left + 30 * MINUTE).as_secs() / 3600
}

async fn keep_for_22_hours(folder: &Folder) -> FileBackend {
    let client = folder.client().await;
    let guard = Locks::new(client.clone()).lock("k").acquire().await;
    guard.unwrap().keep_for(22 * HOUR).await.unwrap();
    client
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_wall_clock_that_is_set_forward_gives_no_second_holder() {
    let folder = Folder::new();
    let client = keep_for_22_hours(&folder).await;
    change_header(&folder.file("k"), |it| it[WALL] -= 48 * HOUR_NANOS);
    assert_matches!(attempt(&client, "k").await, Ok(Attempt::Busy(_)));
    assert_eq!(hours_left(&client).await, 22);
}

#[tokio::test]
async fn a_period_survives_a_reboot_and_ends_in_time() {
    for (down, left) in [(10, 12), (23, 0)] {
        let folder = Folder::new();
        let client = keep_for_22_hours(&folder).await;
        change_header(&folder.file("k"), |numbers| {
            numbers[CLOCK_ID] ^= 1;
            numbers[WALL] -= down * HOUR_NANOS;
        });
        assert_eq!(hours_left(&client).await, left);
        let is_busy = matches!(attempt(&client, "k").await, Ok(Attempt::Busy(_)));
        assert_eq!((is_busy, hours_left(&client).await), (left > 0, left));
    }
}

#[tokio::test]
async fn an_entry_ends_after_a_reboot_although_the_wall_clock_is_a_year_behind() {
    let folder = Folder::new();
    let client = folder.client().await;
    take(&client, "k", SECOND / 5).await;
    change_header(&folder.file("k"), |numbers| {
        numbers[CLOCK_ID] ^= 1;
        numbers[WALL] += 365 * 24 * HOUR_NANOS;
    });
    let lock = Locks::new(client).lock("k");
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    assert!(lock.acquire().await.is_ok());
}

#[tokio::test]
async fn tokens_rise_after_the_wall_clock_is_set_back() {
    let folder = Folder::new();
    let client = folder.client().await;
    let (owner, _) = take(&client, "k", MINUTE).await;
    client.release(&key("k"), &owner).await.unwrap();
    let mut last = 0;
    change_header(&folder.file("k"), |numbers| {
        numbers[LAST_TOKEN] += 365 * 24 * HOUR_NANOS / 1000;
        last = numbers[LAST_TOKEN];
    });
    let (_, grant) = take(&client, "k", MINUTE).await;
    assert_eq!(grant.fencing.unwrap().first().get(), last + 1);
}
