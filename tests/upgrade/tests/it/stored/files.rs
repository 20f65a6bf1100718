//! Files format 1: the names, the text, the file lock and the named pipes.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use fencelock::{AcquireRequest, Attempt, FileBackend, LockBackend, Owner};
use lock_testkit::server::Directory;
use tokio::time::timeout;

use super::{RELEASED, TODAY, TOKEN, assert_held, attempt, key, release};
use crate::{SOON, TTL};

/// [`TTL`] in nanoseconds.
const END: u64 = 600_000_000_000;

/// FNV-1a.
fn hash(text: &str) -> u64 {
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, mix)
}

fn wall_clock() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_nanos().try_into().unwrap()
}

/// `header` has the clock's id, the clock, the wall clock, the latest end and the last token.
fn encode(header: [u64; 5], body: &str) -> String {
    let numbers = header.into_iter().chain([body.len() as u64, hash(body)]);
    let line = numbers.fold("fencelock 1 ".to_owned(), |line, it| {
        format!("{line}{it:016x} ")
    });
    format!("{line}{:016x}\n{body}", hash(&line))
}

/// The file of one lock, as a released process uses it.
struct LockFile {
    path: PathBuf,
    _directory: Directory,
}

impl LockFile {
    async fn open(key: &str) -> (Self, FileBackend) {
        let _directory = Directory::new();
        let locks = _directory.path().join("locks");
        let path = locks.join(format!("{}.lock", sha1_smol::Sha1::from(key).digest()));
        (
            Self { path, _directory },
            FileBackend::open(locks).await.unwrap(),
        )
    }

    /// Writes an entry at the time 0 of another boot.
    fn hold(&self, key: &str, at_most: u32, owner: &str) {
        let now = wall_clock();
        let body = format!("key {TOKEN} {key}\nholder {END} {at_most} {now} {owner}\n");
        fs::write(&self.path, encode([1, 0, now, END, TOKEN], &body)).unwrap();
    }

    fn read(&self) -> ([u64; 5], String) {
        let text = fs::read_to_string(&self.path).unwrap();
        let number = |index| u64::from_str_radix(&text[12 + 17 * index..][..16], 16).unwrap();
        let header = std::array::from_fn(number);
        let body = &text[148..][..number(5).try_into().unwrap()];
        assert!(text.starts_with(&encode(header, body)), "{text}");
        (header, body.to_owned())
    }

    /// The fields of the last line of this kind.
    fn fields(&self, kind: &str) -> Vec<String> {
        let (_, body) = self.read();
        let line = body
            .lines()
            .rev()
            .find_map(|it| it.strip_prefix(kind)?.strip_prefix(' '));
        line.expect(kind).split(' ').map(str::to_owned).collect()
    }

    fn pipe(&self, place: &str) -> File {
        let client = place.split('.').nth(1).unwrap();
        assert!(client.len() == 16 && u64::from_str_radix(client, 16).is_ok());
        let path = self.path.with_file_name(format!("{client}.wake"));
        File::options().read(true).write(true).open(path).unwrap()
    }
}

#[tokio::test]
async fn both_versions_read_and_write_the_same_file() {
    let (name, escaped) = ("a/b 100%\nα", "a/b%20100%25%0A%CE%B1");
    let (file, backend) = LockFile::open(name).await;
    file.hold(escaped, 2, RELEASED);
    assert_held(&backend, name, TOKEN).await;
    assert_eq!(attempt(&backend, name, 3).await, Some(TOKEN));

    let ([id, clock, wall, end, token], _) = file.read();
    if let Ok(boot) = fs::read_to_string("/proc/sys/kernel/random/boot_id") {
        assert_eq!(id, hash(boot.trim()));
    }
    assert_eq!((end - clock, token), (END, TOKEN));
    assert_eq!(file.fields("key")[..2], [&TOKEN.to_string(), escaped]);
    let holder = file.fields("holder");
    assert_eq!(holder[..2], [&end.to_string(), "3"]);
    assert_eq!(holder[3], TODAY.replace(' ', "%20"));
    for time in [wall, holder[2].parse().unwrap()] {
        assert!(wall_clock().abs_diff(time) < END);
    }
}

#[tokio::test]
async fn todays_attempt_waits_for_the_file_lock_of_a_released_process() {
    let (file, backend) = LockFile::open("k").await;
    let locked = File::create(&file.path).unwrap();
    locked.lock().unwrap();
    let (key, owner) = (key("k"), Owner::from_exposed(TODAY));
    let blocked = backend.try_acquire(AcquireRequest::new(&key, &owner, TTL));
    let blocked = timeout(Duration::from_millis(100), blocked).await;
    assert!(!matches!(blocked, Ok(Ok(Attempt::Granted(_)))));
    locked.unlock().unwrap();
    attempt(&backend, "k", 1).await.unwrap();
}

#[tokio::test]
async fn todays_release_wakes_a_released_waiter_and_a_watcher() {
    let place = "17979cfdfa8f3600.5f0c9e21b7d3a846.0";
    for line in ["waiter END 1", "watcher 0"] {
        let (file, backend) = LockFile::open("k").await;
        let path = file.path.with_file_name("5f0c9e21b7d3a846.wake");
        assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
        let mut pipe = file.pipe(place);
        attempt(&backend, "k", 1).await.unwrap();
        let (header, body) = file.read();
        let line = line.replace("END", &header[3].to_string());
        fs::write(
            &file.path,
            encode(header, &format!("{body}{line} {place}\n")),
        )
        .unwrap();
        release(&backend, "k", TODAY).await;
        // With this line, the read cannot block.
        pipe.write_all(b"no wake-up\n").unwrap();
        assert_eq!(BufReader::new(pipe).lines().next().unwrap().unwrap(), place);
    }
}

#[tokio::test]
async fn a_released_process_wakes_todays_waiter_and_watcher() {
    let (file, backend) = LockFile::open("k").await;
    file.hold("k", 1, RELEASED);
    let (key, owner) = (key("k"), Owner::from_exposed(TODAY));
    let request = AcquireRequest::new(&key, &owner, TTL);
    let Ok(Attempt::Busy(busy)) = backend.try_acquire(request).await else {
        panic!("the lock is not busy");
    };
    let wakeups = backend.wakeups().unwrap();
    for (place, kind, index) in [(busy.place.as_ref(), "waiter", 2), (None, "watcher", 1)] {
        let mut wakeup = wakeups.subscribe(&key, place).await.unwrap();
        backend
            .try_acquire(request.with_place(place))
            .await
            .unwrap();
        let place = &file.fields(kind)[index];
        let time = u64::from_str_radix(&place[..16], 16).unwrap();
        assert!(wall_clock().abs_diff(time) < END);
        writeln!(file.pipe(place), "{place}").unwrap();
        timeout(SOON, wakeup.notified()).await.unwrap();
    }
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_job_that_is_done_stays_done() {
    use super::jobs::{DONE_KEY, DONE_OWNER, assert_done};

    let (file, backend) = LockFile::open(DONE_KEY).await;
    file.hold(DONE_KEY, 1, &DONE_OWNER.replace(' ', "%20"));
    assert_done(&fencelock::Locks::new(backend)).await;
}
