//! Files that are torn, lost, locked, or no locks at all.

use std::assert_matches;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;

use lock_core::backend::UNLIMITED;
use lock_core::{
    AcquireRequest, Attempt, BackendErrorKind, ForceRelease as _, LockBackend as _, Locks,
    LossReason, Ownership, Renew, RenewRequest,
};
use nix::sys::stat::Mode;

use crate::common::*;

#[tokio::test]
async fn a_torn_file_is_busy_until_its_longest_entry_would_have_ended() {
    let (folder, key) = (Folder::new(), key("k"));
    let client = folder.client().await;
    let readers: Vec<_> = (0..200).map(|_| owner()).collect();
    for reader in &readers {
        let request = AcquireRequest::new(&key, reader, 9 * MINUTE).with_at_most(UNLIMITED);
        client.try_acquire(request).await.unwrap();
    }
    let before = client.inspect(&key).await.unwrap().unwrap();
    assert_eq!(before.others, 199);
    let file = File::options().write(true).open(folder.file("k"));
    file.unwrap().set_len(4096).unwrap();

    let Ok(Attempt::Busy(busy)) = attempt(&client, "k").await else {
        panic!("a second holder");
    };
    assert!(busy.holder.label.unwrap().contains("damaged"));
    assert!((5 * MINUTE..=before.remaining.unwrap()).contains(&busy.holder.remaining.unwrap()));
    let renewal = [RenewRequest::new(&key, &readers[0], MINUTE, Renew::AtLeast)];
    assert_matches!(client.renew(&renewal).await[0], Ok(Ownership::Taken));
    let forced = client.force_release(&key).await.unwrap().unwrap();
    assert!(forced.fencing > before.fencing);
    take(&client, "k", MINUTE).await;
}

#[tokio::test]
async fn a_holder_learns_at_its_next_renewal_that_its_file_is_lost() {
    let losses: [fn(&Path); 4] = [
        |file| fs::write(file, "").unwrap(),
        |file| fs::write(file, [0; 4096]).unwrap(),
        |file| fs::remove_file(file).unwrap(),
        |file| fs::remove_dir_all(file.parent().unwrap()).unwrap(),
    ];
    for lose in losses {
        let folder = Folder::new();
        let lock = Locks::new(folder.client().await).lock("k");
        let guard = lock.clone().with_ttl(5 * MINUTE).acquire().await.unwrap();
        lose(&folder.file("k"));
        guard.renew_for(5 * MINUTE).await.unwrap_err();
        assert_eq!(guard.lost().await, LossReason::Absent);
        let token = guard.fencing_token();
        drop(guard);
        assert!(lock.acquire().await.unwrap().fencing_token() > token);
    }
}

#[tokio::test]
async fn other_things_at_the_name_are_a_conflict_and_stay_unchanged() {
    type Create = fn(&Path, &Path);
    let things: [(&str, Create); 9] = [
        ("symbolic link", |at, target| symlink(target, at).unwrap()),
        ("symbolic link", |at, target| {
            symlink(target.with_extension("missing"), at).unwrap();
        }),
        ("hard links", |at, target| {
            fs::hard_link(target, at).unwrap()
        }),
        ("not a regular file", |at, _| fs::create_dir(at).unwrap()),
        ("not a regular file", |at, _| {
            nix::unistd::mkfifo(at, Mode::S_IRWXU).unwrap()
        }),
        ("another program", |at, _| {
            fs::write(at, b"\xff data").unwrap()
        }),
        ("later version", |at, _| {
            fs::write(at, "fencelock 2 x").unwrap()
        }),
        ("damaged", |at, _| fs::write(at, "fencelock 1 00").unwrap()),
        ("another lock", |at, _| {
            fs::write(at, include_str!("../../vectors/free.lock")).unwrap();
        }),
    ];
    for (what, create) in things {
        let folder = Folder::new();
        let client = folder.client().await;
        let (file, target) = (folder.file("k"), folder.parent.join("target"));
        fs::write(&target, "").unwrap();
        create(&file, &target);
        let content = || file.is_file().then(|| fs::read(&file).unwrap());
        let before = content();
        for error in [
            attempt(&client, "k").await.unwrap_err(),
            client.force_release(&key("k")).await.unwrap_err(),
        ] {
            assert_eq!(error.kind(), BackendErrorKind::Conflict, "{error}");
            let said = error.to_string();
            assert!(said.contains(what) && said.contains(".lock"), "{said}");
        }
        assert_eq!(content(), before, "{what}");
        assert_eq!(fs::read_dir(&folder.parent).unwrap().count(), 2, "{what}");
        assert_eq!(client.list("", 9).await.unwrap(), []);
    }
}

#[tokio::test]
async fn a_process_that_is_stopped_inside_the_file_lock_blocks_only_that_key() {
    let folder = Folder::new();
    let client = folder.client().await;
    let (one, _) = take(&client, "stuck", 5 * MINUTE).await;
    let (other, _) = take(&client, "other", 5 * MINUTE).await;
    let stopped = File::open(folder.file("stuck")).unwrap();
    stopped.lock().unwrap();
    let keys = [key("stuck"), key("other")];
    let renewals = [(&keys[0], &one), (&keys[1], &other)]
        .map(|(key, owner)| RenewRequest::new(key, owner, MINUTE, Renew::AtLeast));
    let answers = client.renew(&renewals).await;
    let error = answers[0].as_ref().unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    assert_matches!(answers[1], Ok(Ownership::Held));
    stopped.unlock().unwrap();
    let released = client.release(&keys[0], &one).await;
    assert_eq!(released.unwrap(), Ownership::Held);
}
